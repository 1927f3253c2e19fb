//! Alerts about a server that does not run as configured: listeners that are closed or wait for their
//! address, and settings that wait for a restart.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::{AlertCondition, AlertKind, AlertLabel, sanitize_line};

/// `errors` has one sentence per failed address, and `since` is Unix time.
pub fn closed_listener_condition(errors: &[Arc<str>], since: Duration) -> Option<AlertCondition> {
    let summary = || sanitize_line(&format!("one or more listeners failed to start: {}", errors.join("; ")));
    (!errors.is_empty()).then(|| AlertCondition::server_wide(AlertKind::ListenerClosed, summary(), since))
}

/// `missing` holds each listen address that the machine lacks, with the Unix time since which it has been
/// missing. `find_own_address` returns the machine's address on the route to a missing one.
///
/// If resolvers can reach none of `dns_addresses`, or none of those for IPv4, which many resolvers require, the
/// condition has the first as its [`AlertLabel::Address`], which makes the server's status critical. The alert does not
/// page, because a standby machine can look the same.
pub fn missing_address_condition(
    missing: &[(SocketAddr, Duration)],
    dns_addresses: &[SocketAddr],
    find_own_address: impl Fn(SocketAddr) -> Option<IpAddr>,
) -> Option<AlertCondition> {
    let since = missing.iter().map(|(_, since)| *since).min()?;
    let addresses: Vec<String> = missing.iter().map(|(address, _)| format!("`{address}`")).collect();
    let subject = if missing.len() == 1 { "a listen address is" } else { "listen addresses are" };
    let mut summary = format!("{subject} not assigned to this machine: {}", addresses.join(", "));
    let external = || dns_addresses.iter().filter(|address| !address.ip().is_loopback());
    let has_ipv4 = external().any(SocketAddr::is_ipv4);
    let required = || external().filter(|address| address.is_ipv4() == has_ipv4);
    let mut labels = Vec::new();
    if required().all(|address| missing.iter().any(|(other, _)| other == address))
        && let Some(first) = required().next()
    {
        let family = if required().count() < external().count() { " over IPv4" } else { "" };
        let hint = format_nat_hint(find_own_address(*first));
        summary = format!(
            "resolvers cannot reach this nameserver{family}, because {summary}; {hint}; \
             on a standby, set `ip_nonlocal_bind`"
        );
        labels.push((AlertLabel::Address, Arc::<str>::from(first.ip().to_string())));
    }
    let mut condition =
        AlertCondition::server_wide(AlertKind::AddressMissing, sanitize_line(&summary), since);
    condition.identity.labels = labels;
    Some(condition)
}

pub fn format_nat_hint(own_address: Option<IpAddr>) -> String {
    let address = own_address.map(|address| format!(" {address}")).unwrap_or_default();
    format!("behind NAT, set `listen` to the machine's private address{address}")
}

/// `since` is the Unix time of the first reload that changed such `settings`.
pub fn pending_restart_condition(settings: &[&str], since: Duration) -> Option<AlertCondition> {
    let summary = || format!("restart required to apply changes to {}", settings.join(", "));
    (!settings.is_empty()).then(|| AlertCondition::server_wide(AlertKind::RestartRequired, summary(), since))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_unreachable_only_without_an_external_dns_address_in_its_main_family() {
        let [public, public_v6, private, loopback, any_v6] =
            ["192.0.2.53:53", "[2001:db8::53]:53", "10.0.0.5:53", "127.0.0.1:53", "[::]:53"]
                .map(|address| address.parse::<SocketAddr>().unwrap());
        for (dns_addresses, is_unreachable) in [
            (vec![public], true),
            (vec![loopback, public], true),
            (vec![public, private], false),
            (vec![public, any_v6], true),
            (vec![public_v6], true),
            (vec![public_v6, private], false),
            (vec![loopback], false),
        ] {
            let missing = [(public, Duration::ZERO), (public_v6, Duration::ZERO)];
            let condition =
                missing_address_condition(&missing, &dns_addresses, |_| Some(private.ip())).unwrap();
            assert_eq!(condition.identity.label(AlertLabel::Address).is_some(), is_unreachable);
            assert_eq!(condition.summary.contains("10.0.0.5"), is_unreachable);
        }
    }
}
