//! Parses `[admin]` in steerdns.toml: the HTTP listener for operators and tools.

use std::net::SocketAddr;

use super::https::{TlsIdentityFiles, take_tls_identity};
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::server::access::{RawAdminAccess, parse_admin_access};
use crate::text::values::parse_listen_address;
use crate::text::wording::invalid_key_reason;
use steerdns_core::authority::plan::access::ReadPolicy;
use steerdns_core::steering::client::unroutable_prefix_len;

/// The settings of the admin listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminConfig {
    pub listen: SocketAddr,
    /// Lowercase host names that requests may use, in addition to IP addresses, `localhost` and the NSID.
    /// Other names are rejected to prevent DNS rebinding.
    pub allowed_hosts: Vec<String>,
    /// `None` for plain HTTP.
    pub identity: Option<TlsIdentityFiles>,
}

/// Stores the token settings in `access`. `listen` must differ from the addresses in `dns_listen`. Returns
/// `None` if it is missing or invalid.
pub(super) fn parse_admin(
    mut table: TableReader<'_>,
    dns_listen: &[SpannedValue<SocketAddr>],
    access: &mut RawAdminAccess,
) -> Option<SpannedValue<AdminConfig>> {
    let diagnostics = table.diagnostics();
    let value = table.take_required("listen");
    let allowed_hosts = table.take_list("names", parse_host_name);
    let identity = take_tls_identity(&mut table);
    let span = table.span().clone();
    *access = parse_admin_access(&mut table);
    table.finish();
    let value = value?;
    let address = parse_listen_address(&value)?;

    let is_exposed = address.ip().is_unspecified() || unroutable_prefix_len(address.ip()).is_none();
    let is_protected = identity.is_some() && access.read_policy == ReadPolicy::Token;
    if let Some(conflict) = dns_listen.iter().find(|socket| socket.value == address && address.port() != 0) {
        let message = format!("admin address `{address}` is already used for DNS queries");
        diagnostics.push(
            Diagnostic::error(value.span, message)
                .with_related(conflict.span.clone(), "DNS listen address defined here"),
        );
    } else if is_exposed && !is_protected {
        let message = match access.read_policy {
            ReadPolicy::Token => {
                format!("API tokens sent to `{address}` are not encrypted and can be intercepted")
            }
            ReadPolicy::PrivateClients => {
                format!("`/metrics` is available without authentication to anyone who can reach `{address}`")
            }
            ReadPolicy::Anyone => {
                format!(
                    "`/metrics` and `/status` are available without authentication to anyone who can \
                     reach `{address}`"
                )
            }
        };
        let hint =
            "listen on a private address, use a firewall, or set `certificate`, `key` and `read = \"token\"`";
        diagnostics.push(Diagnostic::warning(value.span, message).with_hint(hint));
    }
    Some(SpannedValue { value: AdminConfig { listen: address, allowed_hosts, identity }, span })
}

/// Parses a host name without a port, and lowercases it.
fn parse_host_name(value: &ConfigValue<'_>) -> Option<String> {
    let text = value.parse_non_empty_string()?;
    let name = text.trim_suffix('.');
    if name.split('.').any(|label| invalid_key_reason(label).is_some()) {
        value.report(
            value
                .invalid_value_error("a hostname")
                .with_hint("use a name without a port, such as `ns1.example.com`"),
        );
        return None;
    }
    Some(name.to_ascii_lowercase())
}
