//! Policies with ids instead of keys.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use super::names::Names;
use super::shares;
use super::world::World;
use crate::files::clusters::policies::{WrittenOrder, WrittenPolicy, WrittenRule};
use crate::files::clusters::shares::WrittenShare;
use crate::files::document::{Wholeness, Written};
use crate::files::issue::{At, Issue};
use crate::files::steering::{ServicePolicy, WrittenService};
use crate::files::text::networks::warn_of_long;
use crate::files::text::words::shown;
use crate::places::cluster::ClusterId;
use crate::steering::rules::{Policy, PolicyId, PolicyRule, RuleOrder};
use crate::steering::shares::{SHARES_MAX, ShareId, TrafficShare};

/// The most different policies that services use: each has a map of the whole address space.
pub const POLICIES_MAX: usize = 4096;

/// All policies that are written, used or not.
pub(super) struct Policies<'w> {
    pub(super) all: Vec<Resolved<'w>>,
    /// Policies with a name, as indices in `all`, by the zone whose file has them (`None`: clusters.toml) and by that name.
    named: HashMap<(Option<usize>, &'w str), usize>,
    /// Policies that are written within a service, as indices in `all`.
    inline: HashMap<*const WrittenPolicy, usize>,
    /// Parts of policies with a name, as indices in `all`, by the service that has both `policy` and `clusters`.
    parts: HashMap<*const WrittenService, usize>,
}

/// A policy, resolved.
pub(super) struct Resolved<'w> {
    /// The policy as it is written.
    pub(super) written: &'w WrittenPolicy,
    /// Whether the policy belongs to one service: it is written there, or is a part of a policy with a name.
    pub(super) is_inline: bool,
    /// The policy, without names that could not be resolved, which are reported.
    pub(super) policy: Policy,
}

impl<'w> Policies<'w> {
    /// Resolves all policies of all files.
    pub(super) fn resolve(world: &'w World, names: &Names<'_>, issues: &mut Vec<Issue>) -> Policies<'w> {
        let mut policies = Policies {
            all: Vec::new(),
            named: HashMap::new(),
            inline: HashMap::new(),
            parts: HashMap::new(),
        };
        let mut of_written_names = Vec::new();
        for written in &world.clusters.policies {
            policies.named.insert((None, &written.key.value), policies.all.len());
            let policy = resolve(written, written.key.value.clone(), world, names, issues);
            policies.all.push(Resolved { written, is_inline: false, policy });
        }
        for (zone, file) in world.zones.iter().enumerate() {
            let origin = file.origin.to_string();
            for written in &file.steering.policies {
                let word: &str = &written.key.value;
                if let Some(shared) = policies.named.get(&(None, word)) {
                    let issue = Issue::error(
                        written.key.at.clone(),
                        format!("policy `{}` is one of clusters.toml, too", shown(word)),
                    );
                    let other = policies.all[*shared].written.key.at.clone();
                    issues.push(issue.also(other, "the other one").remedy("give it a name of its own"));
                }
                policies.named.insert((Some(zone), word), policies.all.len());
                let key = format!("{}/{word}", origin.trim_end_matches('.')).into();
                let policy = resolve(written, key, world, names, issues);
                policies.all.push(Resolved { written, is_inline: false, policy });
            }
            let first = policies.all.len();
            for service in &file.steering.services {
                if let ServicePolicy::Inline(written) = &service.policy {
                    policies.inline.insert(&raw const **written, policies.all.len());
                    let policy = resolve(written, written.key.value.clone(), world, names, issues);
                    policies.all.push(Resolved { written, is_inline: true, policy });
                }
                policies.take_part(service, zone, names, issues);
            }
            of_written_names.extend((first..policies.all.len()).filter(|_| file.steering.dynamic.is_some()));
        }
        // A cluster without nodes serves only the names that it writes.
        let has_nodes = |id: &ClusterId| world.clusters.clusters[usize::from(id.0)].no_nodes.is_none();
        for (at, Resolved { policy, .. }) in policies.all.iter_mut().enumerate() {
            if !policy.clusters.iter().all(has_nodes) && !of_written_names.contains(&at) {
                *policy =
                    reduced(policy, &policy.clusters.iter().copied().filter(has_nodes).collect::<Vec<_>>());
            }
        }
        policies
    }

    /// Resolves the part of a policy that a service uses if it has both `policy` and `clusters`.
    fn take_part(
        &mut self,
        service: &'w WrittenService,
        zone: usize,
        names: &Names<'_>,
        issues: &mut Vec<Issue>,
    ) {
        let (ServicePolicy::Named(key), Some(listed)) = (&service.policy, &service.clusters) else { return };
        let of = |zone| self.named.get(&(zone, &*key.value)).copied();
        // A policy that does not exist is reported with the service.
        let Some(whole) = of(Some(zone)).or_else(|| of(None)) else { return };
        let Resolved { written, policy: whole, .. } = &self.all[whole];
        let mut clusters = Vec::new();
        for key in &listed.value {
            let Some(id) = names.cluster(key, issues) else { continue };
            clusters.push(id);
            if !whole.clusters.contains(&id) {
                let what = format!("cluster `{}` is not one of policy `{}`", shown(&key.value), whole.key);
                issues.push(Issue::error(key.at.clone(), what).remedy("add it there, or leave it out here"));
            }
        }
        let policy = Policy {
            key: format!("{} for {}", whole.key, service.owner.value).into(),
            ..reduced(whole, &clusters)
        };
        let empty = policy
            .rules
            .iter()
            .position(|rule| matches!(&rule.order, RuleOrder::Only(only) if only.is_empty()));
        if let Some(empty) = empty.filter(|_| !clusters.is_empty()) {
            let what = format!("rule {} of policy `{}` allows none of these clusters", empty + 1, whole.key);
            let issue =
                Issue::error(listed.at.clone(), what).also(written.rules[empty].at.clone(), "the rule");
            issues.push(issue.remedy("name one that it allows, too"));
        }
        self.parts.insert(service, self.all.len());
        let written = *written;
        self.all.push(Resolved { written, is_inline: true, policy });
    }

    /// The index in `all` of a service's policy. Reports an unknown policy.
    pub(super) fn of(
        &self,
        service: &WrittenService,
        zone: usize,
        world: &World,
        names: &Names<'_>,
        issues: &mut Vec<Issue>,
    ) -> Option<usize> {
        let key = match &service.policy {
            ServicePolicy::Unread => return None,
            ServicePolicy::Inline(inline) => return self.inline.get(&(&raw const **inline)).copied(),
            ServicePolicy::Named(key) => key,
        };
        let of = |zone| self.named.get(&(zone, &*key.value)).copied();
        let part = self.parts.get(&(&raw const *service)).copied();
        let place = part.or_else(|| of(Some(zone))).or_else(|| of(None));
        if place.is_none() && world.zones[zone].steering.wholeness == Wholeness::Whole {
            let own = &world.zones[zone].steering.policies;
            let visible = world.clusters.policies.iter().chain(own);
            names.unknown(key, "policy", visible.map(|policy| &*policy.key.value), issues);
        }
        place
    }

    /// The policies that services use, equal ones only once, and their ids. Reports too many.
    pub(super) fn shared(&self, used: &BTreeSet<usize>, issues: &mut Vec<Issue>) -> Option<Shared> {
        let (mut shared, mut rules_at): (Vec<Policy>, Vec<Vec<At>>) = Default::default();
        let mut ids = HashMap::new();
        for &at in used {
            let Resolved { policy, written, .. } = &self.all[at];
            let same = shared.iter().position(|other| is_same(other, policy));
            let place = same.unwrap_or_else(|| {
                shared.push(policy.clone());
                rules_at.push(written.rules.iter().map(|rule| rule.at.clone()).collect());
                shared.len() - 1
            });
            if shared.len() > POLICIES_MAX {
                let what = format!("services have more than {POLICIES_MAX} different policies");
                let remedy = "services with the same rules share a policy";
                issues.push(Issue::error(written.key.at.clone(), what).remedy(remedy));
                return None;
            }
            ids.insert(at, PolicyId(u16::try_from(place).expect("at most POLICIES_MAX")));
        }
        Some(Shared { policies: shared, ids, rules_at })
    }
}

/// The policies that services use, no two equal but for the key.
pub(super) struct Shared {
    pub(super) policies: Vec<Policy>,
    /// The id of each policy, by its index in [`Policies::all`].
    pub(super) ids: HashMap<usize, PolicyId>,
    /// For each of `policies`, where its rules are written.
    pub(super) rules_at: Vec<Vec<At>>,
}

/// A policy reduced to these clusters.
fn reduced(whole: &Policy, clusters: &[ClusterId]) -> Policy {
    Policy {
        // The order of the policy decides between clusters that are equally near.
        clusters: whole.clusters.iter().filter(|id| clusters.contains(id)).copied().collect(),
        rules: whole.rules.iter().map(|rule| part(rule, clusters)).collect(),
        shares: whole.shares.iter().map(|share| shares::part(share, clusters)).collect(),
        rtt_rows: whole.rtt_rows.iter().filter(|row| clusters.contains(&row.cluster)).copied().collect(),
        ..whole.clone()
    }
}

/// A rule reduced to these clusters.
fn part(rule: &PolicyRule, clusters: &[ClusterId]) -> PolicyRule {
    let (RuleOrder::Prefer(order) | RuleOrder::Only(order)) = &rule.order;
    let is_taken = |at: &usize| clusters.contains(&order[*at]);
    let taken: Vec<usize> = (0..order.len()).filter(is_taken).collect();
    let before = |end: usize| taken.partition_point(|at| *at < end);
    let nearest = rule.distance_groups.iter().map(|run| before(run.start)..before(run.end));
    let nearest = nearest.filter(|run| run.len() > 1).collect();
    let own = taken.iter().map(|at| order[*at]).collect();
    let order = match &rule.order {
        RuleOrder::Prefer(_) => RuleOrder::Prefer(own),
        RuleOrder::Only(_) => RuleOrder::Only(own),
    };
    PolicyRule { order, distance_groups: nearest, ..rule.clone() }
}

/// Whether two policies are equal except for their keys.
fn is_same(one: &Policy, other: &Policy) -> bool {
    let Policy {
        key: _,
        clusters,
        rules,
        shares,
        default_share: share,
        spread,
        ecs,
        rtt_rows: rtt,
        rtt_date: measured,
        rtt_margin,
        quality,
        vantages,
    } = one;
    *clusters == other.clusters
        && *shares == other.shares
        && *share == other.default_share
        && *spread == other.spread
        && *ecs == other.ecs
        && *rtt_margin == other.rtt_margin
        && *quality == other.quality
        && *vantages == other.vantages
        && *rules == other.rules
        && *rtt == other.rtt_rows
        && *measured == other.rtt_date
}

fn resolve(
    written: &WrittenPolicy,
    key: Arc<str>,
    world: &World,
    names: &Names<'_>,
    issues: &mut Vec<Issue>,
) -> Policy {
    let mut ids = |keys: &[Written<Arc<str>>]| -> Vec<ClusterId> {
        keys.iter().filter_map(|key| names.cluster(key, issues)).collect()
    };
    let clusters = match &written.clusters {
        Some(listed) => ids(&listed.value),
        None => unlisted(written, names),
    };
    let mut shares: Vec<TrafficShare> = Vec::new();
    let mut share = |written: Option<&WrittenShare>, issues: &mut Vec<Issue>| {
        let id = u8::try_from(shares.len()).ok().filter(|id| usize::from(*id) < SHARES_MAX);
        let written = written?;
        if id.is_none() {
            let what = format!("a policy has at most {SHARES_MAX} shares");
            issues
                .push(Issue::error(written.at.clone(), what).remedy("give the others a policy of their own"));
        }
        shares.push(shares::share(written, &clusters, names, issues));
        Some(ShareId(id?))
    };
    let of_all = share(written.share.as_ref(), issues);
    let mut rules = Vec::new();
    for rule in &written.rules {
        let (order, nearest) = ordered(rule, &clusters, names, issues);
        among_the_clusters(written, rule, &clusters, names, issues);
        let from = from(rule, written.ecs, world, issues);
        let order = match rule.order {
            WrittenOrder::Only(_) => RuleOrder::Only(order),
            WrittenOrder::Prefer(_) | WrittenOrder::Unread => RuleOrder::Prefer(order),
        };
        rules.push(PolicyRule {
            clients: from,
            order,
            distance_groups: nearest,
            share: share(rule.share.as_ref(), issues),
        });
    }
    let rtt = written.rtt.as_ref().and_then(|path| world.includes.rtt.get(&path.value));
    let measured = rtt.and_then(|table| table.dated.clone());
    let rows = rtt.into_iter().flat_map(|table| &table.rows);
    let rtt = rows.filter(|row| clusters.contains(&row.cluster)).copied().collect();
    Policy {
        key,
        rules,
        shares,
        default_share: of_all,
        spread: written.spread,
        ecs: written.ecs,
        rtt_rows: rtt,
        rtt_date: measured,
        rtt_margin: written.rtt_margin,
        quality: written.quality,
        vantages: world.clusters.vantages.iter().map(|vantage| vantage.place).collect(),
        clusters,
    }
}

/// The clusters of a policy that lists none: all that have nodes, and of those that are reached by name only the ones that a rule or a share
/// names. Otherwise a new CDN in clusters.toml would turn every such service into a CNAME.
fn unlisted(written: &WrittenPolicy, names: &Names<'_>) -> Vec<ClusterId> {
    let of_rules = written.rules.iter().flat_map(|rule| rule.order.clusters());
    let shares = written.share.iter().chain(written.rules.iter().filter_map(|rule| rule.share.as_ref()));
    let of_shares = shares.flat_map(|share| &share.groups).map(|(name, _)| name);
    // Unknown names are reported with the rule or the share.
    let named: Vec<ClusterId> = of_rules
        .chain(of_shares)
        .filter(|key| names.is_cluster(&key.value))
        .filter_map(|key| names.cluster(key, &mut Vec::new()))
        .collect();
    names.all_clusters().into_iter().filter(|id| !names.has_target(*id) || named.contains(id)).collect()
}

/// The clusters of a rule, each once, and the runs in which the nearest comes first: lists within the list, and clusters of a region.
fn ordered(
    rule: &WrittenRule,
    all: &[ClusterId],
    names: &Names<'_>,
    issues: &mut Vec<Issue>,
) -> (Vec<ClusterId>, Vec<Range<usize>>) {
    let (mut order, mut nearest): (Vec<ClusterId>, Vec<Range<usize>>) = (Vec::new(), Vec::new());
    let written = rule.order.clusters();
    let mut at = 0;
    while at < written.len() {
        let run = rule.nearest.iter().find(|run| run.start == at);
        let end = run.map_or(at + 1, |run| run.end.min(written.len()));
        let first = order.len();
        for key in &written[at..end] {
            let own = names.clusters_of(key, issues);
            // Of a region, only clusters of the policy count. A cluster's key always counts: if the policy lacks the cluster,
            // `among_the_clusters` reports it.
            let is_cluster = names.is_cluster(&key.value);
            let is_new = |id: &ClusterId| (is_cluster || all.contains(id)) && !order.contains(id);
            let new: Vec<ClusterId> = own.into_iter().filter(is_new).collect();
            order.extend(new);
        }
        nearest.extend((order.len() > first + 1).then_some(first..order.len()));
        at = end;
    }
    (order, nearest)
}

/// The clients of a rule, its prefix file included.
fn from(
    rule: &WrittenRule,
    ecs: bool,
    world: &World,
    issues: &mut Vec<Issue>,
) -> crate::steering::rules::ClientMatch {
    let file = rule.prefix_file.as_ref().and_then(|path| world.includes.prefixes.get(&path.value));
    let file = file.map(Vec::as_slice).unwrap_or_default();
    if ecs {
        warn_of_long(&rule.prefixes, issues);
        warn_of_long(file, issues);
    }
    let mut from = rule.from.clone();
    from.prefixes.extend(file.iter().map(|prefix| prefix.value));
    from
}

/// Reports clusters of a rule that are not among the `clusters` of its policy.
fn among_the_clusters(
    written: &WrittenPolicy,
    rule: &WrittenRule,
    clusters: &[ClusterId],
    names: &Names<'_>,
    issues: &mut Vec<Issue>,
) {
    let Some(listed) = &written.clusters else { return };
    if clusters.len() < listed.value.len() {
        // One of the policy's clusters does not exist: it may be a misspelling of one in this rule.
        return;
    }
    for key in rule.order.clusters() {
        // A cluster that does not exist is reported already.
        let id = names.cluster(key, &mut Vec::new());
        if id.is_some_and(|id| !clusters.contains(&id)) {
            let what = format!("cluster `{}` is not one of this policy", shown(&key.value));
            let at: At = listed.at.clone();
            issues.push(Issue::error(key.at.clone(), what).also(at, "its clusters").remedy("add it there"));
        }
    }
}
