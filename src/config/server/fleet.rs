//! Parses `[fleet]` in steerdns.toml (the other nameservers of the same zones) and `[vantage]` in
//! clusters.toml (their locations).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use crate::clusters::location::parse_location;
use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::text::values::parse_listen_address;
use crate::text::wording::{format_value, invalid_key_reason};
use steerdns_core::topology::geo::location::GeoPoint;

/// The value of `name` that stands for the first label of the machine's hostname.
const HOSTNAME_PLACEHOLDER: &str = "{hostname}";

/// This server's identity in the fleet, and how it reaches its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FleetConfig {
    /// The name of this server: one label. `None` means the first label of the hostname.
    pub name: Option<Arc<str>>,
    /// The file with the CA key that all servers share. If set, this server issues its own certificate, and
    /// `peers` lists the whole fleet.
    pub ca_key_file: Option<PathBuf>,
    /// The region of this server. All servers without a region form one region.
    pub region: Option<Arc<str>>,
    /// The address that peers connect to; `None` if this server only makes outbound connections.
    pub listen: Option<SocketAddr>,
    /// Servers to connect to: `host:port`.
    pub peers: Vec<Arc<str>>,
}

/// A parsed vantage point: a region of the fleet's nameservers.
#[derive(Clone, Debug)]
pub struct RawVantage {
    /// The region's name, which `region` in steerdns.toml refers to.
    pub key: SpannedValue<Arc<str>>,
    pub location: GeoPoint,
    /// The span of `place`.
    pub location_span: SourceSpan,
}

pub(crate) fn parse_vantage(value: &ConfigValue<'_>) -> Option<RawVantage> {
    let key = value.parse_key_as_label("vantage");
    let mut table = value.parse_named_table("vantage")?;
    let location = table.take_required("place").and_then(|value| Some((parse_location(&value)?, value.span)));
    table.finish();
    location.map(|(location, location_span)| RawVantage { key, location, location_span })
}

/// Warns if `[fleet]` has neither `listen` nor `peers`.
pub(super) fn parse_fleet(mut table: TableReader<'_>) -> SpannedValue<FleetConfig> {
    let diagnostics = table.diagnostics();
    let span = table.span().clone();
    let ca_key = table.take("ca_key_file");
    let name = table.take_required("name");
    // A certificate from `fleet join` has a fixed name, so only a server with the CA key can follow its hostname.
    let name = name.filter(|value| ca_key.is_none() || value.as_str() != Some(HOSTNAME_PLACEHOLDER));
    let name = name.and_then(|value| value.parse_label()).map(|name| name.value);
    let ca_key_file = ca_key.as_ref().and_then(|value| value.parse_path()).map(|path| path.value);
    let region = table.take("region").and_then(|value| value.parse_label()).map(|region| region.value);
    let listen = table.take("listen").and_then(|value| parse_listen_address(&value));
    let peers = table.take_list("peers", parse_peer);
    table.finish();
    if let Some(value) = ca_key
        && (listen.is_none() || peers.is_empty())
    {
        let diagnostic = Diagnostic::error(value.key_span, "`ca_key_file` requires `listen` and `peers`");
        diagnostics.push(diagnostic.with_hint("set `listen`, and list every fleet member once in `peers`"));
    } else if listen.is_none() && peers.is_empty() {
        let diagnostic = Diagnostic::warning(
            span.clone(),
            "`[fleet]` has neither `listen` nor `peers`, so this nameserver runs standalone",
        );
        diagnostics.push(diagnostic.with_hint(
            "add a listen address such as `listen = \"[::]:7946\"`, \
             and set `peers` on the other nameservers",
        ));
    }
    SpannedValue { value: FleetConfig { name, ca_key_file, region, listen, peers }, span }
}

fn parse_peer(value: &ConfigValue<'_>) -> Option<Arc<str>> {
    let text = value.parse_non_empty_string()?;
    let is_name = |host: &str| {
        let host = host.trim_suffix('.');
        !host.is_empty() && host.split('.').all(|label| invalid_key_reason(label).is_none())
    };
    let is_valid = match (text.parse::<SocketAddr>(), text.rsplit_once(':')) {
        (Ok(socket), _) => socket.port() != 0,
        (_, Some((host, port))) => is_name(host) && port.parse::<u16>().is_ok_and(|port| port != 0),
        _ => false,
    };
    if !is_valid {
        let message = format!("invalid peer address `{}`: expected `host:port`", format_value(text));
        value.report(
            Diagnostic::error(value.span.clone(), message)
                .with_hint("for example, `\"ns2.example.com:7946\"` or `\"[2001:db8::2]:7946\"`"),
        );
        return None;
    }
    Some(text.into())
}
