//! Converts internationalized domain names to the ASCII form that clients query (RFC 5891), as browsers do
//! (UTS #46).

use idna::AsciiDenyList;

use steerdns_core::dns::wire::name::Name;

/// Returns a hint that suggests the `xn--` form of a name with non-ASCII characters.
pub(crate) fn ascii_form_hint(name: &str) -> String {
    match to_ascii_name(name) {
        Some(ascii) => {
            format!("use the Punycode form `{ascii}`, which is the name that browsers look up (RFC 5891)")
        }
        None => "use the Punycode (`xn--`) form, which is the name that browsers look up (RFC 5891)".into(),
    }
}

/// Converts an internationalized domain name to lowercase ASCII: normalizes it, maps variants such as `。` and
/// full-width letters, and encodes each non-ASCII label in its `xn--` form. Returns an ASCII name unchanged,
/// and `None` if browsers would reject the name.
pub fn to_ascii_name(name: &str) -> Option<String> {
    if name.is_ascii() {
        return Some(name.into());
    }
    idna::domain_to_ascii_cow(name.as_bytes(), AsciiDenyList::URL).ok().map(Into::into)
}

/// Returns the name that clients query for `name`, whose labels are text in UTF-8 or Latin-1 instead of
/// Punycode. Returns `None` if `name` is already ASCII, or is not a valid internationalized name.
pub(crate) fn to_queried_name(name: &Name) -> Option<Name> {
    if name.labels().all(<[u8]>::is_ascii) {
        return None;
    }
    let bytes = name.labels().collect::<Vec<_>>().join(&b'.');
    let text = String::from_utf8(bytes)
        .unwrap_or_else(|error| error.as_bytes().iter().map(|byte| char::from(*byte)).collect());
    Name::parse(&to_ascii_name(&text)?, Some(&Name::root())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_encoded_as_punycode() {
        for (name, encoded) in [
            ("exämple.com", "xn--exmple-cua.com"),
            ("exa\u{308}mple.com", "xn--exmple-cua.com"),
            ("Bücher.example.", "xn--bcher-kva.example."),
            ("münchen", "xn--mnchen-3ya"),
            ("*._tcp.münchen", "*._tcp.xn--mnchen-3ya"),
            ("例え.テスト", "xn--r8jz45g.xn--zckzah"),
            ("пример.испытание", "xn--e1afmkfd.xn--80akhbyknj4f"),
            ("WWW", "WWW"),
        ] {
            assert_eq!(to_ascii_name(name).as_deref(), Some(encoded));
        }
        assert_eq!(to_ascii_name("ä\\.example"), None);
    }
}
