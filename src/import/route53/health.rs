//! Converts Route 53 health checks.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::Route53Converter;
use super::unchecked::clear_unchecked_marks;
use crate::checks;
use crate::http_checks;
use crate::model::{ImportedProbe, ImportedSite};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::CheckKind;

impl Route53Converter<'_> {
    /// A disabled or inverted check becomes an override that forces the nodes up or down.
    pub(super) fn apply_health_check(
        &self,
        record: &SourceValue,
        site: &mut ImportedSite,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        let Some(id) = record.get_str("HealthCheckId") else { return };
        clear_unchecked_marks(site);

        let Some(check) = self.checks.iter().find(|check| check.peek_str("Id") == Some(id)) else {
            let message = format!("health check `{}` not found in the input files", format_value(id));
            diagnostics.push(
                record
                    .warning(message, "also pass the output of `aws route53 list-health-checks`")
                    .omitting(1),
            );
            return;
        };
        check.get("Id").into_iter().for_each(SourceValue::consume);
        let Some(config) = check.get("HealthCheckConfig") else {
            let message = format!("health check `{}` has no `HealthCheckConfig`", format_value(id));
            return diagnostics
                .push(check.reject(message, "pass the complete output of `aws route53 list-health-checks`"));
        };

        let is_inverted = config.is_enabled("Inverted");
        // Route 53 treats a disabled check as healthy, or as unhealthy if it is also `Inverted`.
        let override_state = match (config.is_enabled("Disabled"), is_inverted) {
            (true, true) => Some(("down", "disabled and inverted")),
            (true, false) => Some(("up", "disabled")),
            (false, true) => {
                let message = format!(
                    "health check `{}` is inverted (it passes when the probe fails), but inverted \
         checks are not supported",
                    format_value(id)
                );
                let hint = "the nodes are imported with an override that forces them up; add an `exec` health \
             check that inverts the result, then remove `override` from the nodes";
                diagnostics.push(config.warning(message, hint));
                Some(("up", "inverted"))
            }
            (false, false) => None,
        };
        if let Some((verdict, reason)) = override_state {
            let override_state = Some((verdict, format!("health check was {reason} in Route 53")));
            site.nodes.iter_mut().for_each(|node| node.override_state.clone_from(&override_state));
            return config.consume();
        }

        let Some(probe) = self.convert_health_check(config, diagnostics) else { return check.consume() };
        if let Some(endpoint) = self.describe_other_endpoint(config, site) {
            let message = format!("health check `{}` probes {endpoint}", format_value(id));
            let hint = "steerdns probes each of the record's addresses instead, so make sure that the nodes pass \
                 this health check, or set `probe` on the nodes to probe another address";
            diagnostics.push(record.warning(message, hint));
        }
        // An alias can have its own health check in addition to its target's.
        if site.probes.iter().all(|existing| existing.check != probe.check) {
            site.probes.push(probe);
        }
    }

    /// Describes what `config` probes, unless that is known to be the nodes of `site`. Route 53 probes
    /// `IPAddress` or, without it, whatever `FullyQualifiedDomainName` resolves to.
    fn describe_other_endpoint(&self, config: &SourceValue, site: &ImportedSite) -> Option<String> {
        let addresses: BTreeSet<IpAddr> =
            site.nodes.iter().flat_map(|node| &node.addresses).copied().collect();
        if let Some(text) = config.get_str("IPAddress") {
            let is_own = text.parse::<IpAddr>().is_ok_and(|probed| addresses.contains(&probed));
            let relation = match (is_own, addresses.len()) {
                (true, 1) => return None,
                (true, _) => "is only one of the record's addresses",
                (false, _) => "is not one of the record's addresses",
            };
            return Some(format!("`{}`, which {relation}", format_value(text)));
        }
        let text = config.get_str("FullyQualifiedDomainName")?;
        let is_own = Name::parse(text, Some(&Name::root())).is_ok_and(|host| match site.target() {
            // The alias of a load balancer has an extra label.
            Some(target) => *target == host || host.prepend_label(b"dualstack").as_ref() == Some(target),
            None => self.static_ipv4_addresses(&host).is_some_and(|probed| probed == addresses),
        });
        (!is_own).then(|| {
            format!("the host `{}`, which is not known to have the record's addresses", format_value(text))
        })
    }

    /// Returns `None` if `host` has no A record in this zone, or if it has a routing policy.
    fn static_ipv4_addresses(&self, host: &Name) -> Option<BTreeSet<IpAddr>> {
        let record =
            self.address_records.get(host)?.iter().find(|record| record.peek_str("Type") == Some("A"))?;
        let values = record.get("ResourceRecords")?;
        if super::has_routing_policy(record) {
            return None;
        }
        values.elements().iter().map(|value| value.peek_str("Value")?.parse().ok()).collect()
    }

    /// Returns `None`, with a warning, if the check's type is unsupported.
    fn convert_health_check(
        &self,
        config: &SourceValue,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<ImportedProbe> {
        let port: Option<u16> = config.get_number("Port");
        let kind = config.get_str("Type").unwrap_or_default();
        let host = config.get_str("FullyQualifiedDomainName");
        let path = config.get_str("ResourcePath").unwrap_or("/");
        let (kind, port) = match kind {
            "TCP" if port.is_some() => (CheckKind::Tcp, port?),
            "HTTP" | "HTTPS" | "HTTP_STR_MATCH" | "HTTPS_STR_MATCH" => {
                let use_tls = kind.starts_with("HTTPS");
                let body = config.get_str("SearchString").filter(|_| kind.ends_with("MATCH"));
                (
                    http_checks::build_http_check(use_tls, host, path, (200, 399), body),
                    port.unwrap_or(if use_tls { 443 } else { 80 }),
                )
            }
            _ => {
                let message = format!("unsupported health check type `{}`", format_value(kind));
                diagnostics.push(config.reject(
                    message,
                    "the health check is not imported; add one that probes the nodes directly, or an \
                     `exec` health check that queries AWS",
                ));
                return None;
            }
        };

        let interval = Duration::from_secs(config.get_number("RequestInterval").unwrap_or(30));
        let fall: u32 = config.get_number("FailureThreshold").unwrap_or(3);
        let name = host
            .map_or_else(|| format!("{}-{port}", kind.as_str()), |host| format!("{}-{host}", kind.as_str()));
        let timeout = Duration::from_secs(4);
        let check = checks::build_check(&name, kind, port, (interval, timeout, fall));
        Some(ImportedProbe {
            check,
            span: config.span.clone(),
            detection_time: interval * fall.min(1000) + timeout,
        })
    }
}
