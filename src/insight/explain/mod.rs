//! Explains a [`ClusterChoice`]: uses the code that answers queries, and gives every reason.

mod followed;
mod listed;

use std::fmt::{self, Write as _};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde::Serialize;

use self::followed::followed;
use self::listed::{Listed, ListedWay, listed};
use crate::dns::wire::edns::ClientSubnet;
use crate::dns::wire::name::Name;
use crate::health::quality::PathQualityByFamily;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::places::geo::location::{GeoLocation, GeoPoint};
use crate::places::geo::sources::SourceLookup;
use crate::places::geo::subnet_locations::{SubnetLocations, SubnetSegment};
use crate::serving::plan::{ClientMapping, Plan, ServiceRoute};
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::view::ServiceView;
use crate::steering::choose::{ClusterChoice, NoClusterReason};
use crate::steering::client::{AddressSource, SteeringClient};
use crate::steering::rank::{ClientRanking, rank_clusters};
use crate::steering::ranker::CostBasis;
use crate::steering::rules::{Policy, RttSource, RuleOrder};

/// Everything that led to an answer.
#[derive(Clone, Debug, Serialize)]
pub struct Explanation {
    /// The service.
    pub service: String,
    /// `A` or `AAAA`; `CNAME` for a service that may lead outside.
    pub family: &'static str,
    /// The policy.
    pub policy: String,
    /// The address for which the answer was chosen, and whose it is.
    pub client: String,
    /// The addresses that `known`, `place` and `rule` are about, where those of the client's /24 or /56 differ; else empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub follows: String,
    /// What each source has for the address that the answer follows.
    pub known: Vec<String>,
    /// The merged place; empty where the sources were not read.
    pub place: String,
    /// Why the sources of places were not read; empty where they were.
    pub unknown: String,
    /// The rule that applies.
    pub rule: String,
    /// What the costs are based on; empty where the sources of places were not read.
    pub basis: String,
    /// The ranked list, best first.
    pub list: Vec<Listed>,
    /// The client's slot, 0..64.
    pub slot: u8,
    /// The rank, from 0, at which load balancing lets the slot begin.
    pub begins: u8,
    /// SCOPE PREFIX-LENGTH.
    pub scope: u8,
    /// The reason for that scope.
    pub scope_why: String,
    /// The cluster that answers; `None`: SERVFAIL or NODATA, as `reason` says.
    pub cluster: Option<String>,
    /// The reason for that cluster: `first`, `next`, …
    pub reason: &'static str,
    /// The part of the clients in which a share puts this client; empty where no share applies.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub share: String,
    /// The target of the CNAME, where the service answers one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The addresses of the answer; none where the CNAME leads outside.
    pub answer: Vec<IpAddr>,
    /// The TTL of the answer, in seconds.
    pub ttl_s: u32,
    /// The reason for that TTL.
    pub ttl_why: String,
}

/// Information for explanations that the Snapshot lacks, since answers do not need it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Beside<'b> {
    /// The places around the client's address; `None` where the sources were not read.
    pub vicinity: Option<&'b SubnetLocations>,
    /// The path measurements of each cluster, where there are any.
    pub ways: &'b [PathQualityByFamily],
    /// The time since 1970, for the age of measurements; `None`: it is not told.
    pub unix: Option<Duration>,
}

/// Explains a client's answer on a route.
pub fn explain(
    snapshot: &Snapshot,
    route: &ServiceRoute,
    subnet: Option<&ClientSubnet>,
    peer: IpAddr,
    now: Instant,
    beside: &Beside<'_>,
) -> Explanation {
    let owner = &snapshot.plan.services[route.service.0 as usize].owner;
    explain_name(snapshot.service_view(route), owner, subnet, peer, now, beside)
}

/// Explains a client's answer for a name of a service.
pub fn explain_name(
    view: ServiceView<'_>,
    name: &Name,
    subnet: Option<&ClientSubnet>,
    peer: IpAddr,
    now: Instant,
    beside: &Beside<'_>,
) -> Explanation {
    let ServiceView { snapshot, route, nodes } = view;
    let plan = &*snapshot.plan;
    let service = &plan.services[route.service.0 as usize];
    let policy = &plan.policies[usize::from(service.policy.0)];
    let client = plan.identify_client(route, subnet, peer);
    let placed = plan.map_client(route, &client);
    let locating_resolver = plan.resolver_fallback_client(route, &client);
    let outcome = view.choose_cluster(&placed);
    let choice = outcome.ok();
    let (pools, buffer) = (snapshot.pools_for_client(route, &placed), &mut None);
    let set =
        choice.map(|choice| view.select_addresses(pools, &choice, (placed.slot, client.source, 0), buffer));
    let followed = beside.vicinity.map(|vicinity| {
        let having = |id: &ClusterId| plan.inventory.cluster(*id).has_family(route.family);
        let candidates: Vec<_> = policy.clusters.iter().copied().filter(having).collect();
        let rank = |patch: &SubnetSegment, address| {
            rank_clusters(policy, &candidates, &plan.inventory, &patch.location, address)
        };
        followed(
            vicinity,
            &locating_resolver.unwrap_or(client),
            policy,
            &plan.maps[usize::from(route.map)].policy_map,
            rank,
        )
    });
    let (patch, ranking) = followed.as_ref().map(|followed| (followed.patch, &followed.ranking)).unzip();
    let way = |id: ClusterId| {
        let way = beside.ways.get(usize::from(id.0)).and_then(|ways| ways[route.family as usize]);
        policy.quality.zip(way).map(|(quality, measure)| ListedWay { quality, measure })
    };
    let ttl_s = match outcome {
        Err(NoClusterReason::FamilyDown) => plan.family_down_ttl_secs(route),
        _ => set.map_or(0, |set| set.effective_ttl_secs(route.ttl_secs, now)),
    };
    let target = choice.and_then(|choice| view.cname_target(pools, &choice, placed.slot));
    let share = plan.find_share_group(route, &client).map(|(part, group)| {
        let (first, last) = (group.buckets.start, group.buckets.end - 1);
        format!("part {part} of 1000: {first} to {last} get `{}` first", group.name)
    });
    Explanation {
        service: if nodes.is_some() { name } else { &service.owner }.to_string(),
        family: view.rtype_name(),
        share: share.unwrap_or_default(),
        target: target.map(ToString::to_string),
        policy: policy.key.to_string(),
        client: match locating_resolver {
            Some(resolver) => {
                format!("{}, the resolver's: the client subnet has no known location", resolver.address)
            }
            None => whose(&client, subnet, policy, plan.is_ecs_ignored_from(peer)),
        },
        follows: followed.as_ref().map(|followed| followed.why.clone()).unwrap_or_default(),
        known: patch.map(|patch| patch.sources.iter().map(source_text).collect()).unwrap_or_default(),
        place: patch.map(|patch| place_text(&patch.location)).unwrap_or_default(),
        rule: ranking.map(|ranking| rule(plan, policy, ranking)).unwrap_or_default(),
        basis: ranking.map(|ranking| basis(policy, ranking, beside.unix)).unwrap_or_default(),
        unknown: String::new(),
        list: listed(view, &placed, ranking, way, now),
        slot: placed.slot,
        begins: snapshot.current_ranking(route, &placed).1,
        scope: if subnet.is_some() { placed.scope_len } else { 0 },
        scope_why: scope_why(&client, subnet, &placed),
        cluster: choice.map(|choice| plan.inventory.cluster(choice.cluster).key.to_string()),
        reason: outcome.map_or_else(NoClusterReason::name, |choice| choice.reason.name()),
        answer: set.map(|set| addresses(set.as_bytes(), route.family)).unwrap_or_default(),
        ttl_s,
        ttl_why: ttl_why(route, ttl_s, outcome),
    }
}

fn whose(
    client: &SteeringClient,
    subnet: Option<&ClientSubnet>,
    policy: &Policy,
    is_distrusted: bool,
) -> String {
    let address = client.address;
    match (client.source, subnet) {
        (AddressSource::Subnet { scope_offset: 0, .. }, Some(subnet)) => {
            format!("{address}/{}, the client subnet", subnet.source_len())
        }
        (AddressSource::Subnet { .. }, _) => format!("{address}, within the 6to4 client subnet"),
        (AddressSource::Unroutable(_), _) => {
            format!("{address}, the resolver's: the client subnet is not on the public internet")
        }
        (AddressSource::Resolver, Some(_)) if !policy.ecs => {
            format!("{address}, the resolver's: the policy does not use client subnets")
        }
        (AddressSource::Resolver, Some(_)) if is_distrusted => {
            format!("{address}, the resolver's: `[ecs] distrust` has it, so its client subnets are ignored")
        }
        (AddressSource::Resolver, Some(_)) => {
            format!("{address}, the resolver's: the client subnet has length 0")
        }
        (AddressSource::Resolver, None) => {
            format!("{address}, the resolver's: the query has no client subnet")
        }
    }
}

fn source_text(known: &SourceLookup) -> String {
    match &known.result {
        Some((place, network)) => format!("{}: {network} is {}", known.source, place_text(place)),
        None => format!("{}: nothing", known.source),
    }
}

fn place_text(place: &GeoLocation) -> String {
    let part = |name: &str, value: Option<String>| value.map(|value| format!("{name} {value}"));
    let parts = [
        part("continent", place.continent.map(|continent| continent.code().to_owned())),
        part("country", place.country.map(|country| country.to_string())),
        part("subdivision", place.subdivision.map(|subdivision| subdivision.to_string())),
        part("at", place.point.map(|point| point.to_string())),
        part("AS", place.asn.map(|asn| asn.to_string())),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    if parts.is_empty() { "unknown".into() } else { parts.join(", ") }
}

fn basis(policy: &Policy, ranking: &ClientRanking, unix: Option<Duration>) -> String {
    let first = ranking.order.first().and_then(|first| policy.rtt_rows.get(first.rtt_row?));
    match (ranking.basis, first) {
        (CostBasis::Estimate, _) => "great-circle distance".into(),
        (CostBasis::FileOrder, _) => "the order of the file: no coordinates are known".into(),
        (CostBasis::Measured, Some(row)) if row.networks > 0 => {
            let at = |point: GeoPoint| format!("{};{}", point.lat(), point.lon());
            let from = match row.source {
                RttSource::Point(point) => format!("point {}", at(point)),
                RttSource::Carrier(asn, point) => format!("AS{asn} near {}", at(point)),
                other => other.to_string(),
            };
            let networks =
                if row.networks == 1 { "1 network".into() } else { format!("{} networks", row.networks) };
            let age = policy
                .rtt_date
                .as_ref()
                .zip(unix)
                .map(|(table, unix)| format!(", {} old", table.format_age(unix)));
            format!("measured: {from}, {networks}{}", age.unwrap_or_default())
        }
        (CostBasis::Measured, _) => "measured round-trip times".into(),
    }
}

fn rule(plan: &Plan, policy: &Policy, ranking: &ClientRanking) -> String {
    let Some(at) = ranking.rule else { return "none: by nearness".into() };
    let (word, clusters) = match &policy.rules[at].order {
        RuleOrder::Prefer(clusters) => ("prefer", clusters),
        RuleOrder::Only(clusters) => ("only", clusters),
    };
    let mut keys: Vec<String> =
        clusters.iter().map(|id| plan.inventory.cluster(*id).key.to_string()).collect();
    for run in &policy.rules[at].distance_groups {
        keys[run.start].insert_str(0, "the nearest of (");
        keys[run.end - 1].push(')');
    }
    format!("rule {} of `{}`: {word} {}", at + 1, policy.key, keys.join(", "))
}

fn scope_why(client: &SteeringClient, subnet: Option<&ClientSubnet>, placed: &ClientMapping<'_>) -> String {
    let scope = placed.scope_len;
    match (client.source, subnet) {
        (_, None) => "no client subnet in the query".into(),
        (AddressSource::Resolver, Some(_)) => "the client subnet was not used".into(),
        (AddressSource::Unroutable(_), _) => {
            format!("the special-purpose block, clear of operators' prefixes, is a /{scope}")
        }
        (AddressSource::Subnet { scope_offset: before, .. }, _) if placed.prefix_len + before == scope => {
            format!("all clients of this /{scope} share the ranked list")
        }
        (AddressSource::Subnet { .. }, _) => {
            format!("the tile is a /{}, spread over slots by /{scope}", placed.prefix_len)
        }
    }
}

fn ttl_why(route: &ServiceRoute, ttl_s: u32, outcome: Result<ClusterChoice, NoClusterReason>) -> String {
    match outcome {
        Err(NoClusterReason::AllDown) => "nothing to keep".into(),
        Err(NoClusterReason::FamilyDown) => "short, so that clients notice a recovery soon".into(),
        Ok(_) if ttl_s < route.ttl_secs => {
            format!("in doubt: decided within {ttl_s} s (else {} s)", route.ttl_secs)
        }
        Ok(_) => "the service's".into(),
    }
}

/// Converts concatenated octets to addresses.
pub fn addresses(octets: &[u8], family: IpFamily) -> Vec<IpAddr> {
    match family {
        IpFamily::V4 => {
            octets.chunks_exact(4).filter_map(|v4| Some(IpAddr::from(*v4.first_chunk::<4>()?))).collect()
        }
        IpFamily::V6 => {
            octets.chunks_exact(16).filter_map(|v6| Some(IpAddr::from(*v6.first_chunk::<16>()?))).collect()
        }
    }
}

/// The most clusters in a short explanation.
const SHORT_LIST: usize = 4;
/// The most failing nodes in a short explanation.
const SHORT_FAILING: usize = 8;
/// The longest string in a TXT record, in octets (RFC 1035 §3.3).
const TXT_MAX: usize = 255;

/// What a list of `all` things leaves out if it shows `most` of them; empty: nothing.
fn and_more(all: usize, most: usize, of: &str) -> String {
    if all > most { format!(", and {} more{of}", all - most) } else { String::new() }
}

/// Shortens a text to so many octets; its last character then is `…`.
fn cut(text: &mut String, most: usize) {
    if text.len() > most {
        while text.len() + '…'.len_utf8() > most {
            text.pop();
        }
        text.push('…');
    }
}

impl Explanation {
    /// A cost in ms; `-` where no costs are known.
    fn cost(&self, listed: &Listed, decimals: usize) -> String {
        let known = self.list.iter().any(|listed| listed.shown_ms() > 0.0);
        if known { format!("{:.decimals$}ms", listed.shown_ms()) } else { "-".into() }
    }

    /// The explanation in a few lines of at most 255 octets, for `_why` TXT.
    pub fn short(&self) -> Vec<String> {
        let list = self.list.iter().take(SHORT_LIST).map(|listed| {
            let up = listed.nodes.iter().filter(|node| matches!(node.verdict, "up" | "suspect")).count();
            let (cost, nodes) = (self.cost(listed, 0), listed.nodes.len());
            let penalty = match listed.penalty_ms {
                0.0 => String::new(),
                ms => format!("+{ms:.0}ms"),
            };
            let held_back = if listed.held_back_s.is_some() { " (held back)" } else { "" };
            format!("{} {cost}{penalty} {}{held_back} {up}/{nodes}", listed.cluster, listed.standing)
        });
        let list = list.collect::<Vec<_>>().join(", ") + &and_more(self.list.len(), SHORT_LIST, "");
        let addresses = self.answer.iter().map(IpAddr::to_string);
        let answer: Vec<_> = self.target.iter().cloned().chain(addresses).collect();
        let cluster = self.cluster.as_deref().unwrap_or(self.reason);
        let mut lines = vec![format!("client {}", self.client)];
        if !self.follows.is_empty() {
            lines.push(format!("follows {}", self.follows));
        }
        if !self.place.is_empty() {
            lines.push(format!("place {}", self.place));
            lines.push(format!("rule {}", self.rule));
        } else if !self.unknown.is_empty() {
            lines.push(format!("place not known: {}; costs are the mean of its list", self.unknown));
        }
        lines.extend([
            format!("policy {}: {list}", self.policy),
            match self.begins {
                0 => format!("slot {} scope {}: {}", self.slot, self.scope, self.scope_why),
                rank => format!(
                    "slot {} begins at {}: load; scope {}: {}",
                    self.slot,
                    rank + 1,
                    self.scope,
                    self.scope_why
                ),
            },
            format!("answer {cluster} ({}) ttl {}: {}", self.reason, self.ttl_s, answer.join(" ")),
        ]);
        let held = self.list.iter().take(SHORT_LIST).filter(|listed| listed.penalty_ms > 0.0);
        lines.extend(held.filter_map(|listed| Some(format!("{} {}", listed.cluster, listed.way?))));
        let nodes = self.list.iter().flat_map(|listed| &listed.nodes);
        let failing: Vec<_> = nodes.filter(|node| !node.cause.is_empty() || node.is_split()).collect();
        lines.extend(failing.iter().take(SHORT_FAILING).map(|node| {
            let why = if node.is_split() { node.voted() } else { node.cause.clone() };
            format!("{} {} {} {} s: {why}", node.node, node.address, node.verdict, node.age_s)
        }));
        if let Some(last) = lines.last_mut().filter(|_| failing.len() > SHORT_FAILING) {
            cut(last, TXT_MAX - 40);
            *last += &and_more(failing.len(), SHORT_FAILING, " nodes");
        }
        lines.iter_mut().for_each(|line| cut(line, TXT_MAX));
        lines
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} {}, policy `{}`", self.service, self.family, self.policy)?;
        writeln!(f, "client   {}", self.client)?;
        if !self.follows.is_empty() {
            writeln!(f, "follows  {}", self.follows)?;
        }
        for known in &self.known {
            writeln!(f, "         {known}")?;
        }
        if !self.unknown.is_empty() {
            writeln!(f, "place    not known: {}", self.unknown)?;
        }
        if !self.place.is_empty() {
            writeln!(f, "place    {}", self.place)?;
            writeln!(f, "rule     {}", self.rule)?;
            writeln!(f, "costs    {}", self.basis)?;
        }
        for (rank, listed) in self.list.iter().enumerate() {
            let mark = if self.cluster.as_deref() == Some(&*listed.cluster) { "*" } else { " " };
            let mut line = format!(
                "{:>7} {mark} {:<10} {:>9}  {}",
                rank + 1,
                listed.cluster,
                self.cost(listed, 1),
                listed.standing
            );
            if !listed.why.is_empty() {
                write!(line, "  ({})", listed.why)?;
            }
            if listed.penalty_ms > 0.0 {
                let is = match listed.way {
                    Some(way) if way.wanted_ms() == 0.0 => "was recently",
                    _ => "is",
                };
                write!(line, ", {:.0} ms penalty: its path {is} worse than usual", listed.penalty_ms)?;
            }
            if listed.held_back_s.is_some() {
                write!(line, ", failed, and held back until `steerdns clear {}`", listed.cluster)?;
            }
            writeln!(f, "{line}")?;
            if let Some(way) = &listed.way {
                writeln!(f, "            {way}")?;
            }
            for node in &listed.nodes {
                let mut line = format!(
                    "            {:<12} {:<24} {} for {} s",
                    node.node, node.address, node.verdict, node.age_s
                );
                if !node.check.is_empty() {
                    write!(line, " by {}", node.check)?;
                }
                if !node.cause.is_empty() {
                    write!(line, ", {}", node.cause)?;
                }
                if let Some(seconds) = node.held_down_s {
                    let but =
                        if node.verdict == "down" { "" } else { "; answered, since too few others are up" };
                    write!(line, ", held down for {seconds} s more: it keeps falling{but}")?;
                }
                if node.drains {
                    line += ", reports that it is draining";
                }
                if !node.pinned.is_empty() {
                    write!(line, ", override {}", node.pinned)?;
                }
                if node.is_split() {
                    write!(line, "; nameservers disagree: {}", node.voted())?;
                }
                writeln!(f, "{line}")?;
            }
        }
        match self.begins {
            0 => writeln!(f, "slot     {}", self.slot)?,
            rank => writeln!(f, "slot     {}, which begins at {} because of load", self.slot, rank + 1)?,
        }
        if !self.share.is_empty() {
            writeln!(f, "share    {}", self.share)?;
        }
        writeln!(f, "scope    {} ({})", self.scope, self.scope_why)?;
        match &self.cluster {
            Some(cluster) => writeln!(f, "answer   {cluster} ({})", self.reason)?,
            None if self.reason == NoClusterReason::FamilyDown.name() => {
                writeln!(f, "answer   NODATA: this address family is down, so clients use the other one")?;
            }
            None => writeln!(f, "answer   SERVFAIL: all down")?,
        }
        if let Some(target) = &self.target {
            writeln!(f, "         CNAME {target}")?;
        }
        for address in &self.answer {
            writeln!(f, "         {address}")?;
        }
        write!(f, "ttl      {} ({})", self.ttl_s, self.ttl_why)
    }
}
