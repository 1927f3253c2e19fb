//! `steerdns check --delegation`: surveys the delegation of each zone, and renders the findings.

use std::net::IpAddr;

use crate::cli::block_on;
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_core::authority::plan::Plan;
use steerdns_core::base::text::{format_count, join_truncated};
use steerdns_core::dns::delegation::{
    AnswerValue, DelegationFinding, DelegationRecord, DelegationSurvey, NameserverResponses, SurveyedAnswer,
};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;
use steerdns_io::probe::delegation::survey_delegation;

const DNS_PORT: u16 = 53;
const MAX_LISTED_RECORDS: usize = 8;

/// Returns the diagnostics, and a line for each queried address.
pub(super) fn check_delegations(plan: &Plan) -> (Vec<Diagnostic>, String) {
    let mut diagnostics = Vec::new();
    let mut lines = String::new();
    for (zone, index) in plan.served_zones.iter().zip(0..).filter(|(zone, _)| zone.origin != Name::root()) {
        let origin = &zone.origin;
        let services = plan.expected_service_answers(index);
        let resolvers = &plan.settings.resolvers;
        match block_on(survey_delegation(origin, &zone.nameservers, &services, resolvers, DNS_PORT)) {
            Ok(Ok(survey)) => {
                let findings = survey.evaluate(origin, &zone.nameservers);
                diagnostics.extend(findings.iter().map(|finding| describe_finding(origin, finding, &survey)));
                diagnostics.extend(zone.dynamic.as_ref().map(|_| describe_unchecked_names(origin)));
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

fn describe_unchecked_names(origin: &Name) -> Diagnostic {
    let message = format!("the names in the dynamic zone `{origin}` were not checked");
    Diagnostic { severity: Severity::Note, ..Diagnostic::global_error(message) }
        .with_hint("query each nameserver for a name that `steerdns records` lists")
}

fn describe_finding(origin: &Name, finding: &DelegationFinding, survey: &DelegationSurvey) -> Diagnostic {
    let (message, hint) = match finding {
        DelegationFinding::Intercepted => (
            format!(
                "cannot check the delegation of `{origin}`, because a resolver intercepts queries to port 53"
            ),
            "repeat the check on another network",
        ),
        DelegationFinding::InternalParent => (
            format!(
                "the parent zone of `{origin}` may be an internal view, because its nameservers have only \
                 private addresses"
            ),
            "if the zone is public, repeat the check outside this network",
        ),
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
                survey.servers.get(address).map_or_default(format_responses)
            ),
            "check the nameserver's `listen` addresses and zones, and open UDP and TCP port 53",
        ),
        DelegationFinding::AliasedHost(host) => (
            format!("nameserver `{host}` of `{origin}` is an alias, which some resolvers do not follow"),
            "replace the CNAME record with A or AAAA records",
        ),
        DelegationFinding::PrivateAddress(address) => (
            format!(
                "nameserver {address} of `{origin}` has a private address, but the parent zone is public"
            ),
            "publish an address that resolvers on the Internet can reach",
        ),
        DelegationFinding::SharedAddress(address) => (
            format!("several nameservers of `{origin}` share the address {address}, so they fail together"),
            "run each nameserver on its own machine and network",
        ),
        DelegationFinding::SingleNameserver => {
            (format!("`{origin}` has only one nameserver"), "add a second nameserver on another network")
        }
        DelegationFinding::ForeignZone(address, index) => (
            format!(
                "nameserver {address} answers for `{origin}` without any configured node: {}",
                format_answer(&survey.answers[address][*index])
            ),
            "deploy this configuration at that address; if it belongs to the parent zone, delete the old \
             zone there",
        ),
        DelegationFinding::DifferentAnswer(address, index) => (
            format!(
                "nameserver {address} does not answer as configured: {}",
                format_answer(&survey.answers[address][*index])
            ),
            "check that the nameserver has loaded this version of the zone",
        ),
        DelegationFinding::UntrustedKeys { server, is_ds_in_use } => (
            format!(
                "no DS record of `{origin}` matches a key that signs the DNSKEY set on nameserver {server}"
            ),
            if *is_ds_in_use {
                "other nameservers depend on these DS records; give this nameserver the same keys, or remove \
                 all DS records and wait for their TTL"
            } else {
                "replace the parent zone's DS records with the output of `steerdns key ds`, or remove them \
                 if the zone is unsigned"
            },
        ),
        DelegationFinding::InvalidSignatureTime(server) => (
            format!(
                "the DNSKEY signatures of `{origin}` on nameserver {server} have expired or are not valid yet"
            ),
            "check the clocks of that nameserver and of this machine",
        ),
        DelegationFinding::DifferentKeys(first, second) => (
            format!("nameservers {first} and {second} have different DNSKEY records for `{origin}`"),
            "give all nameservers the same keys, because a resolver uses the keys from one for all",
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

fn format_answer((query, result): &SurveyedAnswer) -> String {
    let type_name = match query.rtype {
        rtype::NS => "NS",
        rtype::A => "A",
        _ => "AAAA",
    };
    let format_value = |value: &AnswerValue| match value {
        AnswerValue::Address(address) => address.to_string(),
        AnswerValue::Target(name) => format!("`{name}`"),
    };
    let outcome = match result {
        Ok(values) if values.is_empty() => "returned no records".to_owned(),
        Ok(values) => {
            format!("returned {}", join_truncated(values.iter().map(format_value), MAX_LISTED_RECORDS))
        }
        Err(failure) => format!("failed ({failure})"),
    };
    format!("the {type_name} query for `{}` {outcome}", query.name)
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
