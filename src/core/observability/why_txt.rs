//! Answers `_why.<service>` TXT queries with a short explanation.

use std::net::IpAddr;
use std::time::Instant;

use crate::authority::answer::dynamic::find_why_service;
use crate::authority::answer::respond::find_why_route;
use crate::authority::answer::worker::WhyExplanation;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{self, BUFFER_LEN_MIN};
use crate::health::quality::PathQualityByFamily;
use crate::observability::explain::{ExplainContext, explain_name, explain_route};
use crate::topology::geo::subnet_locations::SubnetLocations;

/// Returns `None` if the snapshot has no such service. The ECS scope is that of the explained answer.
pub fn answer_why_query(
    snapshot: &Snapshot,
    query: &[u8],
    peer: IpAddr,
    now: Instant,
    paths: &[PathQualityByFamily],
    geolocate: impl Fn(IpAddr) -> Result<SubnetLocations, String>,
) -> Option<WhyExplanation> {
    let mut message = query.to_vec();
    message.resize(query.len().max(BUFFER_LEN_MIN), 0);
    let mut name = QueryName::default();
    let parsed = query::parse_query(&message, query.len(), &mut name).ok()?;
    let plan = &*snapshot.plan;
    let route = plan.route(find_why_route(snapshot, &name)?);
    let subnet = parsed.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
    let lookup = geolocate(plan.located_address(route, subnet, peer));
    let vicinity = lookup.as_ref().ok();
    let context = ExplainContext { vicinity, paths, ..ExplainContext::default() };
    let mut explanation = match find_why_service(snapshot, &name) {
        Some((name, service)) => explain_name(service, &name, subnet, peer, now, &context),
        None => explain_route(snapshot, route, subnet, peer, now, &context),
    };
    explanation.location_error = lookup.err().unwrap_or_default();
    Some(WhyExplanation { lines: explanation.to_short_lines(), scope_len: explanation.scope })
}
