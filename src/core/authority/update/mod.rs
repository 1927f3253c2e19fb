//! Processes UPDATEs (RFC 2136 §3). This file handles static zones, where an UPDATE can only change the TXT
//! records of ACME challenge names; [`dynamic`] handles dynamic zones.

pub mod acme_journal;
pub mod dynamic;
pub mod limits;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use crate::authority::answer::worker::UpdateResponse;
use crate::authority::export::resolve_rdatas;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::compression::compressible_name_layout;
use crate::dns::wire::edns::{EDE_NOT_AUTHORITATIVE, EDE_NOT_SUPPORTED, EDE_PROHIBITED, ExtendedError};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::rcode;
use crate::dns::wire::update::{UpdateMessage, UpdateRecord, class};
use crate::dns::zone::acme_challenge::{AcmeClientId, AddTokenError, TokenChange};
use crate::dns::zone::record::rtype;

static NOT_A_ZONE: ExtendedError =
    ExtendedError { code: EDE_NOT_AUTHORITATIVE, text: "not authoritative for this zone" };
static KEY_DENIED: ExtendedError = ExtendedError {
    code: EDE_PROHIBITED,
    text: "key is not authorized to update this name; see the zone's `[challenge]` settings",
};
static NOT_A_CHALLENGE: ExtendedError = ExtendedError {
    code: EDE_PROHIBITED,
    text: "only TXT records for ACME challenges can be updated; see the zone's `[challenge]` settings",
};
static UNSUPPORTED_PREREQUISITE: ExtendedError = ExtendedError {
    code: EDE_NOT_SUPPORTED,
    text: "UPDATE prerequisites cannot compare record data that contains domain names",
};
static TOO_MANY_TEXTS: ExtendedError =
    ExtendedError { code: EDE_PROHIBITED, text: "too many TXT records at this name" };
static TEXT_TOO_LONG: ExtendedError =
    ExtendedError { code: EDE_PROHIBITED, text: "TXT data is malformed or longer than 255 bytes" };

/// Changes to ACME challenge names.
pub type ChallengeChanges = Vec<(Name, TokenChange)>;

const fn rcode_response(rcode: u16) -> UpdateResponse {
    UpdateResponse { rcode, error: None }
}

const fn refused_response(error: &'static ExtendedError) -> UpdateResponse {
    UpdateResponse { rcode: rcode::REFUSED, error: Some(error) }
}

/// Validates an UPDATE and returns its changes to ACME challenges, of which either all apply or none. `key`
/// and `client_address` identify the client, so that deleting an RRset removes only its tokens.
pub fn evaluate_challenge_update(
    snapshot: &Snapshot,
    message: &[u8],
    key: &Name,
    client_address: IpAddr,
    now: Instant,
) -> Result<ChallengeChanges, UpdateResponse> {
    let update = UpdateMessage::parse(message).ok_or(rcode_response(rcode::FORMERR))?;
    let plan = &*snapshot.plan;
    let not_auth = UpdateResponse { rcode: rcode::NOTAUTH, error: Some(&NOT_A_ZONE) };
    let zone = *plan.apexes.get(&update.zone).ok_or(not_auth)?;

    // A key with no challenge name in the zone gets the same response for every name, so that it learns
    // nothing.
    let mut zone_challenges = plan.challenges().filter(|challenge| challenge.owner.is_within(&update.zone));
    if !zone_challenges.any(|challenge| challenge.keys.contains(key)) {
        return Err(refused_response(&KEY_DENIED));
    }

    let is_in_zone = |entry: &UpdateRecord| {
        plan.find_enclosing_zone(&QueryName::from_wire(entry.owner.as_wire()), 0) == Some(zone)
    };
    if !update.prerequisites.iter().chain(&update.changes).all(is_in_zone) {
        return Err(rcode_response(rcode::NOTZONE));
    }
    check_prerequisites(snapshot, &update.prerequisites, now)?;
    if !update.changes.iter().all(is_well_formed) {
        return Err(rcode_response(rcode::FORMERR));
    }

    let client: AcmeClientId = format!("{key} {client_address}").into();
    let mut changes = ChallengeChanges::new();
    for UpdateRecord { owner, rtype, class, rdata, .. } in update.changes {
        let challenge = plan.find_challenge(&owner).ok_or(refused_response(&NOT_A_CHALLENGE))?;
        if !challenge.keys.contains(key) {
            return Err(refused_response(&KEY_DENIED));
        }
        let change = match (class, rtype) {
            (class::IN, rtype::TXT) => TokenChange::Add(rdata, Some(client.clone())),
            (class::NONE, rtype::TXT) => TokenChange::Remove(rdata),
            (class::ANY, rtype::TXT | rtype::ANY) => TokenChange::ClearByClient(client.clone()),
            _ => return Err(refused_response(&NOT_A_CHALLENGE)),
        };
        changes.push((owner, change));
    }

    validate_challenge_changes(snapshot, &changes, now)?;
    Ok(changes)
}

/// Checks `changes` against the limits on the tokens per name and on their length.
pub fn validate_challenge_changes(
    snapshot: &Snapshot,
    changes: &[(Name, TokenChange)],
    now: Instant,
) -> Result<(), UpdateResponse> {
    let mut challenges = (*snapshot.acme_challenges).clone();
    for (owner, change) in changes {
        challenges.apply_change(owner, change, now).map_err(|limit| {
            refused_response(match limit {
                AddTokenError::TooManyTokens => &TOO_MANY_TEXTS,
                AddTokenError::InvalidRdata => &TEXT_TOO_LONG,
            })
        })?;
    }
    Ok(())
}

/// Checks the prerequisites of a DNS UPDATE (RFC 2136 §3.2.5) against the records that `snapshot` serves at
/// `now`. Returns the error response if one is malformed, unsupported or not met.
fn check_prerequisites(
    snapshot: &Snapshot,
    prerequisites: &[UpdateRecord],
    now: Instant,
) -> Result<(), UpdateResponse> {
    let reject = |rcode| Err(rcode_response(rcode));
    // The records that all clients get; `None` while all nodes are down, which does not affect whether the
    // name exists.
    let lookup_rdatas = |owner: &Name, rtype| match snapshot
        .plan
        .zones
        .has_exact_name(&QueryName::from_wire(owner.as_wire()))
    {
        true => resolve_rdatas(snapshot, owner, rtype, now),
        false => Some(Vec::new()),
    };
    let exists = |entry: &UpdateRecord| {
        lookup_rdatas(&entry.owner, entry.rtype).is_none_or(|rdatas| !rdatas.is_empty())
    };

    let mut expected: BTreeMap<(&Name, u16), Vec<&[u8]>> = BTreeMap::new();
    for entry in prerequisites {
        let is_name_check = entry.rtype == rtype::ANY;
        if entry.ttl_secs != 0 || entry.class != class::IN && !entry.rdata.is_empty() {
            return reject(rcode::FORMERR);
        }
        match entry.class {
            class::ANY if exists(entry) => {}
            class::ANY => return reject(if is_name_check { rcode::NXDOMAIN } else { rcode::NXRRSET }),
            class::NONE if !exists(entry) => {}
            class::NONE => return reject(if is_name_check { rcode::YXDOMAIN } else { rcode::YXRRSET }),
            class::IN if entry.is_meta() => return reject(rcode::FORMERR),
            // Names in RDATA can be encoded in more than one way.
            class::IN if compressible_name_layout(entry.rtype, &entry.rdata).1 > 0 => {
                return Err(refused_response(&UNSUPPORTED_PREREQUISITE));
            }
            class::IN => expected.entry((&entry.owner, entry.rtype)).or_default().push(&entry.rdata),
            _ => return reject(rcode::FORMERR),
        }
    }

    for ((owner, rtype), mut expected) in expected {
        let actual = lookup_rdatas(owner, rtype).unwrap_or_default();
        let mut actual: Vec<&[u8]> = actual.iter().map(|rdata| &**rdata).collect();
        actual.sort_unstable();
        expected.sort_unstable();
        expected.dedup();
        if actual != expected {
            return reject(rcode::NXRRSET);
        }
    }
    Ok(())
}

/// Returns whether a record of the update section is well-formed (RFC 2136 §3.4.1).
fn is_well_formed(entry: &UpdateRecord) -> bool {
    match entry.class {
        class::IN => !entry.is_meta(),
        class::ANY => {
            entry.ttl_secs == 0 && entry.rdata.is_empty() && (!entry.is_meta() || entry.rtype == rtype::ANY)
        }
        class::NONE => entry.ttl_secs == 0 && !entry.is_meta(),
        _ => false,
    }
}
