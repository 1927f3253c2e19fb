//! Answers `_why.<service>` TXT queries with an explanation in a few lines.

use std::net::IpAddr;
use std::time::Instant;

use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{self, BUFFER_LEN_MIN};
use crate::health::quality::PathQualityByFamily;
use crate::insight::explain::{Beside, explain, explain_name};
use crate::places::geo::subnet_locations::SubnetLocations;
use crate::serving::answer::dynamic::find_why_service;
use crate::serving::answer::respond::find_why_route;
use crate::serving::answer::worker::WhyExplanation;
use crate::serving::snapshot::Snapshot;

/// The answer to a `_why` query; `None` where the Snapshot has no such service. `known` reads the sources of places for an
/// address, or says why it cannot; `ways` are the path measurements of clusters.
///
/// The scope is that of the explained answer.
pub fn why(
    snapshot: &Snapshot,
    query: &[u8],
    peer: IpAddr,
    now: Instant,
    ways: &[PathQualityByFamily],
    known: impl Fn(IpAddr) -> Result<SubnetLocations, String>,
) -> Option<WhyExplanation> {
    let mut message = query.to_vec();
    message.resize(query.len().max(BUFFER_LEN_MIN), 0);
    let mut name = QueryName::default();
    let asked = query::parse_query(&message, query.len(), &mut name).ok()?;
    let plan = &*snapshot.plan;
    let route = plan.route(find_why_route(snapshot, &name)?);
    let subnet = asked.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
    let told = known(plan.located_address(route, subnet, peer));
    let vicinity = told.as_ref().ok();
    let beside = Beside { vicinity, ways, unix: None };
    let mut explanation = match find_why_service(snapshot, &name) {
        Some((name, service)) => explain_name(service, &name, subnet, peer, now, &beside),
        None => explain(snapshot, route, subnet, peer, now, &beside),
    };
    explanation.unknown = told.err().unwrap_or_default();
    Some(WhyExplanation { lines: explanation.short(), scope_len: explanation.scope })
}
