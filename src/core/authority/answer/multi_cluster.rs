//! Answers with addresses from several clusters (`spread_answers`), with those of a name generated for one
//! cluster, or with those of a backup name.

use super::body::{AnswerCursor, RecordHeader, RecordWriter, ResponseBody};
use super::context::QueryContext;
use super::exchange::SteeringDecision;
use super::outage::answer_outage;
use super::steered::{extended_error_for, write_address_records};
use crate::authority::plan::services::{MultiClusterAnswer, OwnerKind};
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;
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
    let choice = match snapshot.choose_cluster_for_owner(answer.owner_kind, pools, route, &mapping) {
        Ok(choice) => choice,
        Err(cause) => {
            let out = RecordWriter { buf, offset: cursor.offset, limit: size_limit.records_end };
            return ResponseBody {
                scope_len: mapping.scope_len,
                ..answer_outage(snapshot, query, out, cursor, route, cause)
            };
        }
    };
    let (chosen, count) = snapshot.choose_spread_clusters(pools, route, &mapping, choice);
    let client_key = (mapping.node_slot, client.source, rotation);
    let address_sets =
        || chosen[..count].iter().map(|choice| snapshot.addresses_in_pools(pools, route, choice, client_key));
    // RFC 2181 §5.2: all records of an RRset have the same TTL.
    let ttl_secs =
        address_sets().map(|set| set.effective_ttl_secs(route.ttl_secs, now.instant)).min().unwrap_or(1);
    let (rtype, rdata_len) = match route.family {
        IpFamily::V4 => (rtype::A, 4),
        IpFamily::V6 => (rtype::AAAA, 16),
    };
    let rr_header = RecordHeader { owner: cursor.owner, rtype, ttl_secs, rdata_len }.to_bytes();
    let result = address_sets().try_fold((cursor.offset, cursor.answer_count), |(offset, answers), set| {
        let (end, added) = match route.family {
            IpFamily::V4 => write_address_records::<4>(
                buf,
                offset,
                size_limit.records_end,
                rr_header,
                set.as_bytes(),
                rotation,
            ),
            IpFamily::V6 => write_address_records::<16>(
                buf,
                offset,
                size_limit.records_end,
                rr_header,
                set.as_bytes(),
                rotation,
            ),
        }?;
        Some((end, answers + added))
    });
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let (end, header) = match result {
        Some((end, answers)) => (end, header.with_counts(answers, 0, 0)),
        None => (query.question_end, header.with_truncated()),
    };
    // The CNAME that led here has already been counted.
    let decision = (answer.owner_kind == OwnerKind::Service)
        .then(|| SteeringDecision::for_any_route(plan, route, &mapping, choice));
    let error = extended_error_for(choice.reason);
    ResponseBody {
        end,
        header,
        extended_rcode: 0,
        scope_len: mapping.scope_len,
        decision,
        zone: route.zone,
        error,
    }
}
