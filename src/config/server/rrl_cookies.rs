//! Parses `[rrl]` and `[cookies]`: rate limits for unverified client addresses, and the cookies that verify
//! them.

use std::path::PathBuf;

use crate::diagnostic::Diagnostic;
use crate::document::{SpannedValue, TableReader};
use crate::text::networks::take_prefix_list;
use steerdns_core::topology::geo::location::Prefix;

/// The `[rrl]` settings: response rate limiting.
#[derive(Clone, Debug, PartialEq)]
pub struct RrlSection {
    /// Responses of one kind allowed per network per second; 0 disables the limit.
    pub rate: u32,
    /// Above `rate`, every nth response is sent empty with TC set; 0: none, 1: all.
    pub slip: u32,
    /// The prefix length that groups IPv4 clients into one network.
    pub ipv4_prefix_len: u8,
    /// The prefix length that groups IPv6 clients into one network.
    pub ipv6_prefix_len: u8,
    /// Networks that are exempt from the limit.
    pub allow: Vec<Prefix>,
    /// Responses per second that each UDP thread may send to load balancers; 0 disables this limit.
    pub proxy_rate: u32,
}

/// The `[cookies]` settings: DNS cookies.
#[derive(Clone, Debug)]
pub struct CookiesSection {
    /// Whether the server sends and checks cookies.
    pub enabled: bool,
    /// The file with the secrets. If `None`, the server generates a secret and stores it in the state
    /// directory.
    pub secret_file: Option<SpannedValue<PathBuf>>,
}

pub(crate) fn parse_rrl(mut table: TableReader<'_>) -> RrlSection {
    let rrl = RrlSection {
        rate: table.take_integer("rate"),
        slip: table.take_integer("slip"),
        ipv4_prefix_len: table.take_integer("ipv4"),
        ipv6_prefix_len: table.take_integer("ipv6"),
        allow: take_prefix_list(&mut table, "allow"),
        proxy_rate: table.take_integer("proxy_rate"),
    };
    table.finish();
    rrl
}

/// Warns if `secret_file` is set while cookies are disabled.
pub(crate) fn parse_cookies(mut table: TableReader<'_>) -> CookiesSection {
    let diagnostics = table.diagnostics();
    let enabled = table.take_bool("enabled");
    let file = table.take("secret_file");
    let secret_file = file.as_ref().and_then(|value| value.parse_path());
    table.finish();
    if let Some(file) = file
        && !enabled
    {
        let diagnostic =
            Diagnostic::warning(file.key_span, "`secret_file` has no effect while cookies are disabled");
        diagnostics.push(diagnostic.with_hint("remove `secret_file`, or set `enabled = true`"));
    }
    CookiesSection { enabled, secret_file }
}
