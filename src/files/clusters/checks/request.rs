//! Host, path and headers of a request.

use crate::base::uri;
use crate::files::document::Value;
use crate::files::issue::Issue;
use crate::files::text::words::{shown, without_query};

/// A host name or address, as a Host header, a server name or a `tcUrl` has it.
pub(super) fn host(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<String> {
    let text = value.filled(issues)?;
    let plain = |octet: u8| octet.is_ascii_alphanumeric() || b"-._:[]".contains(&octet);
    if !text.bytes().all(plain) {
        issues.push(value.unfit("a host name").remedy("without scheme, path and spaces: `play.example.com`"));
        return None;
    }
    Some(text.into())
}

/// A request target: it starts with `/`, and is percent-encoded where a request line requires it (RFC 9112 §3.2).
pub(super) fn path(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<String> {
    let text = value.text(issues)?;
    if !text.starts_with('/') {
        let issue = value.unfit("a path that begins with `/`");
        // Of a whole URL, the remedy keeps only the path: probes go to the node's own address.
        let path = text
            .split_once("://")
            .map_or(text, |(_, rest)| rest.split_once('/').map_or("", |(_, path)| path));
        issues.push(issue.remedy(format!("write `\"/{}\"`", shown(&without_query(path)))));
        return None;
    }
    Some(uri::encode_target(text))
}

/// Request headers, in the order of the file.
pub(super) fn headers(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    for entry in value.entries(issues) {
        if entry.key.eq_ignore_ascii_case("host") {
            let issue = Issue::error(entry.key_at, "`Host` is not one of `headers`");
            issues.push(issue.remedy("write it as `host` of the check"));
            continue;
        }
        headers.extend(header(&entry, issues));
    }
    headers
}

/// A header's name and value (RFC 9110 §5.1, §5.5).
pub(super) fn header(entry: &Value<'_>, issues: &mut Vec<Issue>) -> Option<(String, String)> {
    let token = |octet: u8| octet.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&octet);
    if entry.key.is_empty() || !entry.key.bytes().all(token) {
        // Not shown: whoever writes a whole header as the key writes its secret, too.
        let what = "a key of `headers` is not the name of a header";
        issues.push(Issue::error(entry.key_at.clone(), what));
        return None;
    }
    let text = entry.text(issues)?;
    Some((entry.key.into(), text.into()))
}
