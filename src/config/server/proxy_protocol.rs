//! Parses `[proxy_protocol]` in steerdns.toml: the load balancers in front of the plain DNS listeners.

use super::udp::UdpEngine;
use crate::diagnostic::Diagnostic;
use crate::document::TableReader;
use crate::text::networks::take_prefix_list;
use steerdns_core::topology::geo::location::Prefix;

/// Returns the allowed networks. Reports one that includes every address, and a UDP `engine` that cannot read
/// the header.
pub(super) fn parse_proxy_protocol(mut table: TableReader<'_>, engine: UdpEngine) -> Vec<Prefix> {
    let diagnostics = table.diagnostics();
    let raw_allow = table.peek("allow");
    let allow = take_prefix_list(&mut table, "allow");
    table.finish();
    let Some(value) = raw_allow else { return allow };
    if allow.is_empty() {
        return allow;
    }
    if let Some(network) = allow.iter().find(|network| network.prefix_len() == 0) {
        let message = format!(
            "`{network}` lets any TCP client claim any address, including one that may transfer zones"
        );
        diagnostics.push(
            Diagnostic::warning(value.span.clone(), message)
                .with_hint("list only the addresses of your load balancers"),
        );
    }
    if engine == UdpEngine::Hickory {
        diagnostics.push(
            Diagnostic::error(value.span, "the `hickory` UDP engine does not support the PROXY protocol")
                .with_hint("remove `engine` from `[udp]`, or select another engine"),
        );
    }
    allow
}
