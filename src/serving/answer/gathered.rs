//! Addresses of several clusters in one answer (`spread_answers`), and those of a name that steerdns made for a cluster.

use super::asking::Asking;
use super::body::{Body, Fixed, Head, Page};
use super::outage::without_addresses;
use super::steered::{put_addresses, trouble_of};
use super::worker::Steered;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;
use crate::places::cluster::IpFamily;
use crate::serving::plan::steered::Gathered;
use crate::steering::choose::{ChoiceReason, ClusterChoice};

/// The most clusters in an answer: the greatest `spread_answers`.
const CLUSTERS_MAX: usize = 8;

/// Writes the addresses: those of the chosen cluster, then one of each of the next open clusters, in the client's order.
#[cold]
pub(super) fn answer(
    asking: &Asking<'_>,
    buf: &mut [u8],
    gathered: Gathered,
    head: Head,
    turns: &mut [u32; 3],
) -> Body {
    let Asking { snapshot, query, now, room, .. } = *asking;
    let plan = &*snapshot.plan;
    let route = plan.route(gathered.route);
    let (client, placed) = asking.place(route);
    let next = &mut turns[route.family as usize];
    let turn = *next;
    *next = turn.wrapping_add(1);
    let pools = snapshot.pools_for(route, &placed);
    let choice = match snapshot.choose_at(gathered.home, pools, route, &placed) {
        Ok(choice) => choice,
        Err(cause) => {
            let page = Page { buf, at: head.at, limit: room.records };
            return Body {
                scope: placed.scope,
                ..without_addresses(snapshot, query, page, head, route, cause)
            };
        }
    };
    let (mut chosen, mut count) = ([choice; CLUSTERS_MAX], 1);
    let wanted = usize::from(plan.services[route.service.0 as usize].spread_answers).min(CLUSTERS_MAX);
    // While all is down, one cluster is as good as several.
    if wanted > 1 && choice.reason != ChoiceReason::ServeAll {
        for &cluster in snapshot.list(route, &placed).0 {
            let is_new = chosen[..count].iter().all(|choice| choice.cluster != cluster);
            if count < wanted && is_new && snapshot.takes(pools, route, &placed, cluster) {
                chosen[count] = ClusterChoice { cluster, reason: ChoiceReason::Next };
                count += 1;
            }
        }
    }
    let at = (placed.slot, client.source, turn);
    let sets = || chosen[..count].iter().map(|choice| snapshot.addresses_among(pools, route, choice, at));
    // RFC 2181 §5.2: all records of a set have one TTL.
    let ttl_s = sets().map(|set| set.effective_ttl_secs(route.ttl_s, now.instant)).min().unwrap_or(1);
    let (rtype, rdata_len) = match route.family {
        IpFamily::V4 => (rtype::A, 4),
        IpFamily::V6 => (rtype::AAAA, 16),
    };
    let fixed = Fixed { owner: head.owner, rtype, ttl_s, rdata_len }.octets();
    let laid = sets().try_fold((head.at, head.answers), |(at, answers), set| {
        let (end, more) = match route.family {
            IpFamily::V4 => put_addresses::<4>(buf, at, room.records, fixed, set.as_bytes(), turn),
            IpFamily::V6 => put_addresses::<16>(buf, at, room.records, fixed, set.as_bytes(), turn),
        }?;
        Some((end, answers + more))
    });
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let (end, header) = match laid {
        Some((end, answers)) => (end, header.with_counts(answers, 0, 0)),
        None => (query.question_end, header.with_truncated()),
    };
    // The CNAME that led here was counted already.
    let steered = gathered.home.is_none().then(|| Steered::of(plan, route, &placed, choice));
    let error = trouble_of(choice.reason);
    Body { end, header, extended: 0, scope: placed.scope, steered, zone: route.zone, error }
}
