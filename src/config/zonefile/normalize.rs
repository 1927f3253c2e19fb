//! Rewrites other servers' zone files in standard syntax, preserving line numbers.

use std::ops::Range;
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::zonefile::lexer::{ZoneLexer, ZoneToken, parse_decimal};
use steerdns_core::dns::wire::name::Name;

/// How another server's zone file syntax differs from RFC 1035. TXT strings longer than 255 bytes are split
/// for every variant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ZoneSyntax {
    /// The syntax of RFC 1035.
    #[default]
    Standard,
    /// gdnsd: a name ending in `@Z` is relative to the zone, and one ending in `@F` to the file's initial
    /// origin. A serial is truncated to its lower 32 bits.
    Gdnsd,
    /// PowerDNS: the argument of `$ORIGIN` is absolute, with or without a trailing dot.
    PowerDns,
}

/// The maximum length of a string in a TXT record (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;

/// A zone file rewritten in standard syntax.
#[derive(Debug)]
pub struct NormalizedZoneFile {
    /// The rewritten file, or the original source if nothing changed.
    pub source: Arc<SourceFile>,
    /// The paths of the included files as written, each with its initial origin.
    pub includes: Vec<(String, Name)>,
}

/// `origin` is the file's initial origin. Every edit stays on its line, so line numbers are unchanged.
pub fn normalize_zone_file(
    source: &Arc<SourceFile>,
    zone: &Name,
    origin: &Name,
    syntax: ZoneSyntax,
    diagnostics: &mut Vec<Diagnostic>,
) -> NormalizedZoneFile {
    let mut normalizer =
        ZoneNormalizer { source, zone, initial_origin: origin, syntax, edits: Vec::new(), diagnostics };
    let mut lexer = ZoneLexer::new(&source.text);
    let mut tokens = Vec::new();
    let mut origin = origin.clone();
    let mut includes = Vec::new();

    while let Some(entry) = lexer.next_entry(&mut tokens) {
        // Syntax errors are reported when the result is parsed.
        let Ok(is_indented) = entry else { continue };
        normalizer.expand_gdnsd_macros(&tokens);
        match tokens[0].raw_text(&source.text).to_ascii_uppercase().as_str() {
            "$ORIGIN" if !is_indented => origin = normalizer.normalize_origin(&tokens, origin),
            "$INCLUDE" if !is_indented => {
                let path =
                    tokens.get(1).map(|path| path.raw_text(&source.text).to_owned()).unwrap_or_default();
                let include_origin =
                    tokens.get(2).and_then(|name| normalizer.parse_edited_name(*name, &origin));
                includes.push((path, include_origin.unwrap_or_else(|| origin.clone())));
            }
            _ => normalizer.normalize_record(tokens.get(usize::from(!is_indented)..).unwrap_or_default()),
        }
    }

    let mut edits = normalizer.edits;
    if edits.is_empty() {
        return NormalizedZoneFile { source: source.clone(), includes };
    }

    edits.sort_by_key(|(range, _)| range.start);
    let mut text = String::with_capacity(source.text.len());
    let mut pos = 0;
    for (range, replacement) in edits {
        text += &source.text[pos..range.start];
        text += &replacement;
        pos = range.end;
    }
    text += &source.text[pos..];
    NormalizedZoneFile { source: Arc::new(SourceFile { path: source.path.clone(), text }), includes }
}

/// Formats bytes as a quoted and escaped zone file string.
pub fn quote_character_string(bytes: &[u8]) -> String {
    let escaped = bytes.iter().map(|byte| match byte {
        b'"' | b'\\' => format!("\\{}", char::from(*byte)),
        b' '..=b'~' => char::from(*byte).to_string(),
        _ => format!("\\{byte:03}"),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// Collects the edits that convert one zone file to standard syntax.
struct ZoneNormalizer<'a> {
    source: &'a Arc<SourceFile>,
    zone: &'a Name,
    /// The origin at the start of the file.
    initial_origin: &'a Name,
    syntax: ZoneSyntax,
    /// The byte ranges to replace, and their replacements.
    edits: Vec<(Range<usize>, String)>,
    diagnostics: &'a mut Vec<Diagnostic>,
}

impl ZoneNormalizer<'_> {
    fn token_text(&self, token: &ZoneToken) -> &str {
        token.raw_text(&self.source.text)
    }

    /// Replaces gdnsd's `@Z` and `@F`, on their own or as the last label of a name, with the names that they
    /// represent.
    fn expand_gdnsd_macros(&mut self, tokens: &[ZoneToken]) {
        if self.syntax != ZoneSyntax::Gdnsd {
            return;
        }
        for token in tokens.iter().filter(|token| token.is_unquoted()) {
            for (macro_name, expansion) in [("@Z", self.zone), ("@F", self.initial_origin)] {
                let front = self.token_text(token).strip_suffix(macro_name);
                if front.is_some_and(|front| front.is_empty() || front.ends_with('.')) {
                    let end = token.range().end;
                    self.edits.push((end - macro_name.len()..end, expansion.to_string()));
                }
            }
        }
    }

    /// Parses `token` as it will read once any queued edit is applied.
    fn parse_edited_name(&self, token: ZoneToken, origin: &Name) -> Option<Name> {
        let mut raw = self.token_text(&token).to_owned();
        let edit = self
            .edits
            .iter()
            .find(|(range, _)| range.end == token.range().end && range.start >= token.start());
        if let Some((range, replacement)) = edit {
            raw.replace_range(range.start - token.start().., replacement);
        }
        Name::parse(&raw, Some(origin)).ok()
    }

    /// Returns the origin that an `$ORIGIN` directive sets, or `previous` if it is invalid. Adds the trailing
    /// dot that PowerDNS implies.
    fn normalize_origin(&mut self, tokens: &[ZoneToken], previous: Name) -> Name {
        let Some(name) = tokens.get(1) else { return previous };
        let is_relative = !matches!(self.token_text(name), "@" | "") && !self.token_text(name).ends_with('.');
        if self.syntax == ZoneSyntax::PowerDns && is_relative {
            let end = name.range().end;
            self.edits.push((end..end, ".".into()));
            return Name::parse(self.token_text(name), Some(&Name::root())).unwrap_or(previous);
        }
        self.parse_edited_name(*name, &previous).unwrap_or(previous)
    }

    /// Splits overlong TXT and SPF strings, and truncates a gdnsd SOA serial. `tokens` start after the owner.
    fn normalize_record(&mut self, tokens: &[ZoneToken]) {
        let is_ttl_or_class = |token: &&ZoneToken| {
            let text = self.token_text(token);
            text.starts_with(|first: char| first.is_ascii_digit()) || text.eq_ignore_ascii_case("IN")
        };
        let type_index = tokens.iter().take_while(is_ttl_or_class).count();
        let Some((rtype, fields)) = tokens.get(type_index..).and_then(<[ZoneToken]>::split_first) else {
            return;
        };
        match self.token_text(rtype).to_ascii_uppercase().as_str() {
            "TXT" | "SPF" => fields.iter().for_each(|field| self.split_long_string(field)),
            "SOA" if self.syntax == ZoneSyntax::Gdnsd => self.truncate_serial(fields),
            _ => {}
        }
    }

    fn split_long_string(&mut self, token: &ZoneToken) {
        let bytes = token.unescaped_bytes(&self.source.text);
        if bytes.len() <= STRING_BYTES_MAX {
            return;
        }
        let parts: Vec<String> = bytes.chunks(STRING_BYTES_MAX).map(quote_character_string).collect();
        self.edits.push((token.range(), parts.join(" ")));
    }

    /// Truncates an SOA serial to 32 bits, as gdnsd does, and warns about it.
    fn truncate_serial(&mut self, fields: &[ZoneToken]) {
        let Some(token) = fields.get(2) else { return };
        let Some(serial) =
            parse_decimal(self.token_text(token)).filter(|serial| *serial > u64::from(u32::MAX))
        else {
            return;
        };
        let truncated = serial as u32;
        let span = SourceSpan { source: self.source.clone(), range: token.range() };
        let message = format!(
            "serial `{serial}` does not fit in 32 bits and is truncated to `{truncated}` to match \
             gdnsd's behavior"
        );
        let hint = "in future updates, use serials that are greater than the truncated value and fit in 32 bits \
                    (for example, the YYYYMMDDnn format)";
        self.diagnostics.push(Diagnostic::warning(span, message).with_hint(hint));
        self.edits.push((token.range(), truncated.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn normalize_text(text: &str, syntax: ZoneSyntax) -> (String, Vec<(String, String)>, usize) {
        let source = Arc::new(SourceFile { path: "zone".into(), text: text.into() });
        let zone = Name::parse("example.com.", None).unwrap();
        let mut diagnostics = Vec::new();
        let NormalizedZoneFile { source, includes } =
            normalize_zone_file(&source, &zone, &zone, syntax, &mut diagnostics);
        let includes = includes.into_iter().map(|(path, origin)| (path, origin.to_string())).collect();
        (source.text.clone(), includes, diagnostics.len())
    }

    #[test]
    fn powerdns_origin_is_absolute_without_a_trailing_dot() {
        let text = "$ORIGIN dl.example.com ; here\nwww A 192.0.2.1\n$INCLUDE more\n$ORIGIN example.com.\n$ORIGIN @\n";
        let (normalized, includes, _) = normalize_text(text, ZoneSyntax::PowerDns);
        assert_eq!(normalized, text.replace("dl.example.com ;", "dl.example.com. ;"));
        assert_eq!(includes, [("more".into(), "dl.example.com.".into())]);
        assert_eq!(
            normalize_text(text, ZoneSyntax::Standard).0,
            text,
            "the origin is relative in standard syntax"
        );
    }

    #[test]
    fn gdnsd_macros_expand_to_names() {
        let text = "@Z NS ns.@Z\n$ORIGIN a\nb.@F TXT \"@Z\" ; @Z\n$INCLUDE more c.@Z\n$INCLUDE other\n";
        let (normalized, includes, _) = normalize_text(text, ZoneSyntax::Gdnsd);
        assert!(normalized.starts_with("example.com. NS ns.example.com.\n"), "{normalized}");
        assert!(normalized.contains("\nb.example.com. TXT \"@Z\" ; @Z\n"), "{normalized}");
        let origins: Vec<&str> = includes.iter().map(|(_, origin)| &**origin).collect();
        assert_eq!(origins, ["c.example.com.", "a.example.com."]);
    }

    #[test]
    fn gdnsd_serial_is_truncated_to_32_bits() {
        let text = "@ 1h IN SOA ns1 hostmaster ( 20240116000001 1 2 3 4 )\n";
        assert_eq!(
            normalize_text(text, ZoneSyntax::Gdnsd),
            (text.replace("20240116000001", "2230101249"), vec![], 1)
        );
        assert_eq!(normalize_text(text, ZoneSyntax::Standard).2, 0);
    }

    proptest! {
        /// Splitting a string of any length and content into parts of at most 255 bytes preserves its value.
        #[test]
        fn splitting_long_strings_preserves_their_value(bytes in prop::collection::vec(any::<u8>(), 0..900)) {
            let escaped: String = bytes.iter().map(|byte| format!("\\{byte:03}")).collect();
            let (normalized, ..) = normalize_text(&format!("k TXT \"{escaped}\"\n"), ZoneSyntax::Standard);
            let mut lexer = ZoneLexer::new(&normalized);
            let mut tokens = Vec::new();
            prop_assert!(lexer.next_entry(&mut tokens).unwrap().is_ok());
            let parts: Vec<Vec<u8>> = tokens[2..].iter().map(|token| token.unescaped_bytes(&normalized)).collect();
            prop_assert!(parts.iter().all(|part| part.len() <= STRING_BYTES_MAX));
            prop_assert_eq!(parts.concat(), bytes);
        }
    }
}
