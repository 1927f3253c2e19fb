//! Processes UPDATEs (RFC 2136 §3): here those of zones whose files are the law, which can only change the texts of challenge names; in
//! [`dynamic`] those of dynamic zones.

pub mod dynamic;
pub mod limits;
pub mod proofs;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use crate::dns::wire::compression::compressible_name_layout;
use crate::dns::wire::edns::{EDE_NOT_AUTHORITATIVE, EDE_NOT_SUPPORTED, EDE_PROHIBITED, ExtendedError};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::rcode;
use crate::dns::wire::update::{UpdateMessage, UpdateRecord, class};
use crate::dns::zone::acme_challenge::{AcmeClientId, AddTokenError, TokenChange};
use crate::dns::zone::record::rtype;
use crate::serving::answer::worker::Updated;
use crate::serving::export::given;
use crate::serving::snapshot::Snapshot;

static NOT_A_ZONE: ExtendedError =
    ExtendedError { code: EDE_NOT_AUTHORITATIVE, text: "no zone here has this name" };
static KEY_DENIED: ExtendedError = ExtendedError {
    code: EDE_PROHIBITED,
    text: "this key may not change this name: see `[challenge]` of the zone",
};
static NOT_CHANGED: ExtendedError = ExtendedError {
    code: EDE_PROHIBITED,
    text: "UPDATE can only change the TXT of challenge names: see `[challenge]` of the zone",
};
static NOT_COMPARED: ExtendedError =
    ExtendedError { code: EDE_NOT_SUPPORTED, text: "records that hold names are not compared here" };
static FULL: ExtendedError =
    ExtendedError { code: EDE_PROHIBITED, text: "the name has as many texts as it may have" };
static TOO_LONG: ExtendedError =
    ExtendedError { code: EDE_PROHIBITED, text: "this is no text of at most 255 octets" };

/// Changes to challenge names.
pub type Steps = Vec<(Name, TokenChange)>;

/// An UPDATE that is rejected with an RCODE only.
const fn bare(rcode: u16) -> Updated {
    Updated { rcode, error: None }
}

/// REFUSED, with an extended error.
const fn refused(error: &'static ExtendedError) -> Updated {
    Updated { rcode: rcode::REFUSED, error: Some(error) }
}

/// The changes that an UPDATE makes, which `key` has signed and which came `from` this address. Either all of them apply, or none.
///
/// # Errors
/// The answer to an UPDATE that changes nothing, with the reason.
pub fn judge(
    snapshot: &Snapshot,
    message: &[u8],
    key: &Name,
    from: IpAddr,
    now: Instant,
) -> Result<Steps, Updated> {
    let update = UpdateMessage::parse(message).ok_or(bare(rcode::FORMERR))?;
    let plan = &*snapshot.plan;
    let not_auth = Updated { rcode: rcode::NOTAUTH, error: Some(&NOT_A_ZONE) };
    let zone = *plan.apexes.get(&update.zone).ok_or(not_auth)?;
    // A key without any challenge name in the zone gets the same answer for every name, so that it learns nothing.
    let mut own = plan.challenges().filter(|challenge| challenge.owner.is_within(&update.zone));
    if !own.any(|challenge| challenge.keys.contains(key)) {
        return Err(refused(&KEY_DENIED));
    }
    let is_here =
        |entry: &UpdateRecord| plan.zone_of(&QueryName::from_wire(entry.owner.as_wire()), 0) == Some(zone);
    if !update.prerequisites.iter().chain(&update.changes).all(is_here) {
        return Err(bare(rcode::NOTZONE));
    }
    hold(snapshot, &update.prerequisites, now)?;
    if !update.changes.iter().all(is_well_formed) {
        return Err(bare(rcode::FORMERR));
    }
    let client: AcmeClientId = format!("{key} {from}").into();
    let mut steps = Steps::new();
    for UpdateRecord { owner, rtype, class, rdata, .. } in update.changes {
        let challenge = plan.challenge(&owner).ok_or(refused(&NOT_CHANGED))?;
        if !challenge.keys.contains(key) {
            return Err(refused(&KEY_DENIED));
        }
        let step = match (class, rtype) {
            (class::IN, rtype::TXT) => TokenChange::Add(rdata, Some(client.clone())),
            (class::NONE, rtype::TXT) => TokenChange::Remove(rdata),
            (class::ANY, rtype::TXT | rtype::ANY) => TokenChange::ClearByClient(client.clone()),
            _ => return Err(refused(&NOT_CHANGED)),
        };
        steps.push((owner, step));
    }
    possible(snapshot, &steps, now)?;
    Ok(steps)
}

/// Checks that all steps can be applied.
///
/// # Errors
/// The answer that explains why a step cannot be applied.
pub fn possible(snapshot: &Snapshot, steps: &[(Name, TokenChange)], now: Instant) -> Result<(), Updated> {
    let mut proofs = (*snapshot.proofs).clone();
    for (owner, step) in steps {
        proofs.apply_change(owner, step, now).map_err(|full| {
            refused(match full {
                AddTokenError::TooManyTokens => &FULL,
                AddTokenError::InvalidRdata => &TOO_LONG,
            })
        })?;
    }
    Ok(())
}

/// Checks the prerequisites (RFC 2136 §3.2.5).
fn hold(snapshot: &Snapshot, prerequisites: &[UpdateRecord], now: Instant) -> Result<(), Updated> {
    let deny = |rcode| Err(bare(rcode));
    // The records that all clients get; `None` while all is down, which does not affect whether the name exists.
    let held = |owner: &Name, rtype| match snapshot
        .plan
        .zones
        .has_exact_name(&QueryName::from_wire(owner.as_wire()))
    {
        true => given(snapshot, owner, rtype, now),
        false => Some(Vec::new()),
    };
    let is_there = |entry: &UpdateRecord| held(&entry.owner, entry.rtype).is_none_or(|held| !held.is_empty());
    let mut wanted: BTreeMap<(&Name, u16), Vec<&[u8]>> = BTreeMap::new();
    for entry in prerequisites {
        let of_name = entry.rtype == rtype::ANY;
        if entry.ttl_secs != 0 || entry.class != class::IN && !entry.rdata.is_empty() {
            return deny(rcode::FORMERR);
        }
        match entry.class {
            class::ANY if is_there(entry) => {}
            class::ANY => return deny(if of_name { rcode::NXDOMAIN } else { rcode::NXRRSET }),
            class::NONE if !is_there(entry) => {}
            class::NONE => return deny(if of_name { rcode::YXDOMAIN } else { rcode::YXRRSET }),
            class::IN if entry.is_meta() => return deny(rcode::FORMERR),
            // Names in RDATA may be written in more than one way.
            class::IN if compressible_name_layout(entry.rtype, &entry.rdata).1 > 0 => {
                return Err(refused(&NOT_COMPARED));
            }
            class::IN => wanted.entry((&entry.owner, entry.rtype)).or_default().push(&entry.rdata),
            _ => return deny(rcode::FORMERR),
        }
    }
    for ((owner, rtype), mut wanted) in wanted {
        let held = held(owner, rtype).unwrap_or_default();
        let mut held: Vec<&[u8]> = held.iter().map(|rdata| &**rdata).collect();
        held.sort_unstable();
        wanted.sort_unstable();
        wanted.dedup();
        if held != wanted {
            return deny(rcode::NXRRSET);
        }
    }
    Ok(())
}

/// Whether a record of the update section is well-formed (RFC 2136 §3.4.1).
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
