//! Passes each [`ComputedAnswer`] to the module that builds it.

use super::acme::answer_acme_challenge;
use super::alias::answer_alias;
use super::body::{AnswerCursor, ResponseBody};
use super::context::QueryContext;
use super::dnssec::dnskey::answer_dnskey;
use super::dynamic::answer_dynamic;
use super::multi_cluster::answer_multi_cluster;
use super::svcb_srv::answer_binding;
use crate::authority::plan::ComputedAnswer;
use crate::dns::zone::tree::BindingId;

#[cold]
pub(super) fn answer_computed(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    id: BindingId,
    cursor: AnswerCursor,
    rotations: &mut [u32; 3],
) -> ResponseBody {
    match ctx.snapshot.plan.computed_answer(id) {
        ComputedAnswer::ServiceBinding(binding) => answer_binding(ctx, buf, binding, cursor, rotations),
        ComputedAnswer::Alias(service) => answer_alias(ctx, buf, service, cursor, rotations),
        ComputedAnswer::MultiCluster(answer) => answer_multi_cluster(ctx, buf, *answer, cursor, rotations),
        ComputedAnswer::Challenge(challenge, zone) => {
            ResponseBody { zone: *zone, ..answer_acme_challenge(ctx, buf, challenge, cursor) }
        }
        ComputedAnswer::DnssecKeys(zone) => answer_dnskey(ctx, buf, *zone, cursor),
        ComputedAnswer::Dynamic(zone) => answer_dynamic(ctx, buf, *zone, cursor, rotations),
    }
}
