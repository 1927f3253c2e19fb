//! Parses the settings of `dns` checks.

use crate::document::{ConfigValue, TableReader};
use crate::zonefile::rdata;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::query::rcode;
use steerdns_core::health::check::{DnsCheck, DnsCheckTransport, RCODES};

/// `answers` defaults to 0 if `rcode` is not NOERROR.
pub(super) fn parse_dns_check(table: &mut TableReader<'_>) -> DnsCheck {
    let name = table.take_required("name");
    let name = name.and_then(|value| parse_domain_name(&value)).unwrap_or_else(Name::root);
    let rtype = table.take("type").and_then(|value| parse_record_type(&value));
    let rtype = rtype.unwrap_or_else(|| table.default_value("type", rdata::parse_rtype));
    let transport = if table.take_bool("tcp") { DnsCheckTransport::Tcp } else { DnsCheckTransport::Udp };
    let rcode = table.take_enum("rcode", &RCODES);
    let has_answers = table.peek("answers").is_some();
    let answers = table.take_integer("answers");
    // The default applies only to NOERROR; responses with other RCODEs have no answers.
    let answers = if has_answers || rcode == rcode::NOERROR { answers } else { 0 };
    let authoritative = table.take_bool("aa");
    DnsCheck { name, rtype, transport, rcode, min_answers: answers, authoritative }
}

/// Parses a domain name, which is absolute even without a trailing dot.
fn parse_domain_name(value: &ConfigValue<'_>) -> Option<Name> {
    let text = value.parse_string()?;
    let name = Name::parse(text, Some(&Name::root()));
    name.map_err(|error| {
        value.report(value.invalid_value_error("a domain name").with_hint(error.to_string()))
    })
    .ok()
}

/// Parses a record type, such as `A` or `TYPE65280`. Rejects meta types.
fn parse_record_type(value: &ConfigValue<'_>) -> Option<u16> {
    let text = value.parse_string()?;
    let rtype = rdata::parse_rtype(text).filter(|rtype| !rdata::is_meta_type(*rtype));
    if rtype.is_none() {
        value.report(
            value
                .invalid_value_error("a DNS record type")
                .with_hint("for example, `\"A\"`, `\"SOA\"` or `\"TYPE65280\"`"),
        );
    }
    rtype
}
