//! Secondaries: `[transfer]`, and the TSIG keys that they sign with.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::TsigAlgorithm;
use crate::files::document::{Table, Value, Written};
use crate::files::issue::{At, Issue};
use crate::files::read::secrets;
use crate::files::text::networks::prefix;
use crate::files::text::words::shown;
use crate::places::geo::location::Prefix;

/// The port of secondaries where none is written.
const PORT: u16 = 53;

/// A TSIG key as it is written.
#[derive(Clone, Debug)]
pub struct WrittenKey {
    /// The key's name, the same on both sides.
    pub name: Written<Name>,
    /// The algorithm of its MACs, or the default.
    pub algorithm: TsigAlgorithm,
    /// Where the algorithm is written; `None`: the file of the secret may name it.
    pub algorithm_at: Option<At>,
    /// The key's secret.
    pub secret: WrittenSecret,
}

/// A secret as it is written.
#[derive(Clone)]
pub enum WrittenSecret {
    /// In the same file.
    Here(Vec<u8>),
    /// In a file of its own.
    File(Written<PathBuf>),
    /// No secret could be read: an issue tells why.
    Unread,
}

impl std::fmt::Debug for WrittenSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            WrittenSecret::Here(_) => f.write_str("a secret"),
            WrittenSecret::File(path) => write!(f, "a secret in {}", path.value.display()),
            WrittenSecret::Unread => f.write_str("no secret"),
        }
    }
}

/// `[transfer]` as it is written.
#[derive(Clone, Debug, Default)]
pub struct WrittenTransfer {
    /// Where `notify` is written.
    pub notify_at: Option<At>,
    /// Who may transfer zones.
    pub allow: Vec<WrittenGrant>,
    /// Who gets NOTIFY.
    pub notify: Vec<WrittenNotified>,
    /// Whether transfers over TLS require TLS 1.3 and the ALPN `dot` (RFC 9103).
    pub strict_tls: bool,
}

/// Who may transfer a zone: clients that match all fields.
#[derive(Clone, Debug)]
pub struct WrittenGrant {
    /// The clients' network; `None`: any.
    pub from: Option<Prefix>,
    /// The key that the clients sign with; `None`: they need none.
    pub key: Option<Written<Name>>,
}

/// A receiver of NOTIFY.
#[derive(Clone, Debug)]
pub struct WrittenNotified {
    /// Where the receiver listens.
    pub address: SocketAddr,
    /// The key that NOTIFY is signed with.
    pub key: Option<Written<Name>>,
}

/// Reads `[key."…"]`.
pub fn key(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenKey> {
    let name = name(value.key, &value.key_at, issues);
    let mut table = value.named("key", issues)?;
    let algorithm_at = table.peek("algorithm").map(|value| value.at);
    let algorithm = table.word("algorithm", &TsigAlgorithm::ALL, issues);
    let here = table.take("secret");
    let file = table.take("secret_file");
    let secret = match (&here, &file) {
        (Some(here), None) => here.text(issues).and_then(|text| match secrets::key(text) {
            Ok(octets) => Some(WrittenSecret::Here(octets)),
            Err(wrong) => {
                issues.push(Issue::error(here.at.clone(), format!("the secret {wrong}")));
                None
            }
        }),
        (None, Some(file)) => file.path(issues).map(WrittenSecret::File),
        (Some(here), Some(file)) => {
            let issue =
                Issue::error(file.key_at.clone(), "a key has a `secret` or a `secret_file`, not both");
            issues.push(issue.also(here.key_at.clone(), "the other one"));
            None
        }
        (None, None) => {
            table.missing("secret_file", issues);
            None
        }
    };
    table.finish(issues);
    let secret = secret.unwrap_or(WrittenSecret::Unread);
    Some(WrittenKey { name: name?, algorithm, algorithm_at, secret })
}

/// Reads `[transfer]`.
pub fn transfer(mut table: Table<'_>, issues: &mut Vec<Issue>) -> WrittenTransfer {
    let allow = table.take("allow").map(|value| value.list(issues)).unwrap_or_default();
    let allow = allow.iter().filter_map(|value| grant(value, issues)).collect();
    let notify = table.take("notify");
    let notify_at = notify.as_ref().map(|value| value.key_at.clone());
    let notify = notify.map(|value| value.list(issues)).unwrap_or_default();
    let notify = notify.iter().filter_map(|value| notified(value, issues)).collect();
    let strict_tls = table.flag("strict_tls", issues);
    table.finish(issues);
    WrittenTransfer { notify_at, allow, notify, strict_tls }
}

fn grant(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenGrant> {
    if !value.is_table() {
        return prefix(value, issues).map(|from| WrittenGrant { from: Some(from), key: None });
    }
    let mut table = value.table("`allow`", issues)?;
    let from_value = table.take("from");
    let from = from_value.as_ref().and_then(|value| prefix(value, issues));
    let key_value = table.take("key");
    let key = key_value.as_ref().and_then(|value| key_name(value, issues));
    // With an unknown key alone the table is not empty: `finish` reports that key.
    if table.is_empty() {
        table.missing("key", issues);
    }
    table.finish(issues);
    let read = from.is_some() == from_value.is_some() && key.is_some() == key_value.is_some();
    (read && (from.is_some() || key.is_some())).then_some(WrittenGrant { from, key })
}

fn notified(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenNotified> {
    if !value.is_table() {
        return address(value, issues).map(|address| WrittenNotified { address, key: None });
    }
    let mut table = value.table("`notify`", issues)?;
    let to = table.need("address", issues).and_then(|value| address(&value, issues));
    let key = table.take("key").and_then(|value| key_name(&value, issues));
    table.finish(issues);
    Some(WrittenNotified { address: to?, key })
}

/// Where a nameserver listens: an address, with or without a port.
pub(in crate::files) fn address(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<SocketAddr> {
    let text = value.text(issues)?;
    let address = text.parse::<SocketAddr>().ok().filter(|address| address.port() != 0);
    let address = address.or_else(|| Some(SocketAddr::new(text.parse::<IpAddr>().ok()?, PORT)));
    let is_one = |ip: IpAddr| !ip.is_unspecified() && !ip.is_multicast();
    let address = address.filter(|address| is_one(address.ip()));
    if address.is_none() {
        let issue = value.unfit("the address of one nameserver, or an address and a port");
        issues.push(
            issue.remedy("e.g. `\"192.0.2.7\"` or `\"[2001:db8::7]:5353\"`; host names are not looked up"),
        );
    }
    address
}

pub(in crate::files) fn key_name(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Written<Name>> {
    let text = value.filled(issues)?;
    name(text, &value.at, issues)
}

/// A key's name: a domain name, which needs no dot at its end.
fn name(text: &str, at: &At, issues: &mut Vec<Issue>) -> Option<Written<Name>> {
    match Name::parse(text, Some(&Name::root())) {
        Ok(name) if name != Name::root() => Some(Written { value: name, at: at.clone() }),
        Ok(_) => {
            issues.push(Issue::error(at.clone(), "the root is no name of a key"));
            None
        }
        Err(fault) => {
            issues.push(Issue::error(at.clone(), format!("`{}` is not a name: {fault}", shown(text))));
            None
        }
    }
}
