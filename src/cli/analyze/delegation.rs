//! `steerdns check --delegation`: surveys the delegation of each zone, and renders the findings.

use std::net::IpAddr;

use crate::cli::block_on;
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_core::authority::plan::Plan;
use steerdns_core::base::text::format_count;
use steerdns_core::dns::delegation::{
    DelegationFinding, DelegationRecord, DelegationSurvey, NameserverResponses,
};
use steerdns_core::dns::wire::name::Name;
use steerdns_io::probe::delegation::survey_delegation;

const DNS_PORT: u16 = 53;

/// Returns the diagnostics, and a line for each queried address.
pub(super) fn check_delegations(plan: &Plan) -> (Vec<Diagnostic>, String) {
    let (mut diagnostics, mut lines) = (Vec::new(), String::new());
    for zone in plan.served_zones.iter().filter(|zone| zone.origin != Name::root()) {
        let origin = &zone.origin;
        match block_on(survey_delegation(origin, &zone.nameservers, &plan.settings.resolvers, DNS_PORT)) {
            Ok(Ok(survey)) => {
                let findings = survey.evaluate(origin, &zone.nameservers);
                diagnostics.extend(findings.iter().map(|finding| describe_finding(origin, finding, &survey)));
                lines += &format_survey(origin, &survey);
            }
            Ok(Err(reason)) | Err(reason) => diagnostics.push(
                Diagnostic::global_error(format!("cannot find the parent zone of `{origin}`: {reason}"))
                    .with_hint(
                        "check `[health] resolvers`, or the system's resolvers if that key is not set",
                    ),
            ),
        }
    }
    (diagnostics, lines)
}

fn describe_finding(origin: &Name, finding: &DelegationFinding, survey: &DelegationSurvey) -> Diagnostic {
    let (message, hint) = match finding {
        DelegationFinding::ParentUnavailable => (
            format!("cannot get the delegation of `{origin}` from any nameserver of its parent zone"),
            "check that this machine may send queries to port 53 of other networks",
        ),
        DelegationFinding::ParentServerFailed(address) => (
            format!("cannot get the delegation of `{origin}` from the parent zone's nameserver {address}"),
            "if this persists, notify the operator of the parent zone",
        ),
        DelegationFinding::MissingRecord(record) => (
            format!("the parent zone lacks `{}`", format_record(origin, record)),
            "add this record to the parent zone",
        ),
        DelegationFinding::ExtraRecord(record) => (
            format!("the parent zone has `{}`, but the zone file does not", format_record(origin, record)),
            "remove this record from the parent zone, or add it to the zone file",
        ),
        DelegationFinding::NoAddress(host) => (
            format!("cannot find an address for nameserver `{host}` of `{origin}`"),
            "add an A or AAAA record for the nameserver, or correct the NS record",
        ),
        DelegationFinding::LameServer(address) => (
            format!(
                "a query for `{origin}` to nameserver {address} failed ({})",
                survey.servers.get(address).map(format_responses).unwrap_or_default()
            ),
            "check the nameserver's `listen` addresses and zones, and open UDP and TCP port 53",
        ),
        DelegationFinding::UntrustedKeys(address) => (
            format!("no DS record of `{origin}` matches a key on nameserver {address}"),
            "replace the parent zone's DS records with the output of `steerdns key ds`, or remove them if \
             the zone is unsigned",
        ),
        DelegationFinding::Unchecked(address) => (
            format!(
                "nameserver {address} of `{origin}` was not checked, because this machine cannot reach {} \
                 addresses",
                if address.is_ipv4() { "IPv4" } else { "IPv6" }
            ),
            "repeat the check on another machine",
        ),
    };
    let severity = if finding.is_error() { Severity::Error } else { Severity::Note };
    Diagnostic { severity, ..Diagnostic::global_error(message) }.with_hint(hint)
}

fn format_record(origin: &Name, record: &DelegationRecord) -> String {
    match record {
        DelegationRecord::Ns(host) => format!("{origin} NS {host}"),
        DelegationRecord::Glue(host, IpAddr::V4(address)) => format!("{host} A {address}"),
        DelegationRecord::Glue(host, IpAddr::V6(address)) => format!("{host} AAAA {address}"),
    }
}

fn format_survey(origin: &Name, survey: &DelegationSurvey) -> String {
    let mut text = format!("delegation of {origin}\n");
    for (address, response) in &survey.parents {
        let result = match response {
            Ok(referral) if referral.serves_child => format!(
                "also serves the zone, which hides the parent's NS and glue records; {}",
                format_count(referral.ds.len(), "DS record")
            ),
            Ok(referral) => format!(
                "{}, {}",
                format_count(referral.nameservers.len(), "NS record"),
                format_count(referral.ds.len(), "DS record")
            ),
            Err(failure) => failure.to_string(),
        };
        text += &format!("  parent {address}: {result}\n");
    }
    for (host, addresses) in &survey.hosts {
        for address in addresses {
            let result = survey.servers.get(address).map(format_responses);
            text += &format!("  {host} {address}: {}\n", result.as_deref().unwrap_or("skipped"));
        }
    }
    text
}

fn format_responses(responses: &NameserverResponses) -> String {
    let [udp, tcp] = [&responses.udp, &responses.tcp].map(|result| match result {
        Ok(()) => "ok".to_owned(),
        Err(failure) => failure.to_string(),
    });
    match &responses.keys {
        Err(failure) if responses.udp.is_ok() => format!("UDP {udp}, TCP {tcp}, DNSKEY {failure}"),
        _ => format!("UDP {udp}, TCP {tcp}"),
    }
}
