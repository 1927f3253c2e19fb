//! Parses `[transfer]` and the TSIG keys that secondaries sign with.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceSpan};
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::read::secrets;
use crate::text::networks::parse_prefix;
use crate::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::tsig::TsigAlgorithm;
use steerdns_core::topology::geo::location::Prefix;

/// The default port of a secondary.
const DEFAULT_PORT: u16 = 53;

#[derive(Clone, Debug)]
pub struct RawTsigKey {
    /// The key's name, the same on both sides.
    pub name: SpannedValue<Name>,
    /// The MAC algorithm, or the default.
    pub algorithm: TsigAlgorithm,
    /// The span of `algorithm`. If `None`, the secret file may specify the algorithm.
    pub algorithm_span: Option<SourceSpan>,
    pub secret: RawTsigSecret,
}

/// The source of a TSIG secret.
#[derive(Clone, derive_more::Debug)]
pub enum RawTsigSecret {
    /// The secret is in the configuration file.
    #[debug("<redacted>")]
    Inline(Vec<u8>),
    /// The secret is in a separate file.
    #[debug("a secret in {}", _0.value.display())]
    File(SpannedValue<PathBuf>),
    /// The secret is missing or invalid. An error has been reported.
    #[debug("no secret")]
    Invalid,
}

#[derive(Clone, Debug, Default)]
pub struct RawTransferConfig {
    pub notify_span: Option<SourceSpan>,
    /// The clients that may transfer zones.
    pub allow: Vec<RawTransferGrant>,
    /// The secondaries that receive NOTIFY.
    pub notify: Vec<RawNotifyTarget>,
    /// Whether transfers over TLS require TLS 1.3 and the ALPN `dot` (RFC 9103).
    pub strict_tls: bool,
}

/// An ACL entry for zone transfers. A client must match all fields.
#[derive(Clone, Debug)]
pub struct RawTransferGrant {
    /// The clients' network; `None`: any.
    pub from: Option<Prefix>,
    /// The key that the clients sign with; `None`: they need none.
    pub key: Option<SpannedValue<Name>>,
}

/// A secondary that receives NOTIFY.
#[derive(Clone, Debug)]
pub struct RawNotifyTarget {
    pub address: SocketAddr,
    /// The key that NOTIFY is signed with.
    pub key: Option<SpannedValue<Name>>,
}

pub(crate) fn parse_tsig_key(value: &ConfigValue<'_>) -> Option<RawTsigKey> {
    let name = parse_key_name_text(value.key, &value.key_span, value.diagnostics());
    let mut table = value.parse_named_table("key")?;
    let algorithm_span = table.peek("algorithm").map(|value| value.span);
    let algorithm = table.take_enum("algorithm", &TsigAlgorithm::ALL);

    let inline = table.take("secret");
    let file = table.take("secret_file");
    let secret = match (&inline, &file) {
        (Some(inline), None) => {
            inline.parse_string().and_then(|text| match secrets::decode_tsig_secret(text) {
                Ok(bytes) => Some(RawTsigSecret::Inline(bytes)),
                Err(error) => {
                    value.report(Diagnostic::error(inline.span.clone(), format!("the TSIG secret {error}")));
                    None
                }
            })
        }
        (None, Some(file)) => file.parse_path().map(RawTsigSecret::File),
        (Some(inline), Some(file)) => {
            let diagnostic = Diagnostic::error(
                file.key_span.clone(),
                "a TSIG key cannot have both `secret` and `secret_file`",
            );
            value.report(diagnostic.with_related(inline.key_span.clone(), "`secret` is set here"));
            None
        }
        (None, None) => {
            table.report_missing("secret_file");
            None
        }
    };
    table.finish();

    let secret = secret.unwrap_or(RawTsigSecret::Invalid);
    Some(RawTsigKey { name: name?, algorithm, algorithm_span, secret })
}

/// TSIG key names are not resolved yet.
pub(crate) fn parse_transfer(mut table: TableReader<'_>) -> RawTransferConfig {
    let allow = table.take_list("allow", parse_transfer_grant);
    let notify = table.take("notify");
    let notify_span = notify.as_ref().map(|value| value.key_span.clone());
    let notify = notify.map(|value| value.parse_list()).unwrap_or_default();
    let notify = notify.iter().filter_map(parse_notify_target).collect();
    let strict_tls = table.take_bool("strict_tls");
    table.finish();
    RawTransferConfig { notify_span, allow, notify, strict_tls }
}

/// Parses a network, or a table with `from`, `key` or both.
fn parse_transfer_grant(value: &ConfigValue<'_>) -> Option<RawTransferGrant> {
    if !value.is_table() {
        return parse_prefix(value).map(|from| RawTransferGrant { from: Some(from), key: None });
    }
    let mut table = value.parse_table("`allow`")?;
    let from_value = table.take("from");
    let from = from_value.as_ref().and_then(parse_prefix);
    let key_value = table.take("key");
    let key = key_value.as_ref().and_then(parse_tsig_key_name);
    // A table with only an unknown key is not empty; `finish` reports that key.
    if table.is_empty() {
        table.report_missing("key");
    }
    table.finish();
    let is_valid = from.is_some() == from_value.is_some() && key.is_some() == key_value.is_some();
    (is_valid && (from.is_some() || key.is_some())).then_some(RawTransferGrant { from, key })
}

/// Parses an address, or a table with `address` and an optional `key`.
fn parse_notify_target(value: &ConfigValue<'_>) -> Option<RawNotifyTarget> {
    if !value.is_table() {
        return parse_nameserver_address(value).map(|address| RawNotifyTarget { address, key: None });
    }
    let mut table = value.parse_table("`notify`")?;
    let address = table.take_required("address").and_then(|value| parse_nameserver_address(&value));
    let key = table.take("key").and_then(|value| parse_tsig_key_name(&value));
    table.finish();
    Some(RawNotifyTarget { address: address?, key })
}

/// Parses a nameserver's IP address, with an optional port that defaults to 53.
pub(crate) fn parse_nameserver_address(value: &ConfigValue<'_>) -> Option<SocketAddr> {
    let text = value.parse_string()?;
    let address = text.parse::<SocketAddr>().ok().filter(|address| address.port() != 0);
    let address = address.or_else(|| Some(SocketAddr::new(text.parse::<IpAddr>().ok()?, DEFAULT_PORT)));
    let is_unicast = |ip: IpAddr| !ip.is_unspecified() && !ip.is_multicast();
    let address = address.filter(|address| is_unicast(address.ip()));
    if address.is_none() {
        let diagnostic = value.invalid_value_error("a nameserver's unicast IP address with an optional port");
        value.report(diagnostic.with_hint(
            "for example, `\"192.0.2.7\"` or `\"[2001:db8::7]:5353\"`; hostnames are not resolved",
        ));
    }
    address
}

pub(crate) fn parse_tsig_key_name(value: &ConfigValue<'_>) -> Option<SpannedValue<Name>> {
    let text = value.parse_non_empty_string()?;
    parse_key_name_text(text, &value.span, value.diagnostics())
}

/// Parses `text` as a TSIG key name: a domain name, with an optional trailing dot.
fn parse_key_name_text(
    text: &str,
    span: &SourceSpan,
    diagnostics: &DiagnosticSink,
) -> Option<SpannedValue<Name>> {
    match Name::parse(text, Some(&Name::root())) {
        Ok(name) if name != Name::root() => Some(SpannedValue { value: name, span: span.clone() }),
        Ok(_) => {
            diagnostics.push(Diagnostic::error(span.clone(), "the DNS root is not a valid TSIG key name"));
            None
        }
        Err(error) => {
            diagnostics.push(Diagnostic::error(
                span.clone(),
                format!("invalid TSIG key name `{}`: {error}", format_value(text)),
            ));
            None
        }
    }
}
