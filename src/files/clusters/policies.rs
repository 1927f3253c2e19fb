//! Policies: which clusters, in which order, for whom; in clusters.toml, in a zone's file, or inline in a service.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::files::clusters::shares::{WrittenShare, share};
use crate::files::document::{Table, Value, Written, each_once};
use crate::files::issue::{At, Issue};
use crate::files::text::codes;
use crate::files::text::networks;
use crate::places::geo::location::Prefix;
use crate::steering::rules::{ClientMatch, QualityWeight, SpreadPrefixLen};

/// A policy as it is written: clusters are still names, not ids, and the files that it names are not read yet.
#[derive(Clone, Debug)]
pub struct WrittenPolicy {
    /// The policy's name. An inline policy is called `service <owner>`, and is written at the service's key.
    pub key: Written<Arc<str>>,
    /// The clusters that the policy may choose; `None`: all.
    pub clusters: Option<Written<Vec<Written<Arc<str>>>>>,
    /// The rules, in the order of the file.
    pub rules: Vec<WrittenRule>,
    /// How the policy divides clients among clusters.
    pub share: Option<WrittenShare>,
    /// The widest network whose clients share a slot.
    pub spread: SpreadPrefixLen,
    /// Whether EDNS Client Subnet is used.
    pub ecs: bool,
    /// The table of measured round-trip times.
    pub rtt: Option<Written<PathBuf>>,
    /// By how much another cluster must beat the nearest one in `rtt` before measured times replace estimates.
    pub rtt_margin: Duration,
    /// How a degraded path to a cluster affects its rank; `None`: not at all.
    pub quality: Option<QualityWeight>,
}

impl WrittenPolicy {
    /// The policy that gives each client the nearest of these clusters.
    pub fn nearest(key: Written<Arc<str>>, clusters: Written<Vec<Written<Arc<str>>>>) -> WrittenPolicy {
        WrittenPolicy {
            key,
            clusters: Some(clusters),
            rules: Vec::new(),
            share: None,
            spread: SpreadPrefixLen::default(),
            ecs: true,
            rtt: None,
            rtt_margin: Duration::ZERO,
            quality: None,
        }
    }
}

/// A rule as it is written.
#[derive(Clone, Debug)]
pub struct WrittenRule {
    /// Where the rule begins.
    pub at: At,
    /// The clients that the rule matches, but for those of `prefix_file`.
    pub from: ClientMatch,
    /// The prefixes of `from`, and where each is written.
    pub prefixes: Vec<Written<Prefix>>,
    /// The file of further prefixes.
    pub prefix_file: Option<Written<PathBuf>>,
    /// Whether the rule matches all clients: `from` is missing or empty.
    pub is_for_everyone: bool,
    /// The clusters that the rule names.
    pub order: WrittenOrder,
    /// The index ranges of `order` that are written as lists within the list. Of each, the nearest cluster comes first.
    pub nearest: Vec<Range<usize>>,
    /// How the rule divides its clients among clusters; `None`: as the policy does.
    pub share: Option<WrittenShare>,
}

/// The clusters of a rule, by their keys or their regions.
#[derive(Clone, Debug)]
pub enum WrittenOrder {
    /// `prefer`: these clusters first.
    Prefer(Vec<Written<Arc<str>>>),
    /// `only`: these clusters and no others; with the place of the whole list.
    Only(Written<Vec<Written<Arc<str>>>>),
    /// Neither `prefer` nor `only`, or both: an issue tells why.
    Unread,
}

impl WrittenOrder {
    /// The clusters that the rule names.
    pub fn clusters(&self) -> &[Written<Arc<str>>] {
        match self {
            WrittenOrder::Prefer(clusters) => clusters,
            WrittenOrder::Only(clusters) => &clusters.value,
            WrittenOrder::Unread => &[],
        }
    }
}

/// Reads `[policy.…]`.
pub fn policy(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenPolicy> {
    let key = value.label("policy", issues);
    let mut table = value.named("policy", issues)?;
    let policy = keys(&mut table, key, issues);
    table.finish(issues);
    Some(policy)
}

/// Takes the keys of a policy from a table.
pub fn keys(table: &mut Table<'_>, key: Written<Arc<str>>, issues: &mut Vec<Issue>) -> WrittenPolicy {
    let clusters = table.take("clusters").map(|value| clusters(&value, issues));
    let clusters = clusters.filter(|clusters| !clusters.value.is_empty());
    let spread = spread(table, issues);
    let ecs = table.flag("ecs", issues);
    let rtt = table.take("rtt").and_then(|value| value.path(issues));
    let margin = table.peek("rtt_margin");
    let rtt_margin = table.duration("rtt_margin", issues);
    if let Some(value) = margin.filter(|_| rtt.is_none()) {
        let issue = Issue::warning(value.key_at, "`rtt_margin` does nothing without a table");
        issues.push(issue.remedy("add `rtt = \"…\"`, or leave it out"));
    }
    let quality = table.take("quality").and_then(|value| quality(&value, issues));
    let share = table.take("share").and_then(|value| share(&value, issues));
    let rules = table.take("rule").map(|value| value.list(issues)).unwrap_or_default();
    let rules: Vec<WrittenRule> = rules.iter().filter_map(|value| rule(value, issues)).collect();
    warn_of_unreached(&rules, issues);
    WrittenPolicy { key, clusters, rules, share, spread, ecs, rtt, rtt_margin, quality }
}

/// Reads `quality`; `{}` stands for its defaults.
fn quality(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<QualityWeight> {
    let mut table = value.table("`quality`", issues)?;
    let weight = table.number("weight", issues) as f32;
    let tolerate_ms = table.number("tolerate_ms", issues) as f32;
    table.finish(issues);
    Some(QualityWeight { weight, tolerate_ms })
}

fn warn_of_unreached(rules: &[WrittenRule], issues: &mut Vec<Issue>) {
    let Some(last) = rules.iter().position(|rule| rule.is_for_everyone) else { return };
    if let Some(next) = rules.get(last + 1) {
        let issue = Issue::warning(next.at.clone(), "this rule never matches: one before it is for everyone");
        issues.push(issue.also(rules[last].at.clone(), "it has no `from`").remedy("the first match wins"));
    }
}

/// Names of clusters, each once.
pub(in crate::files) fn clusters(
    value: &Value<'_>,
    issues: &mut Vec<Issue>,
) -> Written<Vec<Written<Arc<str>>>> {
    let elements = value.list(issues);
    let clusters = elements.iter().filter_map(|element| element.reference(issues)).collect();
    value.written(each_once(clusters, issues))
}

fn spread(policy: &mut Table<'_>, issues: &mut Vec<Issue>) -> SpreadPrefixLen {
    let mut table = policy.part("spread", issues);
    let spread = SpreadPrefixLen { ipv4: table.whole("ipv4", issues), ipv6: table.whole("ipv6", issues) };
    table.finish(issues);
    spread
}

fn rule(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenRule> {
    let mut table = value.table("a rule", issues)?;
    let at = table.at().clone();
    let mut rule = WrittenRule {
        at: at.clone(),
        from: ClientMatch::default(),
        prefixes: Vec::new(),
        prefix_file: None,
        is_for_everyone: true,
        order: WrittenOrder::Unread,
        nearest: Vec::new(),
        share: None,
    };
    if let Some(value) = table.take("from") {
        from(&value, &mut rule, issues);
    }
    let mut order = |key: &'static str, issues: &mut Vec<Issue>| {
        let value = table.take(key)?;
        let (clusters, nearest) = ordered(&value, issues);
        rule.nearest = nearest;
        Some((value.key_at.clone(), clusters))
    };
    let (prefer, only) = (order("prefer", issues), order("only", issues));
    let shared = table.take("share");
    rule.share = shared.as_ref().and_then(|value| share(value, issues));
    rule.order = match (prefer, only) {
        (Some((_, prefer)), None) => WrittenOrder::Prefer(prefer.value),
        (None, Some((_, only))) => WrittenOrder::Only(only),
        (Some((prefer, _)), Some((only, _))) => {
            let issue = Issue::error(only, "a rule has `prefer` or `only`, not both");
            issues.push(issue.also(prefer, "`prefer` is here"));
            WrittenOrder::Unread
        }
        (None, None) if shared.is_some() => WrittenOrder::Prefer(Vec::new()),
        (None, None) => {
            table.missing("prefer", issues);
            WrittenOrder::Unread
        }
    };
    table.finish(issues);
    Some(rule)
}

/// Keys of clusters, as they are written.
type Keys = Vec<Written<Arc<str>>>;

/// Clusters in an order, none twice, and the runs that are written as lists within the list: `[["fra", "ams"], "iad"]`.
fn ordered(value: &Value<'_>, issues: &mut Vec<Issue>) -> (Written<Keys>, Vec<Range<usize>>) {
    let (mut all, mut nearest) = (Keys::new(), Vec::new());
    for element in value.list(issues) {
        if !element.is_list() {
            all.extend(element.reference(issues));
            continue;
        }
        let group = element.list(issues);
        let first = all.len();
        all.extend(group.iter().filter_map(|element| element.reference(issues)));
        nearest.extend((all.len() > first + 1).then_some(first..all.len()));
    }
    (value.written(each_once(all, issues)), nearest)
}

fn from(value: &Value<'_>, rule: &mut WrittenRule, issues: &mut Vec<Issue>) {
    let Some(mut table) = value.table("`from`", issues) else { return };
    (rule.from, rule.prefixes) = whom(&mut table, issues);
    rule.prefix_file = table.take("prefix_file").and_then(|value| value.path(issues));
    let at = table.at().clone();
    rule.is_for_everyone = table.is_empty();
    if table.is_empty() {
        let issue = Issue::warning(at, "`from` is empty: this rule is for everyone");
        issues.push(issue.remedy("leave `from` out to say so"));
    }
    table.finish(issues);
}

/// Takes the keys that match clients, and returns them; the prefixes also with where each is written.
pub(in crate::files) fn whom(
    table: &mut Table<'_>,
    issues: &mut Vec<Issue>,
) -> (ClientMatch, Vec<Written<Prefix>>) {
    fn all<'d, T>(
        table: &mut Table<'d>,
        key: &'static str,
        issues: &mut Vec<Issue>,
        read: impl Fn(&Value<'d>, &mut Vec<Issue>) -> Option<T>,
    ) -> Vec<T> {
        let elements = table.take(key).map(|value| value.list(issues)).unwrap_or_default();
        elements.iter().filter_map(|element| read(element, issues)).collect()
    }
    let written = |element: &Value<'_>, issues: &mut Vec<Issue>| {
        networks::prefix(element, issues).map(|prefix| element.written(prefix))
    };
    let prefixes = all(table, "prefix", issues, written);
    let from = ClientMatch {
        continents: all(table, "continent", issues, codes::continent),
        countries: all(table, "country", issues, codes::country),
        subdivisions: all(table, "subdivision", issues, codes::subdivision),
        asns: all(table, "asn", issues, codes::asn),
        prefixes: prefixes.iter().map(|prefix| prefix.value).collect(),
    };
    (from, prefixes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::clusters;
    use crate::files::issue::Source;

    fn policy(text: &str) -> WrittenPolicy {
        let mut issues = Vec::new();
        let source = Arc::new(Source { path: "zones/clusters.toml".into(), text: text.into() });
        let mut file = clusters::read(&source, &mut issues);
        assert!(issues.is_empty(), "{issues:?}");
        file.policies.remove(0)
    }

    #[test]
    fn rules_are_read_in_order_with_all_their_keys() {
        let policy = policy(
            "[policy.p]\nspread = { ipv6 = 48 }\necs = false\nrtt = \"../geoip/rtt.csv\"\nrtt_margin = \"5ms\"\n\
             [[policy.p.rule]]\nfrom = { continent = [\"as\"], country = [\"id\", \"MY\"], subdivision = [\"US-CA\"], \
             asn = [7713], prefix = [\"192.0.2.0/24\"], prefix_file = \"telco.txt\" }\nprefer = [\"jkt\", \"sin\"]\n\
             [[policy.p.rule]]\nonly = [\"jkt\", [\"sin\", \"bkk\"]]",
        );
        assert_eq!(policy.spread, SpreadPrefixLen { ipv4: 16, ipv6: 48 });
        assert!(!policy.ecs && policy.clusters.is_none());
        assert_eq!(policy.rtt.as_ref().map(|rtt| rtt.value.clone()), Some("zones/../geoip/rtt.csv".into()));
        assert_eq!(policy.rtt_margin, Duration::from_millis(5));
        let [first, last] = &policy.rules[..] else { panic!("two rules") };
        assert_eq!(format!("{:?}", first.from.countries), "[ID, MY]");
        assert_eq!(first.from.asns, [7713]);
        assert_eq!(
            (first.from.continents.len(), first.from.subdivisions.len(), first.from.prefixes.len()),
            (1, 1, 1)
        );
        assert!(first.prefix_file.is_some() && !first.is_for_everyone && last.is_for_everyone);
        assert!(matches!(&first.order, WrittenOrder::Prefer(keys) if keys.len() == 2));
        assert!(matches!(&last.order, WrittenOrder::Only(keys) if keys.value.len() == 3));
        assert_eq!((first.nearest.len(), &last.nearest[..]), (0, &[1..3][..]));
    }
}
