//! Parses steering policies, which rank clusters for each client. They appear in clusters.toml, in a zone's
//! TOML file, or inline in a service.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::clusters::shares::{RawShare, parse_share};
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceSpan};
use crate::document::{ConfigValue, SpannedValue, TableReader, reject_duplicates};
use crate::text::geo_codes;
use crate::text::networks;
use steerdns_core::steering::distance::DistanceModel;
use steerdns_core::steering::rules::{ClientMatch, QualityWeight, RuleKind, SpreadPrefixLen};
use steerdns_core::topology::geo::location::Prefix;

/// A parsed policy. Clusters are still names, not IDs, and referenced files have not been read.
#[derive(Clone, Debug)]
pub struct RawPolicy {
    /// The policy's name. An inline policy is named `service <owner>` and has the span of the service's key.
    pub key: SpannedValue<Arc<str>>,
    /// The clusters that the policy may choose; `None`: all.
    pub clusters: Option<SpannedValue<Vec<SpannedValue<Arc<str>>>>>,
    /// The rules, in file order.
    pub rules: Vec<RawRule>,
    /// How the policy divides clients among clusters.
    pub share: Option<RawShare>,
    /// The widest network whose clients share a slot.
    pub spread: SpreadPrefixLen,
    /// Whether EDNS Client Subnet is used.
    pub ecs: bool,
    /// How distances to clusters are measured.
    pub distance: DistanceModel,
    /// The file with measured round-trip times.
    pub rtt: Option<SpannedValue<PathBuf>>,
    /// How much faster than the nearest cluster another one must be in `rtt` before measured times replace
    /// estimates.
    pub rtt_margin: Duration,
    pub cdn_after: Duration,
    /// How a degraded path to a cluster affects its rank; `None`: not at all.
    pub quality: Option<QualityWeight>,
}

impl RawPolicy {
    /// Creates a policy without rules, which sends each client to the nearest of `clusters`.
    pub(crate) fn by_distance(
        key: SpannedValue<Arc<str>>,
        clusters: SpannedValue<Vec<SpannedValue<Arc<str>>>>,
        distance: DistanceModel,
    ) -> RawPolicy {
        RawPolicy {
            key,
            clusters: Some(clusters),
            rules: Vec::new(),
            share: None,
            spread: SpreadPrefixLen::default(),
            ecs: true,
            distance,
            rtt: None,
            rtt_margin: Duration::ZERO,
            cdn_after: Duration::from_millis(70),
            quality: None,
        }
    }
}

/// A parsed policy rule.
#[derive(Clone, Debug)]
pub struct RawRule {
    pub span: SourceSpan,
    /// The clients that the rule matches, excluding those in `prefix_file`.
    pub from: ClientMatch,
    /// The prefixes in `from`, with their spans.
    pub prefixes: Vec<SpannedValue<Prefix>>,
    /// A file with more prefixes.
    pub prefix_file: Option<SpannedValue<PathBuf>>,
    /// Whether the rule matches all clients: `from` is missing or empty.
    pub is_catch_all: bool,
    /// The clusters that the rule names.
    pub order: RawClusterOrder,
    /// The index ranges of `order` that are nested lists. Within each range, clusters are ranked by distance.
    pub distance_groups: Vec<Range<usize>>,
    /// How the rule divides its clients among clusters; `None` inherits the policy's share.
    pub share: Option<RawShare>,
    /// The clusters or regions that rank last.
    pub avoid: Vec<SpannedValue<Arc<str>>>,
    pub kind: RuleKind,
}

/// The clusters of a rule, named by key or region.
#[derive(Clone, Debug)]
pub enum RawClusterOrder {
    /// `prefer`: these clusters first.
    Prefer(Vec<SpannedValue<Arc<str>>>),
    /// `only`: these clusters and no others, with the span of the whole list.
    Only(SpannedValue<Vec<SpannedValue<Arc<str>>>>),
    /// The rule has neither `prefer` nor `only`, or both. An error has been reported.
    Invalid,
}

impl RawClusterOrder {
    /// Returns an empty slice if the rule is invalid.
    pub(crate) fn clusters(&self) -> &[SpannedValue<Arc<str>>] {
        match self {
            RawClusterOrder::Prefer(clusters) => clusters,
            RawClusterOrder::Only(clusters) => &clusters.value,
            RawClusterOrder::Invalid => &[],
        }
    }
}

pub(crate) fn parse_policy(value: &ConfigValue<'_>) -> Option<RawPolicy> {
    let key = value.parse_key_as_label("policy");
    let mut table = value.parse_named_table("policy")?;
    let policy = parse_policy_settings(&mut table, key);
    table.finish();
    Some(policy)
}

/// `table` is a `[policy.…]` table, or a service's table with the settings inline.
pub(crate) fn parse_policy_settings(table: &mut TableReader<'_>, key: SpannedValue<Arc<str>>) -> RawPolicy {
    let clusters = table.take("clusters").map(|value| parse_cluster_list(&value));
    let clusters = clusters.filter(|clusters| !clusters.value.is_empty());
    let spread = parse_spread(table);
    let ecs = table.take_bool("ecs");
    let distance = table.take_enum("distance", &DistanceModel::ALL);
    let rtt = table.take("rtt").and_then(|value| value.parse_path());
    let margin = table.peek("rtt_margin");
    let rtt_margin = table.take_duration("rtt_margin");
    if let Some(value) = margin
        && rtt.is_none()
    {
        let diagnostic =
            Diagnostic::warning(value.key_span, "`rtt_margin` has no effect without an RTT table");
        table.report(diagnostic.with_hint("add `rtt = \"…\"`, or remove `rtt_margin`"));
    }
    let cdn_after = table.take_duration("cdn_after");
    let quality = table.take("quality").and_then(|value| parse_quality_weight(&value));
    let share = table.take("share").and_then(|value| parse_share(&value));
    let rules = table.take_list("rule", parse_rule);
    warn_unreachable_rules(&rules, table.diagnostics());
    RawPolicy { key, clusters, rules, share, spread, ecs, distance, rtt, rtt_margin, cdn_after, quality }
}

/// Parses `quality`. `{}` selects the defaults.
fn parse_quality_weight(value: &ConfigValue<'_>) -> Option<QualityWeight> {
    let mut table = value.parse_table("`quality`")?;
    let weight = table.take_number("weight") as f32;
    let tolerate_ms = table.take_number("tolerate_ms") as f32;
    table.finish();
    Some(QualityWeight { weight, tolerate_ms })
}

/// Warns about a rule that follows a catch-all rule.
fn warn_unreachable_rules(rules: &[RawRule], diagnostics: &DiagnosticSink) {
    let mut ordered = rules.iter().filter(|rule| rule.kind == RuleKind::Order);
    let Some(catch_all) = ordered.find(|rule| rule.is_catch_all) else { return };
    if let Some(next) = ordered.next() {
        let diagnostic =
            Diagnostic::warning(next.span.clone(), "unreachable rule: an earlier rule matches all clients");
        diagnostics.push(
            diagnostic
                .with_related(catch_all.span.clone(), "this rule has no `from` conditions")
                .with_hint("the first matching rule applies; move the catch-all rule to the end"),
        );
    }
}

/// Parses a list of cluster names, and reports duplicates.
pub(crate) fn parse_cluster_list(value: &ConfigValue<'_>) -> SpannedValue<Vec<SpannedValue<Arc<str>>>> {
    let elements = value.parse_list();
    let clusters = elements.iter().filter_map(|element| element.parse_reference()).collect();
    value.with_span(reject_duplicates(clusters, value.diagnostics()))
}

fn parse_spread(policy: &mut TableReader<'_>) -> SpreadPrefixLen {
    let mut table = policy.take_table_or_default("spread");
    let spread = SpreadPrefixLen { ipv4: table.take_integer("ipv4"), ipv6: table.take_integer("ipv6") };
    table.finish();
    spread
}

/// Returns `None` only if `value` is not a table.
fn parse_rule(value: &ConfigValue<'_>) -> Option<RawRule> {
    let mut table = value.parse_table("a rule")?;
    let span = table.span().clone();
    let mut rule = RawRule {
        span: span.clone(),
        from: ClientMatch::default(),
        prefixes: Vec::new(),
        prefix_file: None,
        is_catch_all: true,
        order: RawClusterOrder::Invalid,
        distance_groups: Vec::new(),
        share: None,
        avoid: Vec::new(),
        kind: RuleKind::Order,
    };
    if let Some(value) = table.take("from") {
        parse_rule_match(&value, &mut rule);
    }

    let mut take_order = |key: &'static str| {
        let value = table.take(key)?;
        let (clusters, distance_groups) = parse_cluster_order(&value);
        rule.distance_groups = distance_groups;
        Some((value.key_span.clone(), clusters))
    };
    let prefer = take_order("prefer");
    let only = take_order("only");

    let raw_share = table.take("share");
    rule.share = raw_share.as_ref().and_then(parse_share);
    let avoid = table.take("avoid");
    rule.avoid = avoid.as_ref().map(|value| parse_cluster_list(value).value).unwrap_or_default();

    rule.order = match (prefer, only) {
        (Some((_, prefer)), None) => RawClusterOrder::Prefer(prefer.value),
        (None, Some((_, only))) => RawClusterOrder::Only(only),
        (Some((prefer, _)), Some((only, _))) => {
            let diagnostic = Diagnostic::error(only, "a rule cannot have both `prefer` and `only`");
            value.report(diagnostic.with_related(prefer, "`prefer` is set here"));
            RawClusterOrder::Invalid
        }
        (None, None) if raw_share.is_some() => RawClusterOrder::Prefer(Vec::new()),
        (None, None) if avoid.is_some() => {
            rule.kind = RuleKind::Avoid;
            RawClusterOrder::Prefer(Vec::new())
        }
        (None, None) => {
            table.report_missing("prefer");
            RawClusterOrder::Invalid
        }
    };
    table.finish();
    Some(rule)
}

type SpannedKeys = Vec<SpannedValue<Arc<str>>>;

/// Flattens an order such as `[["fra", "ams"], "iad"]` without duplicates. Also returns the index ranges of
/// the nested lists.
fn parse_cluster_order(value: &ConfigValue<'_>) -> (SpannedValue<SpannedKeys>, Vec<Range<usize>>) {
    let mut keys = SpannedKeys::new();
    let mut distance_groups = Vec::new();
    for element in value.parse_list() {
        if !element.is_list() {
            keys.extend(element.parse_reference());
            continue;
        }
        let group = element.parse_list();
        let first = keys.len();
        keys.extend(group.iter().filter_map(|element| element.parse_reference()));
        if keys.len() > first + 1 {
            distance_groups.push(first..keys.len());
        }
    }
    (value.with_span(reject_duplicates(keys, value.diagnostics())), distance_groups)
}

fn parse_rule_match(value: &ConfigValue<'_>, rule: &mut RawRule) {
    let Some(mut table) = value.parse_table("`from`") else { return };
    (rule.from, rule.prefixes) = parse_client_match(&mut table);
    rule.prefix_file = table.take("prefix_file").and_then(|value| value.parse_path());
    let span = table.span().clone();
    rule.is_catch_all = table.is_empty();
    if table.is_empty() {
        let diagnostic = Diagnostic::warning(span, "`from` is empty, so this rule matches all clients");
        value.report(diagnostic.with_hint("remove `from` if the rule is meant to match all clients"));
    }
    table.finish();
}

/// Returns the match, and its prefixes with their spans.
pub(crate) fn parse_client_match(table: &mut TableReader<'_>) -> (ClientMatch, Vec<SpannedValue<Prefix>>) {
    let parse_spanned_prefix =
        |element: &ConfigValue<'_>| networks::parse_prefix(element).map(|prefix| element.with_span(prefix));
    let prefixes = table.take_list("prefix", parse_spanned_prefix);
    let from = ClientMatch {
        continents: table.take_list("continent", geo_codes::parse_continent),
        countries: table.take_list("country", geo_codes::parse_country),
        subdivisions: table.take_list("subdivision", geo_codes::parse_subdivision),
        asns: table.take_list("asn", geo_codes::parse_asn),
        prefixes: (!prefixes.is_empty()).then(|| prefixes.iter().map(|prefix| prefix.value).collect()),
    };
    (from, prefixes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clusters;
    use crate::diagnostic::SourceFile;

    fn parse_valid_policy(text: &str) -> RawPolicy {
        let mut diagnostics = Vec::new();
        let source = Arc::new(SourceFile { path: "zones/clusters.toml".into(), text: text.into() });
        let mut file = clusters::parse_clusters_config(&source, &mut diagnostics);
        assert!(diagnostics.is_empty(), "{diagnostics:?}");
        file.policies.remove(0)
    }

    #[test]
    fn parses_all_rule_keys_in_order() {
        let policy = parse_valid_policy(
            "[policy.p]\nspread = { ipv6 = 48 }\necs = false\nrtt = \"../geoip/rtt.csv\"\nrtt_margin = \"5ms\"\n\
             [[policy.p.rule]]\nfrom = { continent = [\"as\"], country = [\"id\", \"MY\"], subdivision = [\"US-CA\"], \
             asn = [7713], prefix = [\"192.0.2.0/24\"], prefix_file = \"telco.txt\" }\nprefer = [\"jkt\", \"sin\"]\n\
             [[policy.p.rule]]\nonly = [\"jkt\", [\"sin\", \"bkk\"]]",
        );
        assert_eq!(policy.spread, SpreadPrefixLen { ipv4: 16, ipv6: 48 });
        assert!(!policy.ecs && policy.clusters.is_none());
        assert_eq!(policy.rtt.as_ref().map(|rtt| rtt.value.clone()), Some("zones/../geoip/rtt.csv".into()));
        assert_eq!(policy.rtt_margin, Duration::from_millis(5));
        let [first, last] = &policy.rules[..] else { panic!("expected two rules") };
        assert_eq!(format!("{:?}", first.from.countries), "[ID, MY]");
        assert_eq!(first.from.asns, [7713]);
        assert_eq!(
            (first.from.continents.len(), first.from.subdivisions.len(), first.from.listed_prefixes().len()),
            (1, 1, 1)
        );
        assert!(first.prefix_file.is_some() && !first.is_catch_all && last.is_catch_all);
        assert!(matches!(&first.order, RawClusterOrder::Prefer(keys) if keys.len() == 2));
        assert!(matches!(&last.order, RawClusterOrder::Only(keys) if keys.value.len() == 3));
        assert_eq!((first.distance_groups.len(), &last.distance_groups[..]), (0, &[1..3][..]));
    }
}
