//! The keys of dns checks.

use crate::dns::wire::name::Name;
use crate::dns::wire::query::rcode;
use crate::files::document::{Table, Value};
use crate::files::issue::Issue;
use crate::files::zone::rdata;
use crate::health::check::{DnsCheck, DnsCheckTransport, RCODES};

pub(super) fn dns(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> DnsCheck {
    let name = table.need("name", issues);
    let name = name.and_then(|value| name_of(&value, issues)).unwrap_or_else(Name::root);
    let rtype = table.take("type").and_then(|value| type_of(&value, issues));
    let rtype = rtype.unwrap_or_else(|| table.usual("type", rdata::rtype));
    let over = if table.flag("tcp", issues) { DnsCheckTransport::Tcp } else { DnsCheckTransport::Udp };
    let rcode = table.word("rcode", &RCODES, issues);
    let has_answers = table.peek("answers").is_some();
    let answers = table.whole("answers", issues);
    // The default holds for NOERROR: responses with other RCODEs have no answers.
    let answers = if has_answers || rcode == rcode::NOERROR { answers } else { 0 };
    let authoritative = table.flag("aa", issues);
    DnsCheck { name, rtype, transport: over, rcode, min_answers: answers, authoritative }
}

/// A domain name, which is absolute even without a dot at its end.
fn name_of(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Name> {
    let text = value.text(issues)?;
    let name = Name::parse(text, Some(&Name::root()));
    name.map_err(|error| issues.push(value.unfit("a domain name").remedy(error.to_string()))).ok()
}

fn type_of(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<u16> {
    let text = value.text(issues)?;
    let found = rdata::rtype(text).filter(|found| !rdata::is_meta(*found));
    if found.is_none() {
        issues.push(value.unfit("a type of records").remedy("e.g. `\"A\"`, `\"SOA\"` or `\"TYPE65280\"`"));
    }
    found
}
