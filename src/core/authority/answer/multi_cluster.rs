//! Answers with addresses from several clusters (`spread_answers`, or a [division](crate::authority::snapshot::division)),
//! with those of a name generated for one cluster, or with those of a backup name.

use super::body::{AnswerCursor, RecordHeader, RecordWriter, ResponseBody};
use super::context::QueryContext;
use super::exchange::{QueryTime, SteeringDecision};
use super::outage::answer_outage;
use super::steered::{extended_error_for, write_address_records};
use crate::authority::plan::ServiceRoute;
use crate::authority::plan::services::{MultiClusterAnswer, OwnerKind};
use crate::dns::wire::query::{Query, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;
use crate::steering::address_sets::AddressSet;
use crate::topology::cluster::IpFamily;

/// Writes the addresses of the chosen cluster, then one address from each of the client's next preferred
/// clusters that accept it.
#[cold]
pub(super) fn answer_multi_cluster(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    answer: MultiClusterAnswer,
    cursor: AnswerCursor,
    rotations: &mut [u32; 3],
) -> ResponseBody {
    let QueryContext { snapshot, query, now, size_limit, .. } = *ctx;
    let plan = &*snapshot.plan;
    let route = plan.route(answer.route);
    let (client, mapping) = ctx.map_client(route);
    let counter = &mut rotations[route.family as usize];
    let rotation = *counter;
    *counter = rotation.wrapping_add(1);
    let pools = snapshot.pools_for_client(route, &mapping);

    let division = match answer.owner_kind {
        OwnerKind::Service => snapshot.service_view(route).find_division(&mapping, client.source),
        OwnerKind::Cluster(_) | OwnerKind::Wildcard => None,
    };
    let backup = division.and_then(|division| division.choose_backup());
    let out = RecordWriter { buf, offset: cursor.offset, limit: size_limit.records_end };
    let mut buffer = None;
    if backup.is_none()
        && let Some(division) = division
        && let Some(divided) = division.compose_answer(rotation, now.instant, &mut buffer)
    {
        return ResponseBody {
            scope_len: mapping.scope_len,
            decision: Some(SteeringDecision::for_any_route(plan, route, &mapping, divided.choice)),
            ..write_address_sets(query, out, cursor, route, std::iter::once(divided.addresses), rotation, now)
        };
    }

    let choice = backup
        .map_or_else(|| snapshot.choose_cluster_for_owner(answer.owner_kind, pools, route, &mapping), Ok);
    let choice = match choice {
        Ok(choice) => choice,
        Err(cause) => {
            return ResponseBody {
                scope_len: mapping.scope_len,
                ..answer_outage(snapshot, query, out, cursor, route, cause)
            };
        }
    };

    let (chosen, count) = snapshot.choose_spread_clusters(pools, route, &mapping, choice);
    let client_key = (mapping.node_slot, client.source, rotation);
    let address_sets =
        chosen[..count].iter().map(|choice| snapshot.addresses_in_pools(pools, route, choice, client_key));
    // The CNAME that led here has already been counted.
    let decision = (answer.owner_kind == OwnerKind::Service)
        .then(|| SteeringDecision::for_any_route(plan, route, &mapping, choice));
    ResponseBody {
        scope_len: mapping.scope_len,
        decision,
        error: extended_error_for(choice.reason),
        ..write_address_sets(query, out, cursor, route, address_sets, rotation, now)
    }
}

/// Writes the addresses of several sets as one RRset. The result has no ECS scope and no decision.
fn write_address_sets<'s>(
    query: &Query,
    RecordWriter { buf, mut offset, limit }: RecordWriter<'_>,
    cursor: AnswerCursor,
    route: &ServiceRoute,
    mut sets: impl Iterator<Item = AddressSet<'s>> + Clone,
    rotation: u32,
    now: QueryTime,
) -> ResponseBody {
    // RFC 2181 §5.2: all records of an RRset have the same TTL.
    let ttl_secs =
        sets.clone().map(|set| set.effective_ttl_secs(route.ttl_secs, now.instant)).min().unwrap_or(1);
    let (rtype, rdata_len) = match route.family {
        IpFamily::V4 => (rtype::A, 4),
        IpFamily::V6 => (rtype::AAAA, 16),
    };
    let rr_header = RecordHeader { owner: cursor.owner, rtype, ttl_secs, rdata_len }.to_bytes();

    let mut answer_count = cursor.answer_count;
    let result = sets.try_for_each(|set| {
        let (end, added) = match route.family {
            IpFamily::V4 => {
                write_address_records::<4>(buf, offset, limit, rr_header, set.as_bytes(), rotation)
            }
            IpFamily::V6 => {
                write_address_records::<16>(buf, offset, limit, rr_header, set.as_bytes(), rotation)
            }
        }?;
        offset = end;
        answer_count += added;
        Some(())
    });

    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let body = match result {
        Some(()) => ResponseBody::new_unsteered(offset, header.with_counts(answer_count, 0, 0)),
        None => ResponseBody::new_unsteered(query.question_end, header.with_truncated()),
    };
    ResponseBody { zone: route.zone, ..body }
}
