//! `[rrl]` and `[cookies]`: limits for clients whose address is not proven, and how they prove it.

use std::path::PathBuf;

use crate::files::document::{Table, Written};
use crate::files::issue::Issue;
use crate::files::text::networks::prefixes;
use crate::places::geo::location::Prefix;

/// Response rate limiting.
#[derive(Clone, Debug, PartialEq)]
pub struct Rrl {
    /// Answers of one kind that a network gets in a second; 0: no limit.
    pub rate: u32,
    /// Beyond `rate`, one answer in so many is sent empty, with TC; 0: none, 1: all.
    pub slip: u32,
    /// Leading bits of IPv4 addresses that are one network.
    pub ipv4: u8,
    /// Leading bits of IPv6 addresses that are one network.
    pub ipv6: u8,
    /// Networks without a limit.
    pub allow: Vec<Prefix>,
}

/// DNS cookies.
#[derive(Clone, Debug)]
pub struct Cookies {
    /// Whether the server sends and checks cookies.
    pub enabled: bool,
    /// The file of the secrets; `None`: the server makes a secret and keeps it in the state directory.
    pub secret_file: Option<Written<PathBuf>>,
}

/// Reads `[rrl]`.
pub fn rrl(mut table: Table<'_>, issues: &mut Vec<Issue>) -> Rrl {
    let rrl = Rrl {
        rate: table.whole("rate", issues),
        slip: table.whole("slip", issues),
        ipv4: table.whole("ipv4", issues),
        ipv6: table.whole("ipv6", issues),
        allow: prefixes(&mut table, "allow", issues),
    };
    table.finish(issues);
    rrl
}

/// Reads `[cookies]`.
pub fn cookies(mut table: Table<'_>, issues: &mut Vec<Issue>) -> Cookies {
    let enabled = table.flag("enabled", issues);
    let file = table.take("secret_file");
    let secret_file = file.as_ref().and_then(|value| value.path(issues));
    table.finish(issues);
    if let Some(file) = file.filter(|_| !enabled) {
        let issue = Issue::warning(file.key_at, "`secret_file` does nothing while cookies are off");
        issues.push(issue.remedy("leave one of them out"));
    }
    Cookies { enabled, secret_file }
}
