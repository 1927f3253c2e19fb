//! Master files of other servers, written as the standard has it: text in, text out, line by line.

use std::ops::Range;
use std::sync::Arc;

use crate::dns::wire::name::Name;
use crate::files::issue::{At, Issue, Source};
use crate::files::zone::lexer::{Lexer, Token, decimal};

/// What another server reads differently from RFC 1035. TXT strings of more than 255 octets are split with every spelling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spelling {
    /// A server that reads master files as RFC 1035 has them.
    #[default]
    Standard,
    /// gdnsd: `@Z` at the end of a name is the zone, `@F` the origin with which the file began.
    /// Of a serial beyond 32 bits, the lower 32 count.
    Gdnsd,
    /// PowerDNS: the name behind `$ORIGIN` is absolute, with or without a dot at its end.
    PowerDns,
}

/// The longest string of a TXT record (RFC 1035 §3.3).
const STRING_OCTETS_MAX: usize = 255;

/// A file as the standard has it.
#[derive(Debug)]
pub struct Respelled {
    /// The text of the file; the source itself where nothing had to be changed.
    pub source: Arc<Source>,
    /// The files that this one includes, as they are written, each with the origin that it begins with.
    pub includes: Vec<(String, Name)>,
}

/// Writes a file of `zone`, whose names are relative to `origin` at first, as the standard has it. What it changes stays on its line.
pub fn respelled(
    source: &Arc<Source>,
    zone: &Name,
    origin: &Name,
    spelling: Spelling,
    issues: &mut Vec<Issue>,
) -> Respelled {
    let mut speller = Speller { source, zone, began: origin, spelling, edits: Vec::new(), issues };
    let (mut lexer, mut tokens) = (Lexer::new(&source.text), Vec::new());
    let (mut origin, mut includes) = (origin.clone(), Vec::new());
    while let Some(entry) = lexer.next_entry(&mut tokens) {
        // The reader of the result reports what cannot be read.
        let Ok(is_indented) = entry else { continue };
        speller.zone_words(&tokens);
        match tokens[0].written(&source.text).to_ascii_uppercase().as_str() {
            "$ORIGIN" if !is_indented => origin = speller.origin(&tokens, origin),
            "$INCLUDE" if !is_indented => {
                let path =
                    tokens.get(1).map(|path| path.written(&source.text).to_owned()).unwrap_or_default();
                let begins = tokens.get(2).and_then(|name| speller.name(*name, &origin));
                includes.push((path, begins.unwrap_or_else(|| origin.clone())));
            }
            _ => speller.record(tokens.get(usize::from(!is_indented)..).unwrap_or_default()),
        }
    }
    let mut edits = speller.edits;
    if edits.is_empty() {
        return Respelled { source: source.clone(), includes };
    }
    edits.sort_by_key(|(span, _)| span.start);
    let mut text = String::with_capacity(source.text.len());
    let mut at = 0;
    for (span, spelt) in edits {
        text += &source.text[at..span.start];
        text += &spelt;
        at = span.end;
    }
    text += &source.text[at..];
    Respelled { source: Arc::new(Source { path: source.path.clone(), text }), includes }
}

/// Octets as a string of a master file.
pub fn quoted(octets: &[u8]) -> String {
    let octets = octets.iter().map(|octet| match octet {
        b'"' | b'\\' => format!("\\{}", char::from(*octet)),
        b' '..=b'~' => char::from(*octet).to_string(),
        _ => format!("\\{octet:03}"),
    });
    format!("\"{}\"", octets.collect::<String>())
}

struct Speller<'a> {
    source: &'a Arc<Source>,
    zone: &'a Name,
    /// The origin with which the file began.
    began: &'a Name,
    spelling: Spelling,
    /// The replacements, and the octets that they replace.
    edits: Vec<(Range<usize>, String)>,
    issues: &'a mut Vec<Issue>,
}

impl Speller<'_> {
    fn written(&self, token: &Token) -> &str {
        token.written(&self.source.text)
    }

    /// Replaces gdnsd's `@Z` and `@F`, alone or as the last label of a name, by the names that they mean.
    fn zone_words(&mut self, tokens: &[Token]) {
        if self.spelling != Spelling::Gdnsd {
            return;
        }
        for token in tokens.iter().filter(|token| token.is_word()) {
            for (word, meant) in [("@Z", self.zone), ("@F", self.began)] {
                let front = self.written(token).strip_suffix(word);
                if front.is_some_and(|front| front.is_empty() || front.ends_with('.')) {
                    let end = token.span().end;
                    self.edits.push((end - word.len()..end, meant.to_string()));
                }
            }
        }
    }

    /// The name that a word means, its edits included.
    fn name(&self, token: Token, origin: &Name) -> Option<Name> {
        let mut written = self.written(&token).to_owned();
        let edit =
            self.edits.iter().find(|(span, _)| span.end == token.span().end && span.start >= token.start());
        if let Some((span, spelt)) = edit {
            written.replace_range(span.start - token.start().., spelt);
        }
        Name::parse(&written, Some(origin)).ok()
    }

    /// The origin that an `$ORIGIN` sets.
    fn origin(&mut self, tokens: &[Token], before: Name) -> Name {
        let Some(name) = tokens.get(1) else { return before };
        let is_relative = !matches!(self.written(name), "@" | "") && !self.written(name).ends_with('.');
        if self.spelling == Spelling::PowerDns && is_relative {
            let end = name.span().end;
            self.edits.push((end..end, ".".into()));
            return Name::parse(self.written(name), Some(&Name::root())).unwrap_or(before);
        }
        self.name(*name, &before).unwrap_or(before)
    }

    /// Edits a record; `tokens` begin behind its owner.
    fn record(&mut self, tokens: &[Token]) {
        let is_head = |token: &&Token| {
            let word = self.written(token);
            word.starts_with(|first: char| first.is_ascii_digit()) || word.eq_ignore_ascii_case("IN")
        };
        let head = tokens.iter().take_while(is_head).count();
        let Some((rtype, fields)) = tokens.get(head..).and_then(<[Token]>::split_first) else { return };
        match self.written(rtype).to_ascii_uppercase().as_str() {
            "TXT" | "SPF" => fields.iter().for_each(|field| self.string(field)),
            "SOA" if self.spelling == Spelling::Gdnsd => self.serial(fields),
            _ => {}
        }
    }

    /// Splits a TXT string of more than 255 octets.
    fn string(&mut self, token: &Token) {
        let octets = token.octets(&self.source.text);
        if octets.len() <= STRING_OCTETS_MAX {
            return;
        }
        let parts: Vec<String> = octets.chunks(STRING_OCTETS_MAX).map(quoted).collect();
        self.edits.push((token.span(), parts.join(" ")));
    }

    fn serial(&mut self, fields: &[Token]) {
        let Some(token) = fields.get(2) else { return };
        let Some(serial) = decimal(self.written(token)).filter(|serial| *serial > u64::from(u32::MAX)) else {
            return;
        };
        let kept = serial as u32;
        let at = At { source: self.source.clone(), span: token.span() };
        let what = format!(
            "the serial `{serial}` has more than 32 bits: `{kept}` is what is left of it, there and here"
        );
        let remedy = "raise it from that number; a date with two digits fits: `2026010100`";
        self.issues.push(Issue::warning(at, what).remedy(remedy));
        self.edits.push((token.span(), kept.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn spelt(text: &str, spelling: Spelling) -> (String, Vec<(String, String)>, usize) {
        let source = Arc::new(Source { path: "zone".into(), text: text.into() });
        let (zone, mut issues) = (Name::parse("example.com.", None).unwrap(), Vec::new());
        let Respelled { source, includes } = respelled(&source, &zone, &zone, spelling, &mut issues);
        let includes = includes.into_iter().map(|(path, origin)| (path, origin.to_string())).collect();
        (source.text.clone(), includes, issues.len())
    }

    #[test]
    fn an_origin_of_powerdns_is_absolute_without_its_dot() {
        let text = "$ORIGIN dl.example.com ; here\nwww A 192.0.2.1\n$INCLUDE more\n$ORIGIN example.com.\n$ORIGIN @\n";
        let (plain, includes, _) = spelt(text, Spelling::PowerDns);
        assert_eq!(plain, text.replace("dl.example.com ;", "dl.example.com. ;"));
        assert_eq!(includes, [("more".into(), "dl.example.com.".into())]);
        assert_eq!(spelt(text, Spelling::Standard).0, text, "elsewhere it is relative");
    }

    #[test]
    fn gdnsds_words_for_the_zone_are_names() {
        let text = "@Z NS ns.@Z\n$ORIGIN a\nb.@F TXT \"@Z\" ; @Z\n$INCLUDE more c.@Z\n$INCLUDE other\n";
        let (plain, includes, _) = spelt(text, Spelling::Gdnsd);
        assert!(plain.starts_with("example.com. NS ns.example.com.\n"), "{plain}");
        assert!(plain.contains("\nb.example.com. TXT \"@Z\" ; @Z\n"), "{plain}");
        let origins: Vec<&str> = includes.iter().map(|(_, origin)| &**origin).collect();
        assert_eq!(origins, ["c.example.com.", "a.example.com."]);
    }

    #[test]
    fn a_serial_beyond_32_bits_is_what_gdnsd_makes_of_it() {
        let text = "@ 1h IN SOA ns1 hostmaster ( 20240116000001 1 2 3 4 )\n";
        assert_eq!(spelt(text, Spelling::Gdnsd), (text.replace("20240116000001", "2230101249"), vec![], 1));
        assert_eq!(spelt(text, Spelling::Standard).2, 0);
    }

    proptest! {
        /// A string of any length and any octets means the same in parts of at most 255.
        #[test]
        fn long_strings_are_split_and_say_the_same(octets in prop::collection::vec(any::<u8>(), 0..900)) {
            let escaped: String = octets.iter().map(|octet| format!("\\{octet:03}")).collect();
            let (plain, ..) = spelt(&format!("k TXT \"{escaped}\"\n"), Spelling::Standard);
            let (mut lexer, mut tokens) = (Lexer::new(&plain), Vec::new());
            prop_assert!(lexer.next_entry(&mut tokens).unwrap().is_ok());
            let parts: Vec<Vec<u8>> = tokens[2..].iter().map(|token| token.octets(&plain)).collect();
            prop_assert!(parts.iter().all(|part| part.len() <= STRING_OCTETS_MAX));
            prop_assert_eq!(parts.concat(), octets);
        }
    }
}
