//! `[dynamic]`: a zone whose records machines write by UPDATE.

use std::sync::Arc;
use std::time::Duration;

use super::{IPV6, ServicePolicy, WrittenAllDown, WrittenService};
use crate::dns::wire::name::Name;
use crate::files::clusters::policies::{self, WrittenPolicy};
use crate::files::document::{Table, Value, Written, same_keys};
use crate::files::issue::{At, Issue};
use crate::files::server::transfers::key_name;
use crate::files::text::networks::prefix;
use crate::files::text::values::{ttl, within};
use crate::files::text::words::shown;
use crate::places::cluster::FailbackMode;
use crate::places::geo::location::Prefix;
use crate::steering::service::Ipv6Mode;

/// The demand of written names relative to a service's: next to none, since their load is not known, and must not move other clients.
const DEMAND: f64 = 1e-6;

/// An entry of `[dynamic.from]`: a cluster's key, and the names of its TSIG keys.
pub type ClusterKeys = (Written<Arc<str>>, Vec<Written<Name>>);

/// `[dynamic]` as it is written.
#[derive(Clone, Debug)]
pub struct WrittenDynamic {
    /// Where the table begins.
    pub at: At,
    /// The TSIG keys that write ordinary records.
    pub keys: Vec<Written<Name>>,
    /// The clusters that write steered names, each with its TSIG keys.
    pub from: Vec<ClusterKeys>,
    /// The networks of the addresses that clusters may write.
    pub networks: Vec<Prefix>,
    /// The most records of one writer.
    pub records_max: usize,
    /// The domains of load balancers.
    pub load_balancers: Vec<Name>,
    /// The name patterns that set `check`.
    pub checked_patterns: Vec<Name>,
}

/// Keys of clusters.
type ClusterList = Written<Vec<Written<Arc<str>>>>;

/// Reads `[dynamic]`, and the services by which the names of its clusters are steered: first the default, then those of name patterns.
pub fn dynamic(
    value: &Value<'_>,
    origin: &Name,
    issues: &mut Vec<Issue>,
) -> Option<(WrittenDynamic, Vec<WrittenService>)> {
    let mut table = value.table("`[dynamic]`", issues)?;
    let (at, records_max) = (table.at().clone(), table.whole("max_records", issues));
    let (keys, from, networks) = (table.take("keys"), table.take("from"), table.take("networks"));
    let clusters = from.as_ref().map(|from| from.entries(issues)).unwrap_or_default();
    let load_balancers = table.take("load_balancers");
    let of_clusters = [
        load_balancers.as_ref().map(|value| value.key_at.clone()),
        table.peek("name").map(|value| value.key_at),
        networks.as_ref().map(|value| value.key_at.clone()),
        table.peek("service").map(|value| value.key_at),
    ];
    if !clusters.is_empty() && networks.is_none() && load_balancers.is_none() {
        let issue = Issue::error(
            at.clone(),
            "`[dynamic]` has no `networks`: probes go to the addresses that clusters write",
        );
        issues.push(
            issue.remedy("name the networks of these addresses, e.g. `networks = [\"203.0.113.0/24\"]`"),
        );
    } else if clusters.is_empty() && keys.is_none() {
        table.missing("keys", issues);
    } else if let Some(at) = of_clusters.into_iter().flatten().next().filter(|_| clusters.is_empty()) {
        let issue = Issue::warning(at, "this does nothing: no cluster writes this zone");
        issues.push(issue.remedy("name the clusters and their keys in `[dynamic.from]`"));
    }
    let keys = keys.map(|keys| names(&keys, issues)).unwrap_or_default();
    let networks = networks.map(|networks| networks.list(issues)).unwrap_or_default();
    let networks = networks.iter().filter_map(|network| prefix(network, issues)).collect();
    let of = |value: &Value<'_>| {
        (Written { value: value.key.into(), at: value.key_at.clone() }, names(value, issues))
    };
    let from_keys: Vec<ClusterKeys> = clusters.iter().map(of).collect();
    same_keys(from_keys.iter().map(|(key, _)| key), "cluster", issues);
    let clusters = from.filter(|_| !from_keys.is_empty());
    let clusters = clusters.map(|from| Written {
        value: from_keys.iter().map(|(key, _)| key.clone()).collect(),
        at: from.key_at,
    });
    let steering = table.table("service", "`[dynamic.service]`", issues);
    let steering = steering.unwrap_or_else(|| table.part("service", issues));
    let default = service(steering, origin, clusters.clone(), issues);
    let mut patterns = table.named("name", issues, |value, issues| pattern(value, origin, issues));
    table.finish(issues);
    let checked = patterns.iter().filter(|pattern| pattern.check.is_some());
    let checked_patterns = checked.map(|pattern| pattern.owner.value.clone()).collect();
    let mut services = Vec::new();
    if let Some((mut default, writers)) = default.zip(clusters) {
        // The pattern `*` leaves no names for `[dynamic.service]`, and so takes its place.
        if let Some(at) = patterns.iter().position(|pattern| pattern.owner.value == default.owner.value) {
            default = patterns.remove(at).into_service(&default, &writers, issues);
        }
        services.extend(patterns.into_iter().map(|pattern| pattern.into_service(&default, &writers, issues)));
        services.insert(0, default);
    }
    let load_balancers = load_balancers.map(|list| list.list(issues)).unwrap_or_default();
    let load_balancers = load_balancers.iter().filter_map(|value| domain(value, issues)).collect();
    let dynamic =
        WrittenDynamic { at, keys, from: from_keys, networks, records_max, load_balancers, checked_patterns };
    Some((dynamic, services))
}

/// Reads an element of `load_balancers`.
fn domain(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Name> {
    let text = value.filled(issues)?;
    let name = Name::parse(text, Some(&Name::root()))
        .ok()
        .filter(|name| *name != Name::root() && !text.contains('*'));
    if name.is_none() {
        issues.push(
            value
                .unfit("a domain name")
                .remedy("e.g. `\"elb.amazonaws.com\"`, which includes all names below it"),
        );
    }
    name
}

/// `[dynamic.name.…]` as it is written.
struct Pattern {
    owner: Written<Name>,
    check: Option<Written<Arc<str>>>,
    policy: Option<ServicePolicy>,
    clusters: Option<ClusterList>,
    ttl_s: Option<Written<u32>>,
    detect_within: Option<Written<Duration>>,
    ipv6: Option<Ipv6Mode>,
}

/// Reads `[dynamic.name.…]`.
fn pattern(value: &Value<'_>, origin: &Name, issues: &mut Vec<Issue>) -> Option<Pattern> {
    let owner = within(value.key, &value.key_at, origin, "write the pattern relative to the zone", issues);
    let rest = value.key.strip_prefix("*.").unwrap_or(value.key);
    if rest != "*" && rest.contains('*') || value.key == "*.*" {
        let what = format!("invalid name pattern `{}`: `*` must be the whole first label", shown(value.key));
        issues.push(Issue::error(value.key_at.clone(), what).remedy("e.g. `app`, `\"*.apps\"` or `\"*\"`"));
    }
    let mut table = value.named("name", issues)?;
    let check = table.take("check").and_then(|value| value.reference(issues));
    let policy = table.take("policy").map(|value| value.reference(issues));
    let policy = policy.map(|named| named.map_or(ServicePolicy::Unread, ServicePolicy::Named));
    let clusters = table.take("clusters").map(|value| policies::clusters(&value, issues));
    let ttl_s = table.take("ttl").and_then(|value| {
        let ttl = value.duration(issues)?;
        issues.extend((ttl.subsec_millis() != 0).then(|| value.unfit("whole seconds")));
        Some(value.written(u32::try_from(ttl.as_secs()).ok()?))
    });
    let detect_within =
        table.take("detect_within").and_then(|value| Some(value.written(value.duration(issues)?)));
    let ipv6 = table.take("ipv6").and_then(|value| value.word(&IPV6, issues));
    table.finish(issues);
    let owner = Written { value: owner?, at: value.key_at.clone() };
    Some(Pattern { owner, check, policy, clusters, ttl_s, detect_within, ipv6 })
}

impl Pattern {
    /// The service of the pattern. It has the settings of `default` that the pattern omits.
    fn into_service(
        self,
        default: &WrittenService,
        writers: &ClusterList,
        issues: &mut Vec<Issue>,
    ) -> WrittenService {
        let clusters = self.clusters.unwrap_or_else(|| writers.clone());
        for key in clusters.value.iter().filter(|key| writers.value.iter().all(|own| own.value != key.value))
        {
            let what = format!("cluster `{}` does not write this zone", shown(&key.value));
            issues.push(
                Issue::error(key.at.clone(), what).remedy("add it to `[dynamic.from]`, or remove it here"),
            );
        }
        let inherited = Some(&default.policy).filter(|policy| !matches!(policy, ServicePolicy::Inline(_)));
        let (policy, clusters) =
            policy_among(self.policy.or_else(|| inherited.cloned()), clusters, &self.owner);
        WrittenService {
            owner: self.owner,
            policy,
            clusters,
            check: self.check.or_else(|| default.check.clone()),
            ttl_s: self.ttl_s.unwrap_or_else(|| default.ttl_s.clone()),
            detect_within: self.detect_within.or_else(|| default.detect_within.clone()),
            ipv6: self.ipv6.or(default.ipv6),
            ..default.clone()
        }
    }
}

/// The `policy` and `clusters` of a service that chooses among `clusters`: by a named policy, else by distance.
fn policy_among(
    named: Option<ServicePolicy>,
    clusters: ClusterList,
    owner: &Written<Name>,
) -> (ServicePolicy, Option<ClusterList>) {
    let Some(named) = named else {
        let key = Written { value: format!("service {}", owner.value).into(), at: owner.at.clone() };
        return (ServicePolicy::Inline(Box::new(WrittenPolicy::nearest(key, clusters))), None);
    };
    (named, Some(clusters))
}

/// The names of TSIG keys: one, or a list.
fn names(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<Written<Name>> {
    let is_one = value.key != "keys" && !value.is_list();
    let elements = if is_one { vec![value.clone()] } else { value.list(issues) };
    elements.iter().filter_map(|key| key_name(key, issues)).collect()
}

/// Reads `[dynamic.service]`: a service called `*.<zone>` that chooses among the `clusters` that write; `None` without any.
fn service(
    mut table: Table<'_>,
    origin: &Name,
    clusters: Option<ClusterList>,
    issues: &mut Vec<Issue>,
) -> Option<WrittenService> {
    let at = table.at().clone();
    let ttl_s = ttl(&mut table, &at, issues);
    let detect_within =
        table.take("detect_within").and_then(|value| Some(value.written(value.duration(issues)?)));
    let check = table.take("check").and_then(|value| value.reference(issues));
    let named = table.take("policy").map(|value| value.reference(issues));
    let (answers, sticky) = (table.whole("answers", issues), table.flag("sticky", issues));
    let is_servfail = table.word("all_down", &[("serve-all", false), ("servfail", true)], issues);
    let failback = table.word("failback", &FailbackMode::ALL, issues);
    let ipv6 = table.take("ipv6").and_then(|value| value.word(&IPV6, issues));
    table.finish(issues);
    let owner = Written { value: origin.prepend_label(b"*")?, at };
    let named = named.map(|named| named.map_or(ServicePolicy::Unread, ServicePolicy::Named));
    let (policy, clusters) = policy_among(named, clusters?, &owner);
    Some(WrittenService {
        owner,
        policy,
        clusters,
        check,
        ttl_s,
        answers,
        spread_answers: 1,
        all_down: if is_servfail { WrittenAllDown::ServFail } else { WrittenAllDown::ServeAll },
        ipv6,
        sticky,
        failback,
        demand: DEMAND,
        detect_within,
        bindings: Vec::new(),
        is_exposed: false,
    })
}
