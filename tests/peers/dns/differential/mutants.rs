//! Deliberate bugs (mutants) that are applied one at a time. The comparison must detect each.

use steerdns_core::authority::plan::input::ZoneInput;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::{Record, rtype};

use super::zone_model::{ZoneModel, ancestors};
use crate::support::dns_client::TestQuery;
use crate::support::message::{ParsedMessage, ParsedRecord};

/// A deliberate bug in our server.
pub struct ServerMutant {
    /// What our server does wrong.
    pub name: &'static str,
    /// Changes the records of our server. The peers keep the original records.
    pub mutate_records: fn(&ZoneModel, &mut Vec<ZoneInput>),
    /// Changes our responses.
    pub mutate_response: fn(&ZoneModel, &TestQuery, &mut ParsedMessage),
}

fn leave_records_unchanged(_: &ZoneModel, _: &mut Vec<ZoneInput>) {}

fn leave_response_unchanged(_: &ZoneModel, _: &TestQuery, _: &mut ParsedMessage) {}

const fn record_mutant(
    name: &'static str,
    mutate_records: fn(&ZoneModel, &mut Vec<ZoneInput>),
) -> ServerMutant {
    ServerMutant { name, mutate_records, mutate_response: leave_response_unchanged }
}

const fn response_mutant(
    name: &'static str,
    mutate_response: fn(&ZoneModel, &TestQuery, &mut ParsedMessage),
) -> ServerMutant {
    ServerMutant { name, mutate_records: leave_records_unchanged, mutate_response }
}

/// All mutants.
pub const MUTANTS: &[ServerMutant] = &[
    record_mutant("a wildcard applies below a name that exists", |model, parts| {
        misplace_wildcard_records(
            model,
            parts,
            |model, name| model.has_records(name),
            |name| name.prepend_label(b"*"),
        );
    }),
    record_mutant("a wildcard applies to an empty non-terminal", |model, parts| {
        misplace_wildcard_records(
            model,
            parts,
            |model, name| model.is_empty_non_terminal(name),
            |name| Some(name.clone()),
        );
    }),
    record_mutant("a wildcard is a name as others", |_, parts| {
        for record in parts.iter_mut().flat_map(|part| &mut part.records) {
            if record.owner.is_wildcard() {
                record.owner =
                    record.owner.parent().and_then(|parent| parent.prepend_label(b"no-asterisk")).unwrap();
            }
        }
    }),
    record_mutant("a delegation is ignored", |_, parts| {
        drop_records(parts, |part, record| record.rtype == rtype::NS && record.owner != part.origin);
    }),
    record_mutant("glue is forgotten", |model, parts| {
        drop_records(parts, |_, record| is_address(record) && model.find_delegation(&record.owner).is_some());
    }),
    record_mutant("DS is forgotten", |_, parts| drop_records(parts, |_, record| record.rtype == rtype::DS)),
    record_mutant("a DNAME is ignored", |_, parts| {
        drop_records(parts, |_, record| record.rtype == rtype::DNAME)
    }),
    record_mutant("a CNAME is ignored", |_, parts| {
        drop_records(parts, |_, record| record.rtype == rtype::CNAME)
    }),
    record_mutant("the zone above answers for the zone below", |model, parts| {
        parts.retain(|part| part.origin.parent().is_none_or(|parent| model.find_zone(&parent).is_none()));
    }),
    record_mutant("the zone below hides the names above its apex", |model, parts| {
        let is_occluded =
            |record: &Record, origin: &Name| model.find_zone(&record.owner).as_ref() != Some(origin);
        drop_records(parts, |part, record| is_occluded(record, &part.origin));
    }),
    record_mutant("TTLs are a second short", |_, parts| {
        parts
            .iter_mut()
            .flat_map(|part| &mut part.records)
            .for_each(|record| record.ttl_secs = record.ttl_secs.saturating_sub(1));
    }),
    response_mutant("an empty non-terminal is NXDOMAIN", |model, question, response| {
        if is_nodata(response)
            && response.answer.is_empty()
            && model.is_empty_non_terminal(&query_name(question))
        {
            response.rcode = 3;
        }
    }),
    response_mutant("a missing type is NXDOMAIN", |model, question, response| {
        if is_nodata(response) && response.answer.is_empty() && model.has_records(&query_name(question)) {
            response.rcode = 3;
        }
    }),
    response_mutant("a missing name is NODATA", |_, _, response| {
        if response.rcode == 3 {
            response.rcode = 0;
        }
    }),
    response_mutant("NXDOMAIN at the end of an alias is told as NOERROR", |_, _, response| {
        if response.rcode == 3 && !response.answer.is_empty() {
            response.rcode = 0;
        }
    }),
    response_mutant("a wildcard's data keep the asterisk", |model, question, response| {
        let name = query_name(question);
        let Some(wildcard) = model.find_wildcard(&name) else { return };
        let renamed = response.answer.iter().map(|rr| {
            let owner =
                if rr.owner == name.as_wire() { wildcard.as_wire().to_vec() } else { rr.owner.clone() };
            ParsedRecord { owner, ..rr.clone() }
        });
        response.answer = renamed.collect();
    }),
    response_mutant("an alias is not followed", |_, question, response| {
        let name = query_name(question);
        let alias = |rr: &ParsedRecord| rr.rtype == rtype::CNAME && rr.owner == name.as_wire();
        if question.qtype != rtype::CNAME && response.answer.iter().any(alias) {
            response.answer.retain(alias);
            response.authority.clear();
            response.additional.clear();
            response.rcode = 0;
        }
    }),
    response_mutant("the SOA of a negative answer has its own TTL", |model, _, response| {
        let adjusted = response.authority.iter().map(|rr| {
            let ttl_secs = model
                .ttl_secs(&Name::from_wire(&rr.owner).unwrap(), rr.rtype)
                .filter(|_| rr.rtype == rtype::SOA);
            ParsedRecord { ttl_secs: ttl_secs.unwrap_or(rr.ttl_secs), ..rr.clone() }
        });
        response.authority = adjusted.collect();
    }),
    response_mutant("negative answers lack the SOA", |_, _, response| {
        response.authority.retain(|rr| rr.rtype != rtype::SOA)
    }),
    response_mutant("a referral is authoritative", |_, _, response| {
        if !response.has_flag("aa") && response.authority.iter().any(|rr| rr.rtype == rtype::NS) {
            response.flags.insert("aa");
        }
    }),
    response_mutant("answers are not authoritative", |_, _, response| {
        response.flags.remove("aa");
    }),
    response_mutant("one record of an RRset is lost", |_, _, response| {
        if response.answer.len() > 1 {
            response.answer.pop_last();
        }
    }),
    response_mutant("one octet of data is wrong", |_, question, response| {
        if question.qtype == rtype::TXT {
            let corrupted = response.answer.iter().map(|rr| {
                let mut rdata = rr.rdata.clone();
                if let Some(last) = rdata.last_mut() {
                    *last ^= 1;
                }
                ParsedRecord { rdata, ..rr.clone() }
            });
            response.answer = corrupted.collect();
        }
    }),
    response_mutant("names compare by case", |model, question, response| {
        let has_uppercase = question.name.chars().any(|c| c.is_ascii_uppercase());
        if has_uppercase && response.rcode == 0 && model.has_records(&query_name(question)) {
            response.rcode = 3;
            response.answer.clear();
        }
    }),
    response_mutant("what does not fit is left out without TC", |_, _, response| {
        response.flags.remove("tc");
    }),
    response_mutant("everything is truncated", |_, _, response| {
        if response.flags.insert("tc") {
            response.answer.clear();
            response.authority.clear();
            response.additional.clear();
        }
    }),
    response_mutant("RD is not copied", |_, _, response| {
        response.flags.remove("rd");
    }),
    response_mutant("recursion is offered", |_, _, response| {
        response.flags.insert("ra");
    }),
    response_mutant("AD is copied", |_, question, response| {
        if question.authentic_data {
            response.flags.insert("ad");
        }
    }),
    response_mutant("EDNS is not answered", |_, _, response| response.opt = None),
    response_mutant("DO is cleared", |_, _, response| {
        if let Some(opt) = &mut response.opt {
            opt.dnssec_ok = false;
        }
    }),
    response_mutant("what is outside our zones does not exist", |model, question, response| {
        if model.find_zone(&query_name(question)).is_none() {
            response.rcode = 3;
        }
    }),
    response_mutant("a stranger stands in the additional section", |_, question, response| {
        if let Some(rr) = response.additional.first().cloned().filter(|_| question.qtype == rtype::MX) {
            response.additional.insert(ParsedRecord { rdata: vec![10, 9, 8, 7], rtype: rtype::A, ..rr });
        }
    }),
];

fn query_name(question: &TestQuery) -> Name {
    Name::parse(&question.name, None).unwrap()
}

fn is_nodata(response: &ParsedMessage) -> bool {
    response.rcode == 0 && response.authority.iter().any(|rr| rr.rtype == rtype::SOA)
}

fn is_address(record: &Record) -> bool {
    matches!(record.rtype, rtype::A | rtype::AAAA)
}

fn drop_records(parts: &mut [ZoneInput], should_drop: impl Fn(&ZoneInput, &Record) -> bool) {
    for part in parts {
        let retained: Vec<bool> = part.records.iter().map(|record| !should_drop(part, record)).collect();
        let mut retained = retained.into_iter();
        part.records.retain(|_| retained.next().unwrap());
    }
}

/// Copies wildcard records to wrong names. Each sibling of a wildcard that `select` accepts is mapped to the
/// new owner by `new_owner`.
fn misplace_wildcard_records(
    model: &ZoneModel,
    parts: &mut [ZoneInput],
    select: impl Fn(&ZoneModel, &Name) -> bool,
    new_owner: impl Fn(&Name) -> Option<Name>,
) {
    for part in parts {
        let mut copies = Vec::new();
        for record in part.records.iter().filter(|record| record.owner.is_wildcard()) {
            let parent = record.owner.parent().unwrap();
            let names = part.records.iter().flat_map(|other| ancestors(&other.owner));
            let siblings =
                names.filter(|name| name.parent().as_ref() == Some(&parent) && *name != record.owner);
            for owner in siblings.filter(|name| select(model, name)).filter_map(|name| new_owner(&name)) {
                let plain = !matches!(record.rtype, rtype::CNAME | rtype::DNAME | rtype::NS);
                if plain
                    && model.find_zone(&owner).as_ref() == Some(&part.origin)
                    && !model.has_records(&owner)
                {
                    copies.push(Record { owner, ..record.clone() });
                }
            }
        }
        part.records.extend(copies);
    }
}
