//! Characters that web pages, chats and word processors put in place of ASCII, and that an editor shows like it or not at all.

/// A character that passes for another one, or for none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::files) enum Lookalike {
    /// A space other than U+0020.
    Blank,
    /// A character without width.
    Invisible,
    /// A typographic quotation mark.
    Quote,
    /// A typographic or full-width form of this ASCII character.
    Of(char),
}

impl Lookalike {
    /// What a character passes for; `None`: it is what it seems.
    pub(in crate::files) fn of(character: char) -> Option<Lookalike> {
        Some(match character {
            '\t' | '\n' | '\r' | ' '..='~' => return None,
            blank if blank.is_whitespace() && !blank.is_control() => Lookalike::Blank,
            control if control.is_control() => Lookalike::Invisible,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' => {
                Lookalike::Invisible
            }
            '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' => Lookalike::Invisible,
            '‘'..='‟' | '«' | '»' | '‹' | '›' | '′' | '″' | '´' | '「' | '」' | '〝' | '〞' | '＂' | '＇' => {
                Lookalike::Quote
            }
            '‐'..='―' | '−' => Lookalike::Of('-'),
            '。' => Lookalike::Of('.'),
            '˜' | '∼' => Lookalike::Of('~'),
            wide @ '！'..='～' => Lookalike::Of(char::from_u32(u32::from(wide) - 0xfee0)?),
            _ => return None,
        })
    }

    /// Whether nobody can see that the character is there.
    pub(in crate::files) fn is_unseen(self) -> bool {
        matches!(self, Lookalike::Blank | Lookalike::Invisible)
    }

    /// The character in a sentence: `a non-breaking space (U+00A0)`.
    pub(in crate::files) fn named(self, character: char) -> String {
        let name = match (self, character) {
            (Lookalike::Blank, '\u{a0}' | '\u{2007}' | '\u{202f}') => "a non-breaking space".into(),
            (Lookalike::Blank, _) => "a typographic space that is not a blank".into(),
            (Lookalike::Invisible, '\u{feff}') => "an invisible byte order mark".into(),
            (Lookalike::Invisible, _) => "an invisible character".into(),
            (Lookalike::Quote, _) => format!("the typographic quote `{character}`"),
            (Lookalike::Of(plain), _) => format!("a `{character}` that looks like `{plain}`"),
        };
        format!("{name} (U+{:04X})", u32::from(character))
    }

    /// What to write instead.
    pub(in crate::files) fn remedy(self) -> String {
        match self {
            Lookalike::Blank => "type a plain blank in its place".into(),
            Lookalike::Invisible => "delete it, or type the word again".into(),
            Lookalike::Quote => "write straight quotes: `\"`".into(),
            Lookalike::Of(plain) => format!("write `{plain}`"),
        }
    }
}

/// The lookalikes of a text, each with its offset.
pub(in crate::files) fn lookalikes(text: &str) -> impl Iterator<Item = (usize, char, Lookalike)> {
    text.char_indices().filter_map(|(at, character)| Some((at, character, Lookalike::of(character)?)))
}
