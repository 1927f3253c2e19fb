//! Answers with the CNAME of a service that may have external targets, such as a CDN. Every query type gets
//! the CNAME, so that what exists never depends on the client.

use super::body::{AnswerCursor, RECORD_HEADER_LEN, RecordHeader, ResponseBody};
use super::context::{QueryContext, has_trusted_subnet};
use super::exchange::SteeringDecision;
use super::multi_cluster;
use super::outage::all_down_response;
use super::steered::extended_error_for;
use crate::authority::plan::services::{MultiClusterAnswer, OwnerKind, ServiceAlias};
use crate::authority::snapshot::view::ServiceView;
use crate::dns::wire::compression::POINTER_OFFSET_MAX;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;

/// Writes the CNAME for the client's cluster, followed by the addresses if that cluster has its own nodes.
/// With ECS, the addresses are left to the next query because they have their own ECS scope (RFC 7871
/// §7.2.1).
#[cold]
pub(super) fn answer_alias(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    alias: &ServiceAlias,
    cursor: AnswerCursor,
    rotations: &mut [u32; 3],
) -> ResponseBody {
    let service = ctx.snapshot.service_view(ctx.snapshot.plan.route(alias.route));
    answer_service_cname(ctx, buf, service, Some(alias), cursor, rotations)
}

/// Chooses a cluster and writes the CNAME to it. `alias` is `None` for a dynamic name, whose targets are the
/// host names that clusters published for it.
#[inline]
pub(super) fn answer_service_cname(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    service: ServiceView<'_>,
    alias: Option<&ServiceAlias>,
    cursor: AnswerCursor,
    rotations: &mut [u32; 3],
) -> ResponseBody {
    let QueryContext { snapshot, query, peer, now, size_limit, .. } = *ctx;
    let plan = &*snapshot.plan;
    let route = service.route;
    let (client, mapping) = ctx.map_client(route);
    let pools = snapshot.pools_for_client(route, &mapping);
    let divided_choice = service.find_division(&mapping, client.source).and_then(|division| {
        rotations[2] = rotations[2].wrapping_add(1);
        division.choose_backup().or_else(|| division.choose_one(rotations[2]))
    });
    let choice = divided_choice.or_else(|| service.choose_cluster_in_pools(pools, &mapping).ok());
    let target = choice.and_then(|choice| match alias {
        Some(alias) => alias.cname_target(choice.cluster),
        None => service.cname_target(pools, &choice, mapping.node_slot),
    });
    let Some((choice, target)) = choice.zip(target) else {
        return ResponseBody { scope_len: mapping.scope_len, zone: route.zone, ..all_down_response(query) };
    };
    let mut buffer = None;
    let address_set =
        service.select_addresses(pools, &choice, (mapping.node_slot, client.source, 0), &mut buffer);
    let ttl_secs = address_set.effective_ttl_secs(route.ttl_secs, now.instant);
    let rdata = target.as_wire();
    let rr_header =
        RecordHeader { owner: cursor.owner, rtype: rtype::CNAME, ttl_secs, rdata_len: rdata.len() as u16 };
    let rdata_start = cursor.offset + RECORD_HEADER_LEN;
    let end = cursor.offset + RECORD_HEADER_LEN + rdata.len();
    let decision = SteeringDecision::for_any_route(plan, route, &mapping, choice);
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let error = extended_error_for(choice.reason);
    let make_body = |end, header| ResponseBody {
        end,
        header,
        extended_rcode: 0,
        scope_len: mapping.scope_len,
        decision: Some(decision),
        zone: route.zone,
        error,
    };
    if end > size_limit.records_end {
        return make_body(query.question_end, header.with_truncated());
    }
    buf[cursor.offset..rdata_start].copy_from_slice(&rr_header.to_bytes());
    buf[rdata_start..end].copy_from_slice(rdata);
    let cname_only = make_body(end, header.with_counts(cursor.answer_count + 1, 0, 0));
    let address_route = match query.qtype {
        rtype::A => alias.map(|alias| alias.route),
        rtype::AAAA => alias.and_then(|alias| alias.aaaa),
        _ => None,
    };
    let has_own_nodes = !plan.inventory.cluster(choice.cluster).is_external();
    let may_add_addresses =
        has_own_nodes && !has_trusted_subnet(plan, query, peer) && rdata_start <= POINTER_OFFSET_MAX;
    let address_route = if may_add_addresses { address_route } else { None };
    match address_route {
        None => cname_only,
        Some(route) => {
            let owner = (0xc000 | rdata_start as u16).to_be_bytes();
            let cursor = AnswerCursor { offset: end, answer_count: cursor.answer_count + 1, owner };
            let multi_cluster = MultiClusterAnswer { route, owner_kind: OwnerKind::Cluster(choice.cluster) };
            let with_addresses =
                multi_cluster::answer_multi_cluster(ctx, buf, multi_cluster, cursor, rotations);
            ResponseBody {
                decision: Some(decision),
                error: if with_addresses.is_family_down() { with_addresses.error } else { error },
                ..with_addresses
            }
        }
    }
}
