//! Parses and validates SVCB and HTTPS records (RFC 9460 §2.1, §7, appendix A).

use std::collections::BTreeMap;

use domain::utils::base64;

use crate::zonefile::lexer::{ZoneSyntaxError, parse_decimal, truncate_token};
use crate::zonefile::rdata::fields::RdataCursor;
use steerdns_core::dns::wire::name::wire_len;
use steerdns_core::dns::wire::rdata_rules::svcb::parameters;

const MANDATORY: u16 = 0;
const ALPN: u16 = 1;
const NO_DEFAULT_ALPN: u16 = 2;
const PORT: u16 = 3;
const IPV4HINT: u16 = 4;
const ECH: u16 = 5;
const IPV6HINT: u16 = 6;
const DOHPATH: u16 = 7;
const OHTTP: u16 = 8;

/// The SvcParamKeys that have a name. All others are written as `key123`.
const KEYS: [(&str, u16); 9] = [
    ("mandatory", MANDATORY),
    ("alpn", ALPN),
    ("no-default-alpn", NO_DEFAULT_ALPN),
    ("port", PORT),
    ("ipv4hint", IPV4HINT),
    ("ech", ECH),
    ("ipv6hint", IPV6HINT),
    ("dohpath", DOHPATH),
    ("ohttp", OHTTP),
];

/// Parses the priority, target name and parameters of an SVCB or HTTPS record, and appends them to `out` with
/// the parameters sorted by key.
pub(super) fn parse_svcb(fields: &mut RdataCursor<'_>, out: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
    out.extend(&fields.parse_number("priority", u16::MAX.into())?.to_be_bytes()[2..]);
    fields.parse_name("target", out)?;

    let mut params: BTreeMap<u16, Vec<u8>> = BTreeMap::new();
    let mut mandatory_range = fields.last_range();
    while let Some(token) = fields.next_token() {
        let raw = token.raw_text(fields.text);
        let (name, has_value) = match raw.split_once('=') {
            Some((name, _)) => (name, true),
            None => (raw, false),
        };
        let mut bytes: Vec<u8> = token.unescaped_bytes(fields.text);
        bytes.drain(..(name.len() + usize::from(has_value)).min(bytes.len()));
        if has_value && name.len() + 1 == raw.len() {
            bytes.extend(
                fields.next_adjacent_string().iter().flat_map(|value| value.unescaped_bytes(fields.text)),
            );
        }

        let range = token.start()..fields.last_range().end;
        let param_error = |message: &str| {
            ZoneSyntaxError::new(
                range.clone(),
                format!("{message} in parameter `{}`", truncate_token(&fields.text[range.clone()])),
            )
        };
        let Some(key) = parse_param_key(name).filter(|_| token.is_unquoted()) else {
            return Err(param_error("invalid key").with_hint(
                "valid keys: `mandatory`, `alpn`, `no-default-alpn`, `port`, `ipv4hint`, `ech`, `ipv6hint`, \
                 `dohpath`, `ohttp`, and `key0` to `key65535`",
            ));
        };
        if key == MANDATORY {
            mandatory_range = range.clone();
        }

        let is_generic = name.starts_with("key");
        let value = if is_generic && is_valid_param_value(key, &bytes) {
            Some(bytes)
        } else {
            encode_param_value(key, &bytes)
        };
        let value = value.ok_or_else(|| param_error("invalid value").with_hint(value_syntax_hint(key)))?;
        if params.insert(key, value).is_some() {
            return Err(
                param_error("duplicate key").with_hint("each key can appear only once (RFC 9460 §2.1)")
            );
        }
    }

    let listed = params.get(&MANDATORY).map_or(&[][..], Vec::as_slice);
    for key in listed.as_chunks().0.iter().copied().map(u16::from_be_bytes) {
        if !params.contains_key(&key) {
            let message = format!(
                "`mandatory` lists `{}`, which is missing from the record",
                self::format_param_key(key)
            );
            return Err(ZoneSyntaxError::new(mandatory_range, message)
                .with_hint("add the key, or remove it from `mandatory` (RFC 9460 §8)"));
        }
    }

    for (key, value) in params {
        out.extend(key.to_be_bytes());
        let len = u16::try_from(value.len())
            .map_err(|_| fields.error_at_last_token("parameter value is too long (maximum 65535 bytes)"))?;
        out.extend(len.to_be_bytes());
        out.extend(value);
    }
    fields.check_rdata_len(out)
}

/// Returns whether valid SVCB or HTTPS RDATA leaves clients without a protocol, because it has
/// `no-default-alpn` but no `alpn` (RFC 9460 §7.1.1).
pub(super) fn lacks_protocol(rdata: &[u8]) -> bool {
    let keys: Vec<u16> = parameters(rdata).map(|(key, _)| key).collect();
    keys.contains(&NO_DEFAULT_ALPN) && !keys.contains(&ALPN)
}

pub(super) fn is_valid_svcb(rdata: &[u8]) -> bool {
    params_bytes(rdata).is_some_and(is_valid_param_list)
}

/// Returns the parameters (SvcParams) of SVCB or HTTPS `rdata`: the part after the priority and target name.
fn params_bytes(rdata: &[u8]) -> Option<&[u8]> {
    let target = rdata.get(2..)?;
    target.get(wire_len(target)?..)
}

/// Returns whether `wire` is a list of SVCB parameters (SvcParams) with strictly increasing keys and a valid
/// value for each key.
fn is_valid_param_list(mut wire: &[u8]) -> bool {
    let mut previous_key = None;
    while !wire.is_empty() {
        let [k0, k1, l0, l1, rest @ ..] = wire else { return false };
        let key = u16::from_be_bytes([*k0, *k1]);
        let len = usize::from(u16::from_be_bytes([*l0, *l1]));
        if previous_key >= Some(key) || rest.len() < len || !is_valid_param_value(key, &rest[..len]) {
            return false;
        }
        previous_key = Some(key);
        wire = &rest[len..];
    }
    true
}

/// Parses a SvcParamKey, given by name or as `key123`.
fn parse_param_key(text: &str) -> Option<u16> {
    if let Some((_, key)) = KEYS.iter().find(|(name, _)| *name == text) {
        return Some(*key);
    }
    parse_decimal(text.strip_prefix("key")?).and_then(|key| u16::try_from(key).ok())
}

/// Formats an SvcParamKey as its name, or as `key123` if it has none.
fn format_param_key(key: u16) -> String {
    KEYS.iter()
        .find(|(_, known)| *known == key)
        .map_or_else(|| format!("key{key}"), |(name, _)| (*name).to_string())
}

fn value_syntax_hint(key: u16) -> &'static str {
    match key {
        MANDATORY => {
            "`mandatory` must be a comma-separated list of other keys in the record, without duplicates"
        }
        ALPN => "`alpn` must be a comma-separated list of protocol IDs, each 1 to 255 bytes long",
        NO_DEFAULT_ALPN | OHTTP => "this key must not have a value",
        PORT => "`port` must be an integer from 0 to 65535",
        IPV4HINT => "`ipv4hint` must be a comma-separated list of IPv4 addresses",
        ECH => "`ech` must be base64-encoded",
        IPV6HINT => "`ipv6hint` must be a comma-separated list of IPv6 addresses",
        DOHPATH => "`dohpath` must be a URI template that contains `{?dns}` (RFC 9461 §5)",
        _ => "the value must be at most 65535 bytes long",
    }
}

/// Converts an SVCB parameter value, with its character-string escapes already resolved, to wire format.
/// Returns `None` if it is invalid for the SvcParamKey `key`.
fn encode_param_value(key: u16, unescaped: &[u8]) -> Option<Vec<u8>> {
    let text = || std::str::from_utf8(unescaped).ok();
    match key {
        MANDATORY => {
            let mut keys = text()?.split(',').map(self::parse_param_key).collect::<Option<Vec<u16>>>()?;
            keys.sort_unstable();
            let is_unique = keys.array_windows().all(|[a, b]| a != b) && keys.first() != Some(&MANDATORY);
            is_unique.then(|| keys.into_iter().flat_map(u16::to_be_bytes).collect())
        }
        ALPN => {
            let mut wire = Vec::new();
            for id in split_value_list(unescaped)? {
                wire.push(u8::try_from(id.len()).ok().filter(|&len| len > 0)?);
                wire.extend(id);
            }
            Some(wire)
        }
        PORT => Some(u16::try_from(parse_decimal(text()?)?).ok()?.to_be_bytes().to_vec()),
        IPV4HINT => text()?.split(',').try_fold(Vec::new(), |mut wire, address| {
            wire.extend(address.parse::<std::net::Ipv4Addr>().ok()?.octets());
            Some(wire)
        }),
        ECH => base64::decode::<Vec<u8>>(text()?).ok().filter(|bytes| !bytes.is_empty()),
        IPV6HINT => text()?.split(',').try_fold(Vec::new(), |mut wire, address| {
            wire.extend(address.parse::<std::net::Ipv6Addr>().ok()?.octets());
            Some(wire)
        }),
        _ => is_valid_param_value(key, unescaped).then(|| unescaped.to_vec()),
    }
}

/// Returns whether `wire` is a valid wire-format value for the SvcParamKey `key`. Unknown keys accept any
/// value.
fn is_valid_param_value(key: u16, wire: &[u8]) -> bool {
    match key {
        MANDATORY => {
            let keys: Vec<u16> = wire.as_chunks().0.iter().copied().map(u16::from_be_bytes).collect();
            !keys.is_empty()
                && wire.len().is_multiple_of(2)
                && keys[0] != MANDATORY
                && keys.array_windows().all(|[a, b]| a < b)
        }
        ALPN => is_valid_alpn_list(wire),
        NO_DEFAULT_ALPN | OHTTP => wire.is_empty(),
        PORT => wire.len() == 2,
        IPV4HINT => !wire.is_empty() && wire.len().is_multiple_of(4),
        ECH => !wire.is_empty(),
        IPV6HINT => !wire.is_empty() && wire.len().is_multiple_of(16),
        DOHPATH => std::str::from_utf8(wire).is_ok_and(|path| path.contains("{?dns}")),
        _ => true,
    }
}

/// Requires one or more non-empty, length-prefixed protocol IDs.
fn is_valid_alpn_list(mut wire: &[u8]) -> bool {
    let is_nonempty = !wire.is_empty();
    while let Some((&len, rest)) = wire.split_first() {
        if len == 0 || rest.len() < usize::from(len) {
            return false;
        }
        wire = &rest[usize::from(len)..];
    }
    is_nonempty
}

/// Splits a comma-separated list, in which `\,` and `\\` are a literal comma and backslash (RFC 9460 appendix
/// A.1).
fn split_value_list(unescaped: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut items = vec![Vec::new()];
    let mut bytes = unescaped.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b',' => items.push(Vec::new()),
            b'\\' => {
                let escaped = bytes.next().filter(|byte| matches!(byte, b',' | b'\\'))?;
                items.last_mut()?.push(*escaped);
            }
            _ => items.last_mut()?.push(byte),
        }
    }
    Some(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_within_an_item_are_escaped() {
        assert_eq!(split_value_list(br"f\\oo\,bar,h2"), Some(vec![br"f\oo,bar".to_vec(), b"h2".to_vec()]));
        assert_eq!(split_value_list(br"a\b"), None);
        assert_eq!(split_value_list(b"a,,b").map(|items| items.len()), Some(3));
    }

    #[test]
    fn keys_have_names_or_numbers() {
        assert_eq!(parse_param_key("alpn"), Some(1));
        assert_eq!(parse_param_key("key65279"), Some(65_279));
        for bad in ["ALPN", "key", "key65536", "key+1", "zoo"] {
            assert_eq!(parse_param_key(bad), None, "{bad}");
        }
    }

    #[test]
    fn wire_format_requires_increasing_keys() {
        assert!(is_valid_param_list(b""));
        assert!(is_valid_param_list(&[0, 1, 0, 3, 2, b'h', b'2', 0, 3, 0, 2, 1, 187]));
        assert!(!is_valid_param_list(&[0, 3, 0, 2, 1, 187, 0, 1, 0, 3, 2, b'h', b'2']));
        assert!(!is_valid_param_list(&[0, 3, 0, 2, 1]));
        assert!(!is_valid_param_list(&[0, 0, 0, 2, 0, 0]));
    }
}
