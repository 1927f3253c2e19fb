//! `zones/<origin>.toml`: what is steered in a zone.

pub mod bindings;
pub mod challenge;
pub mod dynamic;
pub mod expose;

use std::sync::Arc;
use std::time::Duration;

use self::bindings::WrittenBinding;
use self::challenge::{WrittenChallenge, challenge};
use self::dynamic::{WrittenDynamic, dynamic};
use self::expose::{WrittenExpose, expose};
use crate::dns::dnssec::key::DnssecAlgorithm;
use crate::dns::dnssec::signer::SigningPolicy;
use crate::dns::wire::name::Name;
use crate::dns::zone::denial::DenialMethod;
use crate::files::clusters::policies::{self, WrittenPolicy, policy};
use crate::files::document::{Table, Value, Wholeness, Written, read as read_document, same_keys};
use crate::files::issue::{Issue, Source};
use crate::files::keys;
use crate::files::server::transfers::{WrittenTransfer, address, transfer};
use crate::files::text::values::{ttl, within};
use crate::files::text::words::{nearest, shown};
use crate::places::cluster::FailbackMode;
use crate::steering::service::Ipv6Mode;

/// A zone's TOML file as it is written: references are still names, not ids.
#[derive(Clone, Debug, Default)]
pub struct SteeringFile {
    /// The services, in the order of the file.
    pub services: Vec<WrittenService>,
    /// The zone's own policies.
    pub policies: Vec<WrittenPolicy>,
    /// The names that ACME clients prove control of.
    pub challenges: Vec<WrittenChallenge>,
    /// Which clusters and nodes have names.
    pub expose: Option<WrittenExpose>,
    /// What transfers of the zone contain.
    pub export: Option<Written<Export>>,
    /// How the zone is signed; `None`: it is not.
    pub dnssec: Option<Written<SigningPolicy>>,
    /// The secondaries; `None`: those of steerdns.toml.
    pub transfer: Option<WrittenTransfer>,
    /// Who writes the zone by UPDATE; `None`: its files are the law.
    pub dynamic: Option<WrittenDynamic>,
    /// Whether all lines of the file are TOML.
    pub wholeness: Wholeness,
}

/// What transfers of a zone contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Export {
    /// The answers as if all nodes were up, except those that the files exclude. The serial is the master file's; that
    /// of a signed zone is the time of the last change.
    #[default]
    Plan,
    /// The current answers; the serial is the time of their last change.
    Health,
}

/// The words of `export`.
const EXPORTS: [(&str, Export); 2] = [("plan", Export::Plan), ("health", Export::Health)];

/// A service as it is written.
#[derive(Clone, Debug)]
pub struct WrittenService {
    /// The owner name of the service.
    pub owner: Written<Name>,
    /// The policy of the service.
    pub policy: ServicePolicy,
    /// The clusters that the service takes from a named policy; `None`: all.
    pub clusters: Option<Written<Vec<Written<Arc<str>>>>>,
    /// The check that decides which nodes are up.
    pub check: Option<Written<Arc<str>>>,
    /// The TTL in seconds. The place of a default is that of the service's key.
    pub ttl_s: Written<u32>,
    /// The most addresses in an answer.
    pub answers: u8,
    /// How many clusters are in an answer.
    pub spread_answers: u8,
    /// The answer while no node is up.
    pub all_down: WrittenAllDown,
    /// The answer to AAAA where some clusters lack IPv6.
    pub ipv6: Option<Ipv6Mode>,
    /// Whether a resolver that sends no client subnet always gets the same addresses.
    pub sticky: bool,
    /// How the service's clients return to a cluster that failed as a whole.
    pub failback: FailbackMode,
    /// The load of one client of the service, relative to other services.
    pub demand: f64,
    /// The accepted time from a node's death to its removal, where that is longer than the TTL.
    pub detect_within: Option<Written<Duration>>,
    /// The HTTPS, SVCB and SRV records of the service.
    pub bindings: Vec<WrittenBinding>,
    /// Whether `expose` made the service, as the name of a cluster.
    pub is_exposed: bool,
}

/// The policy of a service.
#[derive(Clone, Debug)]
pub enum ServicePolicy {
    /// The policy of this name.
    Named(Written<Arc<str>>),
    /// A policy of the service's own, written in its table.
    Inline(Box<WrittenPolicy>),
    /// No policy could be read: an issue tells why.
    Unread,
}

/// The answer while no node is up, as it is written.
#[derive(Clone, Debug)]
pub enum WrittenAllDown {
    /// All nodes of the nearest cluster.
    ServeAll,
    /// SERVFAIL.
    ServFail,
    /// The nodes of the cluster of this name.
    Fallback(Written<Arc<str>>),
}

/// Reads a zone's TOML file.
pub fn read(source: &Arc<Source>, origin: &Name, issues: &mut Vec<Issue>) -> SteeringFile {
    let (file, wholeness) =
        read_document(source, &keys::ZONE, issues, |table, issues| root(table, origin, issues));
    SteeringFile { wholeness, ..file }
}

/// The keys that give a zone names, and what a dynamic zone has in their place.
const NOT_DYNAMIC: [(&str, &str); 3] = [
    (
        "service",
        "`[dynamic.service]` steers the names that clusters write; other services stand in another zone",
    ),
    ("expose", "give the clusters names in another zone"),
    ("challenge", "an ACME client writes its proof here like any record, with a key of `[dynamic]`"),
];

fn root(mut table: Table<'_>, origin: &Name, issues: &mut Vec<Issue>) -> SteeringFile {
    let (dynamic, of_clusters) =
        table.take("dynamic").and_then(|value| dynamic(&value, origin, issues)).unzip();
    for (key, remedy) in NOT_DYNAMIC.into_iter().filter(|_| dynamic.is_some()) {
        table.refuse(key, &format!("`{key}` is not a key of a dynamic zone"), remedy, issues);
    }
    let mut services = table.named("service", issues, |value, issues| service(value, origin, issues));
    services.extend(of_clusters.unwrap_or_default());
    let policies = table.named("policy", issues, policy);
    for shared in ["cluster", "check"] {
        let what = format!("`{shared}` is not a key of a zone's file");
        table.refuse(shared, &what, "clusters and checks stand in clusters.toml", issues);
    }
    let challenges = table.named("challenge", issues, |value, issues| challenge(value, origin, issues));
    let expose = table.take("expose").and_then(|value| expose(&value, issues));
    let export = table.take("export").and_then(|value| Some(value.written(value.word(&EXPORTS, issues)?)));
    let dnssec = table.take("dnssec").and_then(|value| dnssec(&value, issues));
    let transfer = table.table("transfer", "`[transfer]`", issues).map(|table| transfer(table, issues));
    table.finish(issues);
    same_keys(policies.iter().map(|policy| &policy.key), "policy", issues);
    SteeringFile {
        services,
        policies,
        challenges,
        expose,
        export,
        dnssec,
        transfer,
        dynamic,
        wholeness: Wholeness::Whole,
    }
}

/// Reads `[dnssec]`.
fn dnssec(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Written<SigningPolicy>> {
    let mut table = value.table("`[dnssec]`", issues)?;
    let sign = table.flag("sign", issues);
    let algorithm = table.word("algorithm", &DnssecAlgorithm::ALL, issues);
    let is_split = table.word("keys", &[("one", false), ("two", true)], issues);
    let proof = table.word("proof", &DenialMethod::ALL, issues);
    let parent = table.take("parent").map(|value| value.list(issues)).unwrap_or_default();
    let parent = parent.iter().filter_map(|element| address(element, issues)).collect();
    let withdraws = table.flag("withdraw", issues);
    table.finish(issues);
    sign.then(|| {
        value.written(SigningPolicy {
            algorithm,
            has_separate_zsk: is_split,
            denial_method: proof,
            parent_servers: parent,
            withdraw_ds: withdraws,
        })
    })
}

fn service(value: &Value<'_>, origin: &Name, issues: &mut Vec<Issue>) -> Option<WrittenService> {
    let owner = within(value.key, &value.key_at, origin, "a service stands in the file of its zone", issues);
    let mut table = value.named("service", issues)?;
    let ttl_s = ttl(&mut table, &value.key_at, issues);
    let detect_within =
        table.take("detect_within").and_then(|value| Some(value.written(value.duration(issues)?)));
    let check = table.take("check").and_then(|value| value.reference(issues));
    let answers = table.whole("answers", issues);
    let spread_answers = table.whole("spread_answers", issues);
    let all_down = table.take("all_down").and_then(|value| all_down(&value, issues));
    let ipv6 = table.take("ipv6").and_then(|value| value.word(&IPV6, issues));
    let sticky = table.flag("sticky", issues);
    let failback = table.word("failback", &FailbackMode::ALL, issues);
    let demand = table.number("demand", issues);
    // Beside a policy's name `clusters` selects from that policy; without one it is part of a policy of the service's own.
    let clusters = if table.peek("policy").is_some() { table.take("clusters") } else { None };
    let clusters = clusters.map(|value| policies::clusters(&value, issues));
    let policy = policy_of(value, owner.as_ref(), &mut table, issues);
    let bindings = bindings::take(&mut table, owner.as_ref(), issues);
    let what = format!("`alias` is not a key of service `{}`", shown(value.key));
    table.refuse(
        "alias",
        &what,
        "for a CDN, write `[cluster.cdn] target = \"…\"` into clusters.toml and name it in `clusters`; for another service here, give this \
         one the same policy",
        issues,
    );
    split_owner(value, &mut table, issues);
    table.finish(issues);
    Some(WrittenService {
        owner: Written { value: owner?, at: value.key_at.clone() },
        policy,
        clusters,
        check,
        ttl_s,
        answers,
        spread_answers,
        all_down: all_down.unwrap_or(WrittenAllDown::ServeAll),
        ipv6,
        sticky,
        failback,
        demand,
        detect_within,
        bindings,
        is_exposed: false,
    })
}

/// The words of `ipv6`.
const IPV6: [(&str, Ipv6Mode); 2] = [("far", Ipv6Mode::Far), ("off", Ipv6Mode::Off)];

/// Reports `[service.play.eu]`: a name with dots stands in quotes.
fn split_owner(value: &Value<'_>, table: &mut Table<'_>, issues: &mut Vec<Issue>) {
    for (inner, at) in table.strange_tables() {
        let (outer, inner_key) = (shown(value.key), shown(inner));
        let what = format!("`{inner_key}` is not a key of service `{outer}`");
        let remedy = match nearest(inner, ["policy", "all_down", "rule", "spread", "https", "svcb", "srv"]) {
            Some(near) => format!("there is `{near}`"),
            None => format!("a name with dots stands in quotes: `[service.\"{outer}.{inner_key}\"]`"),
        };
        issues.push(Issue::error(at, what).remedy(remedy));
    }
}

fn all_down(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenAllDown> {
    if value.is_table() {
        let mut table = value.table("`all_down`", issues)?;
        let cluster = table.need("fallback", issues).and_then(|value| value.reference(issues));
        table.finish(issues);
        return cluster.map(WrittenAllDown::Fallback);
    }
    let text = value.as_text().unwrap_or_default();
    match text {
        "serve-all" => return Some(WrittenAllDown::ServeAll),
        "servfail" => return Some(WrittenAllDown::ServFail),
        _ => {}
    }
    let issue = value.unfit("`serve-all`, `servfail` or `{ fallback = \"cluster\" }`");
    issues.push(match nearest(text, ["serve-all", "servfail"]) {
        Some(near) => issue.remedy(format!("there is `{near}`")),
        None if text.is_empty() => issue,
        None => issue.remedy(format!("a cluster is written `{{ fallback = \"{}\" }}`", shown(text))),
    });
    None
}

/// A policy by name, or its keys inline; neither means all clusters by nearness.
fn policy_of(
    value: &Value<'_>,
    owner: Option<&Name>,
    table: &mut Table<'_>,
    issues: &mut Vec<Issue>,
) -> ServicePolicy {
    let by_name = table.take("policy");
    let inline_at = table.first_of(&keys::POLICY);
    let key = owner.map_or_else(|| shown(value.key), Name::to_string);
    let key = Written { value: format!("service {key}").into(), at: value.key_at.clone() };
    let inline = policies::keys(table, key, issues);
    match (by_name, inline_at) {
        (None, _) => ServicePolicy::Inline(Box::new(inline)),
        (Some(by_name), None) => {
            by_name.reference(issues).map_or(ServicePolicy::Unread, ServicePolicy::Named)
        }
        (Some(by_name), Some(inline_at)) => {
            let issue = Issue::error(inline_at, "a service names a policy or has a policy's keys, not both");
            issues.push(issue.also(by_name.key_at, "the policy is named here"));
            ServicePolicy::Unread
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> SteeringFile {
        let mut issues = Vec::new();
        let source = Arc::new(Source { path: "zones/live.example.com.toml".into(), text: text.into() });
        let origin = Name::parse("live.example.com.", None).unwrap();
        let file = read(&source, &origin, &mut issues);
        assert!(issues.is_empty(), "{issues:?}");
        file
    }

    #[test]
    fn a_service_may_be_the_apex_a_wildcard_or_absolute() {
        let file = file(
            "[service.\"@\"]\n[service.\"*.play\"]\n[service.\"a.b.live.example.com.\"]\n[service.Ingest]",
        );
        let owners: Vec<String> =
            file.services.iter().map(|service| service.owner.value.to_string()).collect();
        let wanted = [
            "live.example.com.",
            "*.play.live.example.com.",
            "a.b.live.example.com.",
            "ingest.live.example.com.",
        ];
        assert_eq!(owners, wanted);
        assert!(file.services[1].owner.value.is_wildcard());
    }

    #[test]
    fn a_service_that_says_nothing_has_its_defaults() {
        let file = file("[service.play]");
        let play = &file.services[0];
        assert_eq!((play.ttl_s.value, play.answers, play.sticky, play.ipv6), (20, 8, false, None));
        assert!(matches!(play.all_down, WrittenAllDown::ServeAll));
        let ServicePolicy::Inline(policy) = &play.policy else { panic!("inline") };
        assert_eq!(&*policy.key.value, "service play.live.example.com.");
        assert!(policy.clusters.is_none() && policy.ecs);
    }

    #[test]
    fn every_key_of_a_service_is_read() {
        let file = file(
            "[service.play]\npolicy = \"everywhere\"\ncheck = \"edge\"\nttl = \"1m\"\nanswers = 2\nsticky = true\n\
             ipv6 = \"off\"\nall_down = { fallback = \"sin\" }\ndetect_within = \"90s\"",
        );
        let play = &file.services[0];
        assert!(matches!(&play.policy, ServicePolicy::Named(key) if &*key.value == "everywhere"));
        assert!(matches!(&play.all_down, WrittenAllDown::Fallback(key) if &*key.value == "sin"));
        assert_eq!(
            (play.ttl_s.value, play.answers, play.sticky, play.ipv6),
            (60, 2, true, Some(Ipv6Mode::Off))
        );
        assert_eq!(play.detect_within.as_ref().map(|within| within.value), Some(Duration::from_secs(90)));
    }
}
