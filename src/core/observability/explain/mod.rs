//! Explains an answer by running the code that answers queries and reporting the reason for each step.

mod addresses;
mod dominant_prefix;
mod ranking;
mod selection;
mod short;
mod ttl;

use std::fmt::{self, Write as _};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde::Serialize;

use self::dominant_prefix::find_dominant_part;
pub use self::ranking::{ExplainedCluster, ExplainedNode};
use self::ranking::{ExplainedPath, explain_ranked_list};
use self::selection::{AnswerSelection, MappedQuery};
use self::ttl::explain_ttl;
use crate::authority::plan::{ClientMapping, Plan, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::view::ServiceView;
use crate::base::text::format_count;
use crate::dns::wire::edns::ClientSubnet;
use crate::dns::wire::name::Name;
use crate::health::quality::PathQualityByFamily;
use crate::observability::full_nodes::FULL_NODE_NOTICE;
use crate::steering::choose::{ChoiceReason, ClusterChoice, NoClusterReason};
use crate::steering::client::{AddressSource, SteeringClient};
use crate::steering::rank::{ClientRanking, rank_clusters};
use crate::steering::ranker::CostBasis;
use crate::steering::rules::{Policy, RttRow, RttSource, RuleOrder};
use crate::steering::service::Service;
use crate::topology::cluster::{ClusterId, IpFamily};
use crate::topology::geo::location::{GeoLocation, GeoPoint, Precision};
use crate::topology::geo::sources::{SourceLookup, SourceRole};
use crate::topology::geo::subnet_locations::{SubnetLocations, SubnetSegment};

/// How many clusters after those in the answer a brief explanation lists, to show where a failover would lead.
const NEXT_CLUSTERS_LISTED: usize = 2;

/// Everything that led to an answer.
#[derive(Clone, Debug, Default, Serialize)]
pub struct AnswerExplanation {
    pub service: String,
    /// `A` or `AAAA`; `CNAME` for a service that may point to an external target.
    pub family: &'static str,
    pub policy: String,
    /// The address for which the answer was chosen, and whether it is the client's or the resolver's.
    pub client: String,
    /// The addresses that the source data, location and rule refer to, if the addresses in the client's /24
    /// or /56 differ; otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub follows: String,
    /// What each geolocation source has for the address that determines the answer.
    #[serde(rename = "known")]
    pub source_data: Vec<String>,
    /// The merged location; empty if the geolocation sources were not read.
    pub place: String,
    /// Why the geolocation sources were not read; empty if they were.
    #[serde(rename = "unknown")]
    pub location_error: String,
    pub rule: String,
    /// Starts with `#1` instead of `rule 1`, for a line that is already labeled `rule`.
    #[serde(skip)]
    pub short_rule: String,
    /// What the costs are based on; empty if the geolocation sources were not read.
    pub basis: String,
    /// The ranked list, best first.
    pub list: Vec<ExplainedCluster>,
    /// The client's slot, 0..64.
    pub slot: u8,
    /// The zero-based rank at which load balancing starts this slot.
    #[serde(rename = "begins")]
    pub start_rank: u8,
    /// The ECS SCOPE PREFIX-LENGTH.
    pub scope: u8,
    pub scope_why: String,
    /// The chosen cluster, or `None` for SERVFAIL or NODATA, as `reason` says.
    pub cluster: Option<String>,
    /// The reason for that cluster: `first`, `next`, …
    pub reason: &'static str,
    /// The clusters that `spread_answers` or load balancing adds to the answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_clusters: Vec<String>,
    /// The number of slots of each cluster, if load balancing divides this resolver's clients.
    #[serde(skip)]
    pub divided_among: Vec<(String, u8)>,
    /// The traffic-split bucket that a `share` assigns to this client; empty if no share applies.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub share: String,
    /// The CNAME target, if the service answers with a CNAME.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The addresses in the answer; empty if the CNAME points to an external target.
    pub answer: Vec<IpAddr>,
    /// All addresses that the client can get, if they differ from query to query. `answer` is then only an example.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rotates_among: Vec<IpAddr>,
    pub ttl_s: u32,
    pub ttl_why: String,
    /// Whether the answer has records with a lower TTL than the service's.
    #[serde(skip)]
    pub is_ttl_reduced: bool,
}

/// Extra data for explanations that the snapshot lacks, because answering does not need it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExplainContext<'b> {
    /// The locations around the client's address, or `None` if the geolocation sources were not read.
    pub vicinity: Option<&'b SubnetLocations>,
    /// The path measurements of each cluster, if any.
    pub paths: &'b [PathQualityByFamily],
    /// The current Unix time, used to show the age of measurements. If `None`, the age is omitted.
    pub unix_time: Option<Duration>,
    /// Needed for a service that answers with a CNAME, whose route is the same for all record types.
    pub is_aaaa_query: bool,
}

pub fn explain_route(
    snapshot: &Snapshot,
    route: &ServiceRoute,
    subnet: Option<&ClientSubnet>,
    peer: IpAddr,
    now: Instant,
    context: &ExplainContext<'_>,
) -> AnswerExplanation {
    explain_name(snapshot.service_view(route), snapshot.plan.route_name(route), subnet, peer, now, context)
}

pub fn explain_name(
    view: ServiceView<'_>,
    name: &Name,
    subnet: Option<&ClientSubnet>,
    peer: IpAddr,
    now: Instant,
    context: &ExplainContext<'_>,
) -> AnswerExplanation {
    let ServiceView { snapshot, route, nodes } = view;
    let plan = &*snapshot.plan;
    let service = plan.service(route.service);
    let policy = plan.policy(service.policy);

    let client = plan.identify_client(route, subnet, peer);
    let placement = plan.map_client(route, &client);
    let locating_resolver = plan.resolver_fallback_client(route, &client);

    let query = MappedQuery {
        view,
        mapping: placement,
        source: client.source,
        subnet,
        peer,
        is_aaaa_query: context.is_aaaa_query,
    };
    let AnswerSelection { result, cname_target, choices, addresses, slot_counts, divided_ttl } =
        query.select_answer(now);
    let cluster_key = |choice: &ClusterChoice| plan.inventory.cluster(choice.cluster).key.to_string();

    let dominant = context.vicinity.map(|vicinity| {
        let has_family = |id: &ClusterId| plan.inventory.cluster(*id).may_have_family(route.family);
        let candidates: Vec<_> = policy.clusters.iter().copied().filter(has_family).collect();
        let rank = |patch: &SubnetSegment, address| {
            rank_clusters(policy, &candidates, &plan.inventory, &patch.location, address)
        };
        find_dominant_part(
            vicinity,
            &locating_resolver.unwrap_or(client),
            policy,
            &plan.map(route.map).policy_map,
            rank,
        )
    });
    let (patch, ranking) = dominant.as_ref().map(|dominant| (dominant.patch, &dominant.ranking)).unzip();

    let path_for = |id: ClusterId| {
        let path = context.paths.get(usize::from(id.0)).and_then(|paths| paths[route.family as usize]);
        policy.quality.zip(path).map(|(quality, measure)| ExplainedPath { quality, measure })
    };
    let divided_among: Vec<_> =
        slot_counts.iter().map(|(choice, count)| (cluster_key(choice), *count)).collect();
    let mut list = explain_ranked_list(view, &placement, result.ok(), ranking, path_for, now);
    for entry in list.iter_mut().filter(|entry| divided_among.iter().any(|(key, _)| *key == entry.cluster)) {
        entry.skipped = None;
    }

    let ttl = explain_ttl(view, &placement, client.source, result, divided_ttl, now);
    let share = plan.find_share_group(route, &client).map(|(part, group)| {
        let first = group.buckets.start;
        let last = group.buckets.end - 1;
        format!(
            "the client is in bucket {part} of 1000; clients in buckets {first} to {last} prefer `{}`",
            group.name
        )
    });

    AnswerExplanation {
        service: if nodes.is_some() { name } else { plan.route_name(route) }.to_string(),
        family: view.rtype_name(),
        share: share.unwrap_or_default(),
        target: cname_target.map(ToString::to_string),
        policy: service.policy_key.to_string(),
        client: match locating_resolver {
            Some(resolver) => {
                format!("{} (resolver address; the client subnet has no known location)", resolver.address)
            }
            None => describe_client(&client, subnet, policy, plan.is_ecs_ignored_from(peer)),
        },
        follows: dominant.as_ref().map(|dominant| dominant.description.clone()).unwrap_or_default(),
        source_data: patch
            .map(|patch| patch.sources.iter().map(format_source_data).collect())
            .unwrap_or_default(),
        place: patch.map(|patch| format_location(&patch.location)).unwrap_or_default(),
        rule: ranking.map(|ranking| describe_rule(plan, service, ranking, "rule ")).unwrap_or_default(),
        short_rule: ranking.map(|ranking| describe_rule(plan, service, ranking, "#")).unwrap_or_default(),
        basis: ranking
            .map(|ranking| describe_cost_basis(policy, ranking, context.unix_time))
            .unwrap_or_default(),
        location_error: String::new(),
        list,
        divided_among,
        slot: placement.slot,
        start_rank: snapshot.current_ranking(route, &placement).1,
        scope: if subnet.is_some() { placement.scope_len } else { 0 },
        scope_why: describe_scope(&client, subnet, &placement),
        cluster: choices.first().map(cluster_key),
        other_clusters: choices.iter().skip(1).map(cluster_key).collect(),
        reason: result.map_or_else(NoClusterReason::name, |choice| choice.reason.name()),
        answer: addresses.first,
        rotates_among: addresses.rotates_among,
        ttl_s: ttl.secs,
        ttl_why: ttl.why,
        is_ttl_reduced: ttl.is_reduced,
    }
}

/// `is_distrusted` says whether the resolver is listed in `[ecs] distrust`.
fn describe_client(
    client: &SteeringClient,
    subnet: Option<&ClientSubnet>,
    policy: &Policy,
    is_distrusted: bool,
) -> String {
    let address = client.address;
    match (client.source, subnet) {
        (AddressSource::Subnet { scope_offset: 0, .. }, Some(subnet)) => {
            format!("{address}/{} (client subnet)", subnet.source_len())
        }
        (AddressSource::Subnet { .. }, _) => format!("{address} (embedded in the 6to4 client subnet)"),
        (AddressSource::Unroutable(_), _) => {
            format!("{address} (resolver address; the client subnet is not publicly routable)")
        }
        (AddressSource::Resolver, Some(_)) if !policy.ecs => {
            format!("{address} (resolver address; the policy ignores client subnets)")
        }
        (AddressSource::Resolver, Some(_)) if is_distrusted => {
            format!("{address} (resolver address; client subnet ignored because of `[ecs] distrust`)")
        }
        (AddressSource::Resolver, Some(_)) => {
            format!("{address} (resolver address; the client subnet has prefix length 0)")
        }
        (AddressSource::Resolver, None) => {
            format!("{address} (resolver address; the query has no client subnet)")
        }
    }
}

fn format_source_data(source: &SourceLookup) -> String {
    let Some((location, network)) = &source.result else { return format!("{}: no match", source.source) };
    let role = match source.role {
        None => "",
        Some(SourceRole::Used) => ", used",
        Some(SourceRole::Supplemented) => ", used for missing details",
        Some(SourceRole::Unused) => ", location not used because another source takes precedence",
        Some(SourceRole::Yielded(Precision::Continent)) => {
            ", location not used because it is only a continent"
        }
        Some(SourceRole::Yielded(Precision::RegisteredCountry)) => {
            ", location not used because it is only the country of registration"
        }
        Some(SourceRole::Yielded(Precision::Country)) => ", location not used because it is only a country",
        Some(SourceRole::Yielded(Precision::WideArea | Precision::Local)) => {
            ", location not used because its accuracy radius is too large"
        }
    };
    format!("{}: {network} ({}){role}", source.source, format_location(location))
}

fn format_location(location: &GeoLocation) -> String {
    let part = |name: &str, value: Option<String>| value.map(|value| format!("{name} {value}"));
    let parts = [
        part("continent", location.continent.map(|continent| continent.code().to_owned())),
        part("country", location.country.map(|country| country.to_string())),
        part("subdivision", location.subdivision.map(|subdivision| subdivision.to_string())),
        part("coordinates", location.point.map(|point| point.to_string())),
        part("AS", location.asn.map(|asn| asn.to_string())),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    if parts.is_empty() { "unknown".into() } else { parts.join(", ") }
}

/// Says what `ranking` is based on: distance, configuration order, or measured RTTs. `unix_time` is used for
/// the age of measurements.
fn describe_cost_basis(policy: &Policy, ranking: &ClientRanking, unix_time: Option<Duration>) -> String {
    let first = ranking.order.first().and_then(|first| policy.rtt_rows.get(first.rtt_row?));
    match (ranking.basis, first) {
        (CostBasis::Estimate, _) => format!("{} distance", policy.distance.keyword()),
        (CostBasis::FileOrder, _) => "configuration order (no coordinates available)".into(),
        (CostBasis::Measured, Some(row @ &RttRow { networks: Some(networks @ 1..), .. })) => {
            let format_point = |point: GeoPoint| format!("{};{}", point.lat(), point.lon());
            let from = match row.source {
                RttSource::Point(point) => format!("point {}", format_point(point)),
                RttSource::Carrier(asn, point) => format!("AS{asn} near {}", format_point(point)),
                other => other.to_string(),
            };
            let networks = format_count(networks as usize, "network");
            let age = policy
                .learned_table
                .as_ref()
                .zip(unix_time)
                .map(|(table, unix_time)| format!(", {} old", table.format_age(unix_time)));
            format!("measured RTTs ({from}, {networks}{})", age.unwrap_or_default())
        }
        (CostBasis::Measured, Some(row)) if !row.is_estimate() => "measured RTTs".into(),
        (CostBasis::Measured, _) => "the RTT table, with an estimate for the first cluster".into(),
    }
}

fn describe_rule(plan: &Plan, service: &Service, ranking: &ClientRanking, number_prefix: &str) -> String {
    let Some(index) = ranking.rule else {
        return "none (no rule matches, so the default ranking applies)".into();
    };

    let rule = &plan.policy(service.policy).rules[index];
    let (keyword, clusters) = match &rule.order {
        RuleOrder::Prefer(clusters) => ("prefer", clusters),
        RuleOrder::Only(clusters) => ("only", clusters),
    };
    let mut keys: Vec<String> =
        clusters.iter().map(|id| plan.inventory.cluster(*id).key.to_string()).collect();
    for run in &rule.distance_groups {
        keys[run.start].insert_str(0, "nearest of (");
        keys[run.end - 1].push(')');
    }
    format!("{number_prefix}{} of `{}`: {keyword} {}", index + 1, service.policy_key, keys.join(", "))
}

fn describe_scope(
    client: &SteeringClient,
    subnet: Option<&ClientSubnet>,
    placement: &ClientMapping<'_>,
) -> String {
    let scope = placement.scope_len;
    match (client.source, subnet) {
        (_, None) => "no client subnet in the query".into(),
        (AddressSource::Resolver, Some(_)) => "the client subnet was not used".into(),
        (AddressSource::Unroutable(_), _) => {
            format!("this /{scope} is a special-purpose address range that contains no configured networks")
        }
        (AddressSource::Subnet { scope_offset: before, .. }, _) if placement.prefix_len + before == scope => {
            format!("all clients in this /{scope} have the same cluster ranking")
        }
        (AddressSource::Subnet { .. }, _) => {
            format!(
                "the client is in a /{} routing prefix, but each /{scope} in that prefix is assigned \
     its own slot",
                placement.prefix_len
            )
        }
    }
}

pub(crate) fn parse_packed_addresses(bytes: &[u8], family: IpFamily) -> Vec<IpAddr> {
    match family {
        IpFamily::V4 => bytes.as_chunks::<4>().0.iter().copied().map(IpAddr::from).collect(),
        IpFamily::V6 => bytes.as_chunks::<16>().0.iter().copied().map(IpAddr::from).collect(),
    }
}

fn format_omitted_count(total: usize, limit: usize, suffix: &str) -> String {
    if total > limit { format!(", and {} more{suffix}", total - limit) } else { String::new() }
}

impl AnswerExplanation {
    pub fn possible_addresses(&self) -> &[IpAddr] {
        if self.rotates_among.is_empty() { &self.answer } else { &self.rotates_among }
    }

    /// Returns a phrase that introduces the [possible addresses](Self::possible_addresses), unless each answer has all.
    pub fn describe_rotation(&self) -> Option<String> {
        let count = self.rotates_among.len();
        (count > 0).then(|| format!("rotates among {count} addresses"))
    }

    /// Returns whether load balancing bypasses a cluster in rotation. It also moves the clients of a failed cluster
    /// or one in slow start, but is not the cause then.
    pub fn is_moved_by_load(&self) -> bool {
        self.list
            .iter()
            .take(self.start_rank.into())
            .any(|entry| entry.nodes_in_rotation > 0 && !entry.is_closed)
    }

    fn format_slot(&self) -> String {
        if !self.is_moved_by_load() {
            return self.slot.to_string();
        }
        format!(
            "{} (load balancing assigns this slot to the cluster at rank {})",
            self.slot,
            self.start_rank + 1
        )
    }

    fn is_in_answer(&self, entry: &ExplainedCluster) -> bool {
        self.cluster.iter().chain(&self.other_clusters).any(|key| *key == entry.cluster)
    }

    /// Returns the client's best cluster if it is out of rotation, and another one serves the client.
    fn failover_source(&self) -> Option<&str> {
        let best = self
            .list
            .iter()
            .find(|entry| entry.node_count > 0 && !entry.is_starting && entry.pool_status != "unknown")?;
        let is_replaced =
            self.cluster.is_some() && best.skipped.is_some() && self.reason != ChoiceReason::ServeAll.name();
        (is_replaced && best.nodes_in_rotation == 0).then_some(best.cluster.as_str())
    }

    /// Returns a suffix for the name of the chosen cluster.
    pub fn format_other_clusters(&self) -> String {
        let failover = self.failover_source().map(|cluster| format!(", failover from {cluster}"));
        let others: String = match self.other_clusters.is_empty() {
            _ if self.divided_among.len() > 1 => {
                let parts = self.divided_among.iter().map(|(key, count)| format!("{key} {count}"));
                format!(", divided by load balancing (slots: {})", parts.collect::<Vec<_>>().join(", "))
            }
            true if self.reason == ChoiceReason::Backup.name() => {
                match self.list.iter().any(|entry| Some(&entry.cluster) == self.cluster.as_ref()) {
                    true => ", the next healthy cluster after the first choice".into(),
                    false => ", the fallback, because no cluster after the first choice is up".into(),
                }
            }
            true => String::new(),
            false => format!(", with {} (spread_answers)", self.other_clusters.join(", ")),
        };
        others + &failover.unwrap_or_default()
    }

    /// Returns one phrase for each reason for which clusters were skipped, such as `fra, lhr: down`.
    fn format_skipped(&self, max_clusters: usize) -> Vec<String> {
        let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
        for entry in &self.list {
            let Some(reason) = entry.skipped else { break };
            match groups.iter_mut().find(|(other, _)| *other == reason) {
                Some((_, clusters)) => clusters.push(entry.cluster.as_str()),
                None => groups.push((reason, vec![entry.cluster.as_str()])),
            }
        }
        let phrases = groups.iter().map(|(reason, clusters)| {
            let listed = clusters[..clusters.len().min(max_clusters)].join(", ");
            format!("{listed}{}: {reason}", format_omitted_count(clusters.len(), max_clusters, ""))
        });
        phrases.collect()
    }
}

/// Lists all clusters with their nodes.
impl fmt::Display for AnswerExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_text(f, self.list.len())
    }
}

impl AnswerExplanation {
    /// Lists nodes only down to the last cluster in the answer. Of the later clusters, it has only the next ones, and those
    /// that a bad path has demoted.
    pub fn to_brief_text(&self) -> String {
        let last_used = self.list.iter().rposition(|entry| self.is_in_answer(entry));
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        let _ = self.write_text(&mut text, last_used.map_or(self.list.len(), |rank| rank + 1));
        text
    }

    /// Lists the first `detailed_len` clusters with their nodes.
    fn write_text(&self, f: &mut impl fmt::Write, detailed_len: usize) -> fmt::Result {
        writeln!(f, "{} {}, policy `{}`", self.service, self.family, self.policy)?;
        writeln!(f, "client   {}", self.client)?;
        if !self.follows.is_empty() {
            writeln!(f, "follows  {}", self.follows)?;
        }
        for source in &self.source_data {
            writeln!(f, "         {source}")?;
        }
        if !self.location_error.is_empty() {
            writeln!(f, "place    unknown ({})", self.location_error)?;
        }
        if !self.place.is_empty() {
            writeln!(f, "place    {}", self.place)?;
            writeln!(f, "rule     {}", self.short_rule)?;
            writeln!(f, "costs    {}", self.basis)?;
        }

        for (rank, entry) in self.list.iter().enumerate() {
            let is_demoted = entry.penalty_ms > 0.0 || entry.path_trouble.is_some();
            if rank >= detailed_len + NEXT_CLUSTERS_LISTED && !is_demoted {
                continue;
            }

            let mark = if self.is_in_answer(entry) { "*" } else { " " };
            let mut line = format!(
                "{:>7} {mark} {:<10} {:>9}  {}",
                rank + 1,
                entry.cluster,
                entry.format_rtt(1),
                entry.display_status()
            );
            if !entry.why.is_empty() {
                write!(line, "  ({})", entry.why)?;
            }
            if entry.penalty_ms > 0.0 {
                let verb = match entry.path {
                    Some(path) if path.target_penalty_ms() == 0.0 => "was recently",
                    _ => "is",
                };
                write!(
                    line,
                    ", {:.0} ms penalty because the network path {verb} degraded",
                    entry.penalty_ms
                )?;
            }
            if let Some(share) = entry.client_limit {
                write!(line, ", accepts {:.0}% of its clients (client limit)", 100.0 * share)?;
            }
            if entry.held_back_s.is_some() {
                write!(line, ", awaiting manual failback (run `steerdns clear {}`)", entry.cluster)?;
            }
            writeln!(f, "{line}")?;
            if let Some(path) = &entry.path {
                writeln!(f, "            {path}")?;
            }
            if rank >= detailed_len {
                continue;
            }

            for node in &entry.nodes {
                let mut line =
                    format!("            {:<12} {:<24} {}", node.node, node.address, node.format_status());
                if !node.check.is_empty() {
                    write!(line, " (health check `{}`)", node.check)?;
                }
                if !node.cause.is_empty() {
                    write!(line, ", {}", node.format_cause())?;
                }
                if let Some(seconds) = node.held_down_s {
                    let note = if node.verdict == "down" { "" } else { "; still in rotation" };
                    write!(line, ", flapping, in hold-down for another {seconds}s{note}")?;
                }
                if node.drains {
                    line += ", draining at the node's request";
                }
                if node.is_full {
                    write!(line, ", {FULL_NODE_NOTICE}")?;
                }
                if !node.pinned.is_empty() {
                    write!(line, ", override {}", node.pinned)?;
                }
                if node.has_split_vote() {
                    write!(line, "; nameservers disagree: {}", node.format_votes())?;
                } else if let Some(notice) = node.source_notice() {
                    write!(line, "; {notice}")?;
                }
                writeln!(f, "{line}")?;
            }
        }
        if detailed_len < self.list.len() {
            writeln!(f, "            (`--all` lists all {} clusters with their nodes)", self.list.len())?;
        }

        writeln!(f, "slot     {}", self.format_slot())?;
        if !self.share.is_empty() {
            writeln!(f, "share    {}", self.share)?;
        }
        writeln!(f, "scope    {} ({})", self.scope, self.scope_why)?;
        for phrase in self.format_skipped(usize::MAX) {
            writeln!(f, "skipped  {phrase}")?;
        }

        match &self.cluster {
            Some(cluster) => {
                writeln!(f, "answer   {cluster} ({}){}", self.reason, self.format_other_clusters())?
            }
            None if self.reason == NoClusterReason::FamilyDown.name() => {
                writeln!(f, "answer   NODATA (this address family is down; clients use the other family)")?;
            }
            None => writeln!(f, "answer   SERVFAIL (all clusters are down)")?,
        }
        if let Some(target) = &self.target {
            writeln!(f, "         CNAME {target}")?;
        }
        if let Some(rotation) = self.describe_rotation() {
            writeln!(f, "         {rotation}:")?;
        }
        for address in self.possible_addresses() {
            writeln!(f, "         {address}")?;
        }
        write!(f, "ttl      {} ({})", self.ttl_s, self.ttl_why)
    }
}
