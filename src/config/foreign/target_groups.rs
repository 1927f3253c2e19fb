//! Parses Prometheus's target groups (`http_sd` and `file_sd`), in which inventories list nodes.
//!
//! ```json
//! [{ "targets": ["192.0.2.11:443"], "labels": { "steerdns_node": "sin-1" } }]
//! ```

mod json;

use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use super::value::{SourceContent, SourceValue};
use super::yaml;
use crate::diagnostic::{SourceFile, SourceSpan};
use crate::text::decode_strictly;
use crate::text::file_kind::{FileKind, explain_parse_failure};
use crate::text::wording::format_value;
use steerdns_core::topology::node_list::{InventoryEntry, NAME_LABEL, WEIGHT_LABEL};

/// The maximum number of targets in a list. A cluster has far fewer addresses, but each may be listed with
/// several ports.
const MAX_TARGETS: usize = 4096;
/// The maximum number of values in a YAML list. A list of 1 MiB can have more only through aliases or filler.
const MAX_YAML_VALUES: usize = 250_000;
/// The maximum length of a label that steerdns reads, which is copied for each target of its group.
const MAX_LABEL_BYTES: usize = 255;
/// The error for a document without content. A failed or unfinished write looks the same, so it does not
/// count as an empty list.
const NO_CONTENT: &str = "the document is empty; write `[]` for a list without nodes";

/// The syntax of a list of target groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetListSyntax {
    Json,
    /// YAML, which includes JSON.
    Yaml,
}

/// The targets that an inventory lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetList {
    /// The usable targets.
    pub entries: Vec<InventoryEntry>,
    /// Why each of the other targets is unusable.
    pub skipped: Vec<String>,
}

/// Returns one entry for each valid target. Ignores a UTF-8 byte order mark, and the labels of other
/// programs. Fails with a one-line message if the structure is invalid, or if all targets are.
pub fn parse_target_groups(bytes: &[u8], syntax: TargetListSyntax) -> Result<TargetList, String> {
    let document = parse_document(&decode_text(bytes)?, syntax)?;
    let groups = match &document.content {
        SourceContent::List(groups) => groups,
        // Go encodes an empty slice as `null`, and Prometheus accepts that.
        SourceContent::Null if syntax == TargetListSyntax::Json => return Ok(TargetList::default()),
        SourceContent::Null => return Err(NO_CONTENT.into()),
        SourceContent::Table(_) => return Err("expected a list of target groups, found an object".into()),
        SourceContent::Scalar(_) => return Err("expected a list of target groups, found plain text".into()),
    };
    let mut list = TargetList::default();
    for (number, group) in (1..).zip(groups) {
        let locate = |error: String| format!("{error} (target group {number})");
        for target in parse_group(group).map_err(locate)? {
            match target {
                Ok(entry) => list.entries.push(entry),
                Err(reason) => list.skipped.push(locate(reason)),
            }
        }
        if list.entries.len() + list.skipped.len() > MAX_TARGETS {
            return Err(format!("the list has more than {MAX_TARGETS} targets"));
        }
    }
    match list.skipped.first() {
        Some(reason) if list.entries.is_empty() => Err(reason.clone()),
        _ => Ok(list),
    }
}

/// The error says what the document is instead, such as binary data, an HTML page or empty.
fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let Some(text) = decode_strictly(bytes) else {
        return Err(format!(
            "the document {}",
            explain_parse_failure(bytes, "is binary data, not UTF-8 text")
        ));
    };
    if let Some(kind @ FileKind::GitLfsPointer) = FileKind::detect(bytes) {
        return Err(format!("the document {}", kind.error_message()));
    }

    match text.trim_start().chars().next() {
        None => Err(NO_CONTENT.into()),
        Some('<') => Err("expected a list of target groups, found an HTML or XML page".into()),
        Some(_) => Ok(text),
    }
}

/// The error has the line of the invalid syntax.
fn parse_document(text: &str, syntax: TargetListSyntax) -> Result<SourceValue, String> {
    let source = Arc::new(SourceFile { path: "inventory".into(), text: text.into() });
    if syntax == TargetListSyntax::Json {
        return json::parse_json(text, &SourceSpan { source, range: 0..0 });
    }
    // The parser stops after the first document, so the nodes of any other would be missing.
    let content = text
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.is_empty() && !line.trim_start().starts_with(['#', '%']));
    if content.skip(1).any(|line| line.starts_with("---")) {
        return Err("expected one YAML document, found several".into());
    }
    yaml::parse_single_document_with_limit(&source, MAX_YAML_VALUES).map_err(|diagnostic| {
        let offset = diagnostic.span.map_or(0, |span| span.range.start);
        let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        format!("{} at line {line}", diagnostic.message)
    })
}

/// Unknown keys are errors, as in Prometheus, so that another API's response is not taken for an empty list.
fn parse_group(group: &SourceValue) -> Result<Vec<Result<InventoryEntry, String>>, String> {
    let SourceContent::Table(keys) = &group.content else {
        return Err("expected an object with `targets` and `labels`".into());
    };
    for (index, entry) in keys.iter().enumerate() {
        if !matches!(entry.key.as_str(), "targets" | "labels") {
            return Err(format!(
                "unknown key `{}`; expected `targets` or `labels`",
                format_value(&entry.key)
            ));
        }
        if keys[..index].iter().any(|earlier| earlier.key == entry.key) {
            return Err(format!("duplicate key `{}`", entry.key));
        }
    }

    let targets: &[SourceValue] = match group.get("targets").map(|targets| &targets.content) {
        None | Some(SourceContent::Null) => &[],
        Some(SourceContent::List(targets)) => targets,
        Some(_) => return Err("`targets` must be a list".into()),
    };
    if let Some(SourceContent::List(_) | SourceContent::Scalar(_)) =
        group.get("labels").map(|labels| &labels.content)
    {
        return Err("`labels` must be an object".into());
    }
    let name = read_label(group, NAME_LABEL);
    let weight = read_label(group, WEIGHT_LABEL);

    let parse_entry = |target: &SourceValue| -> Result<InventoryEntry, String> {
        let (ip, port) = parse_target(target.as_str().ok_or("each target must be a string")?)?;
        Ok(InventoryEntry { ip, port, name: name.clone()?, weight: weight.clone()? })
    };
    // One more than the limit is enough for the caller to reject the list.
    Ok(targets.iter().take(MAX_TARGETS + 1).map(parse_entry).collect())
}

fn read_label(group: &SourceValue, name: &str) -> Result<Option<String>, String> {
    let Some(labels) = group.get("labels") else { return Ok(None) };
    match labels.get(name).map(|value| &value.content) {
        None | Some(SourceContent::Null) => Ok(None),
        Some(SourceContent::Scalar(text)) if text.len() <= MAX_LABEL_BYTES => Ok(Some(text.clone())),
        Some(_) => Err(format!("label `{name}` must be a string of up to {MAX_LABEL_BYTES} bytes")),
    }
}

/// Parses an IP address with an optional port, such as `192.0.2.1`, `192.0.2.1:443` or `[2001:db8::1]:443`.
fn parse_target(target: &str) -> Result<(IpAddr, Option<u16>), String> {
    let target = target.trim();
    if let Ok(address) = target.parse::<SocketAddr>() {
        return Ok((address.ip(), Some(address.port())));
    }
    let ip = match target.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(bracketed) => bracketed.parse::<Ipv6Addr>().map(IpAddr::V6),
        None => target.parse::<IpAddr>(),
    };
    ip.map(|ip| (ip, None)).map_err(|_| {
        let expected = "expected an IP address with an optional port";
        // A URL may contain a password, so it is not repeated.
        if target.contains(['/', '@', '?']) {
            format!("invalid target: {expected}, found a URL or a network")
        } else {
            format!("invalid target `{}`: {expected}", format_value(target))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::TargetListSyntax::{Json, Yaml};
    use super::*;

    fn entry(ip: &str, port: Option<u16>) -> InventoryEntry {
        InventoryEntry::new(ip.parse().unwrap(), port)
    }

    #[test]
    fn json_and_yaml_give_the_same_entries_with_a_byte_order_mark_and_crlf() {
        let json = r#"[
            {"targets": ["192.0.2.1:443", "[2001:db8::1]:443"],
             "labels": {"steerdns_node": "sin-1", "steerdns_weight": "3", "job": "edge"}},
            {"targets": ["192.0.2.2", "2001:db8::2", "[2001:db8::3]"], "labels": null}
        ]"#;
        let yaml = "# edges\n---\n- targets: ['192.0.2.1:443', '[2001:db8::1]:443']\n  labels:\n    \
                    steerdns_node: sin-1\n    steerdns_weight: 3\n\
                    - targets:\n  - 192.0.2.2\n  - 2001:db8::2\n  - '[2001:db8::3]'\n";
        let labeled = |ip| InventoryEntry {
            name: Some("sin-1".into()),
            weight: Some("3".into()),
            ..entry(ip, Some(443))
        };
        let entries = vec![
            labeled("192.0.2.1"),
            labeled("2001:db8::1"),
            entry("192.0.2.2", None),
            entry("2001:db8::2", None),
            entry("2001:db8::3", None),
        ];
        let expected = TargetList { entries, skipped: Vec::new() };
        for (text, syntax) in [(json, Json), (json, Yaml), (yaml, Yaml)] {
            for text in [text.to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
                assert_eq!(parse_target_groups(text.as_bytes(), syntax), Ok(expected.clone()), "{text}");
            }
        }
    }

    #[test]
    fn explicitly_empty_lists_have_no_entries() {
        for text in ["[]", "null", r#"[{"targets": []}]"#, r#"[{"targets": null, "labels": {}}]"#] {
            assert_eq!(parse_target_groups(text.as_bytes(), Json), Ok(TargetList::default()), "{text}");
        }
        assert_eq!(parse_target_groups(b"[]\n", Yaml), Ok(TargetList::default()));
    }

    #[test]
    fn invalid_documents_are_rejected_with_the_reason() {
        let many = format!(r#"[{{"targets": [{}"192.0.2.1"]}}]"#, r#""192.0.2.1","#.repeat(MAX_TARGETS));
        let cases: &[(&[u8], TargetListSyntax, &str)] = &[
            (b"", Json, "the document is empty"),
            (b"\xef\xbb\xbf \r\n", Yaml, "the document is empty"),
            (b"# no nodes yet\n", Yaml, "the document is empty"),
            (b"\n<!DOCTYPE html><title>Sign in</title>", Json, "found an HTML or XML page"),
            (b"\x1f\x8b\x08", Json, "is a gzip archive"),
            (b"version https://git-lfs.github.com/spec/v1\n", Yaml, "is a Git LFS pointer"),
            (b"[]\0\0\0", Yaml, "is binary data"),
            (b"[{\"targets\": [\"192.0.2.1\"", Json, "invalid JSON: EOF"),
            (b"[] []", Json, "invalid JSON: trailing characters"),
            (b"- targets: []\n- targets: 'a\n", Yaml, " at line "),
            (b"- targets: []\n---\n- targets: []\n", Yaml, "found several"),
            (b"Service Unavailable", Yaml, "found plain text"),
            (br#"{"error": "denied"}"#, Json, "found an object"),
            (br#"["192.0.2.1"]"#, Json, "expected an object with `targets`"),
            (
                br#"[{}, {"Address": "x"}]"#,
                Json,
                "`Address`; expected `targets` or `labels` (target group 2)",
            ),
            (b"- targets: []\n  targets: []\n", Yaml, "duplicate key `targets`"),
            (br#"[{"targets": "192.0.2.1"}]"#, Json, "`targets` must be a list"),
            (br#"[{"targets": [{}]}]"#, Json, "each target must be a string"),
            (br#"[{"targets": [], "labels": []}]"#, Json, "`labels` must be an object"),
            (
                br#"[{"targets": ["192.0.2.1"], "labels": {"steerdns_node": []}}]"#,
                Json,
                "label `steerdns_node` must be a string",
            ),
            (br#"[{"targets": ["edge.example.com:80"]}]"#, Json, "invalid target `edge.example.com:80`"),
            (br#"[{"targets": ["192.0.2.1:70000"]}]"#, Json, "invalid target `192.0.2.1:70000`"),
            (br#"[{"targets": ["http://a:hunter2@192.0.2.1"]}]"#, Json, "found a URL"),
            (many.as_bytes(), Json, "more than 4096 targets"),
        ];
        for (bytes, syntax, expected) in cases {
            let error = parse_target_groups(bytes, *syntax).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
        }
    }
}
