//! Health checks of Route 53.

use std::net::IpAddr;
use std::time::Duration;

use super::Lists;
use crate::files::import::checks;
use crate::files::import::draft::{Probe, Site};
use crate::files::import::tree::Value;
use crate::files::import::web;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::CheckKind;

impl Lists<'_> {
    /// Gives a site the health check of its record, if that has one.
    pub(super) fn monitor(&self, record: &Value, site: &mut Site, remarks: &mut Vec<Issue>) {
        let Some(id) = record.text_of("HealthCheckId") else { return };
        let Some(check) = self.checks.iter().find(|check| check.text_of("Id") == Some(id)) else {
            let what = format!("health check `{}` is in no list", shown(id));
            remarks
                .push(record.remark(what, "give the file that `aws route53 list-health-checks` writes, too"));
            return;
        };
        let Some(config) = check.get("HealthCheckConfig") else { return };
        let is_inverted = config.flag_of("Inverted");
        // Route 53 takes a disabled check for healthy, or with `Inverted` for unhealthy.
        let held = match (config.flag_of("Disabled"), is_inverted) {
            (true, true) => Some(("down", "disabled and inverted")),
            (true, false) => Some(("up", "disabled")),
            (false, true) => {
                let what =
                    format!("health check `{}` is inverted: it is up where the probe fails", shown(id));
                let remedy = "here its nodes are held up: write a check of kind `exec` that says the opposite, and take out `override`";
                remarks.push(config.remark(what, remedy));
                Some(("up", "inverted"))
            }
            (false, false) => None,
        };
        if let Some((verdict, why)) = held {
            let held = Some((verdict, format!("its health check was {why} in Route 53")));
            site.nodes.iter_mut().for_each(|node| node.held.clone_from(&held));
            return;
        }
        let addresses = || site.nodes.iter().flat_map(|node| &node.addresses);
        let probed = config.text_of("IPAddress").and_then(|address| address.parse::<IpAddr>().ok());
        if let Some(probed) = probed.filter(|probed| addresses().all(|own| own != probed)) {
            let what = format!(
                "health check `{}` probes `{probed}`, which its record does not answer with",
                shown(id)
            );
            remarks.push(record.remark(what, "here the nodes themselves are probed"));
        }
        site.probes = self.probe(config, remarks).into_iter().collect();
    }

    fn probe(&self, config: &Value, remarks: &mut Vec<Issue>) -> Option<Probe> {
        let port: Option<u16> = config.number_of("Port");
        let kind = config.text_of("Type").unwrap_or_default();
        let (host, path) =
            (config.text_of("FullyQualifiedDomainName"), config.text_of("ResourcePath").unwrap_or("/"));
        let (kind, port) = match kind {
            "TCP" if port.is_some() => (CheckKind::Tcp, port?),
            "HTTP" | "HTTPS" | "HTTP_STR_MATCH" | "HTTPS_STR_MATCH" => {
                let is_encrypted = kind.starts_with("HTTPS");
                let body = config.text_of("SearchString").filter(|_| kind.ends_with("MATCH"));
                (
                    web::kind(is_encrypted, host, path, (200, 399), body),
                    port.unwrap_or(if is_encrypted { 443 } else { 80 }),
                )
            }
            _ => {
                let what = format!("a health check of type `{}`", shown(kind));
                remarks.push(config.remark(
                    what,
                    "steerdns probes nodes itself: write a check, or one of kind `exec` that asks there",
                ));
                return None;
            }
        };
        let interval = Duration::from_secs(config.number_of("RequestInterval").unwrap_or(30));
        let fall: u32 = config.number_of("FailureThreshold").unwrap_or(3);
        let name = host
            .map_or_else(|| format!("{}-{port}", kind.as_str()), |host| format!("{}-{host}", kind.as_str()));
        let timeout = Duration::from_secs(4);
        let check = checks::check(&name, kind, port, (interval, timeout, fall));
        Some(Probe { check, at: config.at.clone(), unseen: interval * fall.min(1000) + timeout })
    }
}
