//! Detects confusable characters: those that web pages, chat tools and word processors substitute for ASCII,
//! and that look like ASCII or are invisible in an editor.

/// A kind of character that looks like an ASCII character or is invisible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfusableChar {
    /// A space other than U+0020.
    Space,
    /// A zero-width character.
    Invisible,
    /// A typographic quotation mark.
    Quote,
    /// A typographic or full-width form of this ASCII character.
    SimilarTo(char),
}

impl ConfusableChar {
    pub(crate) fn classify(character: char) -> Option<ConfusableChar> {
        Some(match character {
            '\t' | '\n' | '\r' | ' '..='~' => return None,
            blank if blank.is_whitespace() && !blank.is_control() => ConfusableChar::Space,
            control if control.is_control() => ConfusableChar::Invisible,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' => {
                ConfusableChar::Invisible
            }
            '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' => ConfusableChar::Invisible,
            '‘'..='‟' | '«' | '»' | '‹' | '›' | '′' | '″' | '´' | '「' | '」' | '〝' | '〞' | '＂' | '＇' => {
                ConfusableChar::Quote
            }
            '‐'..='―' | '−' => ConfusableChar::SimilarTo('-'),
            '。' => ConfusableChar::SimilarTo('.'),
            '˜' | '∼' => ConfusableChar::SimilarTo('~'),
            wide @ '！'..='～' => ConfusableChar::SimilarTo(char::from_u32(u32::from(wide) - 0xfee0)?),
            _ => return None,
        })
    }

    /// Returns whether the character is invisible or indistinguishable from a space.
    pub(crate) fn is_invisible(self) -> bool {
        matches!(self, ConfusableChar::Space | ConfusableChar::Invisible)
    }

    /// Describes `character` for a message, such as `a non-breaking space (U+00A0)`.
    pub(crate) fn describe(self, character: char) -> String {
        let name = match (self, character) {
            (ConfusableChar::Space, '\u{a0}' | '\u{2007}' | '\u{202f}') => "a non-breaking space".into(),
            (ConfusableChar::Space, _) => "a non-ASCII space".into(),
            (ConfusableChar::Invisible, '\u{feff}') => "an invisible byte order mark".into(),
            (ConfusableChar::Invisible, _) => "an invisible character".into(),
            (ConfusableChar::Quote, _) => format!("the typographic quote `{character}`"),
            (ConfusableChar::SimilarTo(plain), _) => format!("a `{character}` that looks like `{plain}`"),
        };
        format!("{name} (U+{:04X})", u32::from(character))
    }

    /// Says what to type instead, such as a straight quote for a curly one.
    pub(crate) fn hint(self) -> String {
        match self {
            ConfusableChar::Space => "replace the character with a regular space".into(),
            ConfusableChar::Invisible => "delete the character, or retype the word".into(),
            ConfusableChar::Quote => "use straight quotes (`\"`)".into(),
            ConfusableChar::SimilarTo(plain) => format!("replace the character with `{plain}`"),
        }
    }
}

/// Returns each confusable character with its byte offset and kind.
pub(crate) fn find_confusables(text: &str) -> impl Iterator<Item = (usize, char, ConfusableChar)> {
    text.char_indices()
        .filter_map(|(offset, character)| Some((offset, character, ConfusableChar::classify(character)?)))
}
