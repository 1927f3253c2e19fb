//! Parses IP prefixes in TOML values and in prefix files (one per line, with `#` starting a comment).

use std::net::IpAddr;
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::text::file_kind::FileKind;
use crate::text::wording::{format_file_path, format_value};
use steerdns_core::base::text::format_and_more;
use steerdns_core::topology::geo::location::Prefix;
use steerdns_core::topology::geo::subnet_locations::enclosing_subnet;

/// Invalid lines are reported and skipped.
pub(crate) fn parse_prefix_file(
    source: &Arc<SourceFile>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<SpannedValue<Prefix>> {
    if let Some(kind) = FileKind::detect(source.text.as_bytes()) {
        let message = format!("`{}` {}", format_file_path(&*source.path), kind.error_message());
        diagnostics.push(Diagnostic::global_error(message));
        return Vec::new();
    }
    let mut prefixes = Vec::new();
    let mut offset = 0;
    for line in source.text.split_inclusive('\n') {
        let body = line.split('#').next().unwrap_or_default();
        let text = body.trim();
        if !text.is_empty() {
            let start = offset + line.find(text).unwrap_or(0);
            let span = SourceSpan { source: source.clone(), range: start..start + text.len() };
            match Prefix::parse(text) {
                Some(prefix) => prefixes.push(SpannedValue { value: prefix, span }),
                None => diagnostics.push(invalid_prefix_error(text, span)),
            }
        }
        offset += line.len();
    }
    if prefixes.is_empty() {
        let span = SourceSpan { source: source.clone(), range: 0..0 };
        diagnostics.push(
            Diagnostic::warning(span, "the file contains no prefixes, so it matches no clients")
                .with_hint("list one prefix per line, such as `192.0.2.0/24`"),
        );
    }
    prefixes
}

pub(crate) fn parse_prefix(value: &ConfigValue<'_>) -> Option<Prefix> {
    let text = value.parse_string()?;
    let prefix = Prefix::parse(text);
    if prefix.is_none() {
        value.report(invalid_prefix_error(text, value.span.clone()));
    }
    prefix
}

/// Returns the schema's default if the key is absent.
pub(crate) fn take_prefix_list(table: &mut TableReader<'_>, key: &'static str) -> Vec<Prefix> {
    match table.take(key) {
        Some(value) => value.parse_list().iter().filter_map(parse_prefix).collect(),
        None => {
            table.default_value(key, |list| list.split('"').skip(1).step_by(2).map(Prefix::parse).collect())
        }
    }
}

/// Adds a single warning for all `prefixes` that are longer than a client subnet, because they may have no
/// effect on ECS queries.
pub(crate) fn warn_long_prefixes(prefixes: &[SpannedValue<Prefix>], diagnostics: &mut Vec<Diagnostic>) {
    let mut long = prefixes.iter().filter(|prefix| is_longer_than_client_subnet(prefix.value));
    diagnostics.extend(long.next().map(|first| long_prefix_warning(first, long.count())));
}

/// Returns whether a prefix is longer than a client subnet (/24 for IPv4, /56 for IPv6). All clients in such
/// a subnet are steered like the majority of its addresses, so a longer prefix is matched exactly only
/// against a resolver's own address.
pub(crate) fn is_longer_than_client_subnet(prefix: Prefix) -> bool {
    prefix.prefix_len() > enclosing_subnet(prefix.address()).prefix_len()
}

pub(crate) fn long_prefix_warning(first: &SpannedValue<Prefix>, more: usize) -> Diagnostic {
    let prefix = first.value;
    let more = format_and_more(more);
    let bits = enclosing_subnet(prefix.address()).prefix_len();
    let message = format!(
        "`{prefix}`{more} is longer than /{bits} and may have no effect on ECS queries, because all \
         clients in a /{bits} are routed based on the majority of its addresses"
    );
    Diagnostic::warning(first.span.clone(), message).with_hint(
        "prefixes of this length are reliable only for matching resolver addresses, not client subnets",
    )
}

/// Builds the error for an invalid prefix, with a hint that suggests the likely intended one.
fn invalid_prefix_error(text: &str, span: SourceSpan) -> Diagnostic {
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let Ok(ip) = address.parse::<IpAddr>() else {
        let diagnostic = Diagnostic::error(span, format!("invalid prefix `{}`", format_value(text)));
        return diagnostic.with_hint("use CIDR notation, such as `192.0.2.0/24` or `2001:db8::/32`");
    };
    let max: u8 = if ip.is_ipv4() { 32 } else { 128 };
    match bits.and_then(|bits| bits.parse::<u8>().ok()).filter(|bits| *bits <= max) {
        Some(bits) => {
            let diagnostic =
                Diagnostic::error(span, format!("prefix `{}` has host bits set", format_value(text)));
            diagnostic.with_hint(format!("did you mean `{}`?", Prefix::new_masked(ip, bits)))
        }
        None => {
            let diagnostic = Diagnostic::error(span, format!("invalid prefix `{}`", format_value(text)));
            diagnostic.with_hint(format!("use a prefix length from 0 to {max}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Arc<SourceFile> {
        Arc::new(SourceFile { path: "telco.txt".into(), text: text.into() })
    }

    #[test]
    fn prefix_file_has_one_prefix_per_line_and_comments() {
        let mut diagnostics = Vec::new();
        let text = "# ours\n192.0.2.0/24 # core\r\n\n  2001:db8::/32\n198.51.100.7";
        let prefixes: Vec<String> = parse_prefix_file(&source(text), &mut diagnostics)
            .iter()
            .map(|prefix| prefix.value.to_string())
            .collect();
        assert_eq!(prefixes, ["192.0.2.0/24", "2001:db8::/32", "198.51.100.7/32"]);
        assert!(diagnostics.is_empty());
    }

    #[test]
    fn every_invalid_line_is_reported() {
        let mut diagnostics = Vec::new();
        parse_prefix_file(&source("192.0.2.1/24\nx\n192.0.2.0/33\n"), &mut diagnostics);
        let hints: Vec<_> =
            diagnostics.iter().map(|diagnostic| diagnostic.hint.as_deref().unwrap()).collect();
        assert_eq!(
            hints,
            [
                "did you mean `192.0.2.0/24`?",
                "use CIDR notation, such as `192.0.2.0/24` or `2001:db8::/32`",
                "use a prefix length from 0 to 32",
                "list one prefix per line, such as `192.0.2.0/24`"
            ]
        );
    }
}
