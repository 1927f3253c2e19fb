//! `zones/<origin>.expect.toml`: the answers that operators expect. Every load of the files tests them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use crate::dns::wire::name::Name;
use crate::files::clusters::policies::whom;
use crate::files::document::{Table, Value, Written, at_most, read as read_document};
use crate::files::issue::{At, Issue, Source};
use crate::files::keys;
use crate::files::text::networks;
use crate::files::text::values::within;
use crate::health::overrides::NodeSelector;
use crate::insight::expectation::spec::{Expectation, ExpectationClients, ExpectedAnswer};
use crate::places::cluster::IpFamily;
use crate::serving::impact::client_weights::SlotSource;

/// The most expectations of a zone: each is judged at every load.
const EXPECTATIONS_MAX: usize = 10_000;

/// The words of `type`.
const TYPES: [(&str, IpFamily); 2] = [("A", IpFamily::V4), ("AAAA", IpFamily::V6)];

/// An expectation as it is written.
#[derive(Clone, Debug)]
pub struct WrittenExpectation {
    /// The expectation.
    pub expectation: Expectation,
    /// Where `gets` or `addresses` is written.
    pub at: At,
    /// The clusters, nodes and regions that are down while the answer is tested.
    pub down: Vec<Written<NodeSelector>>,
    /// The clusters of `gets`.
    pub gets: Vec<Written<NodeSelector>>,
}

/// Reads the expectations of the zone `origin`.
pub fn read(source: &Arc<Source>, origin: &Name, issues: &mut Vec<Issue>) -> Vec<WrittenExpectation> {
    read_document(source, &keys::EXPECTATIONS, issues, |table, issues| root(table, origin, issues)).0
}

fn root(mut table: Table<'_>, origin: &Name, issues: &mut Vec<Issue>) -> Vec<WrittenExpectation> {
    let list = table.take("expect");
    let all = list.as_ref().map(|value| value.list(issues)).unwrap_or_default();
    if let Some(list) = &list {
        at_most(all.len(), EXPECTATIONS_MAX, "expectations", &list.key_at, issues);
    }
    table.finish(issues);
    all.iter().filter_map(|value| expectation(value, origin, issues)).collect()
}

fn expectation(value: &Value<'_>, origin: &Name, issues: &mut Vec<Issue>) -> Option<WrittenExpectation> {
    let mut table = value.table("an expectation", issues)?;
    let name = table.need("name", issues).and_then(|value| {
        let text = value.filled(issues)?;
        within(text, &value.at, origin, "an expectation stands in the file of its zone", issues)
    });
    let family = table.word("type", &TYPES, issues);
    let clients = one_of(&mut table, ["client", "resolver"], issues);
    let clients = clients.and_then(|(key, value)| {
        let by = if key == "client" { SlotSource::ClientSubnet } else { SlotSource::ResolverAddress };
        Some((by, clients_of(&value, issues)?))
    });
    let down = table.take("down").map(|value| selectors(&value, issues)).unwrap_or_default();
    let wanted = one_of(&mut table, ["gets", "addresses"], issues);
    let at = wanted.as_ref().map(|(_, value)| value.at.clone());
    if let (Some(("addresses", _)), Some(share)) = (&wanted, table.peek("share")) {
        issues.push(Issue::error(share.key_at, "`share` is of clients who get clusters, not addresses"));
    }
    let share = table.number("share", issues);
    let mut clusters = Vec::new();
    let gets = wanted.map(|(key, value)| match key {
        "gets" => {
            clusters = selectors(&value, issues);
            whole_clusters(&clusters, issues);
            ExpectedAnswer::Clusters(clusters.iter().map(|cluster| cluster.value.clone()).collect())
        }
        _ => ExpectedAnswer::Addresses(addresses(&value, family, issues)),
    });
    table.finish(issues);
    let (known_by, clients) = clients?;
    let expectation = Expectation {
        name: name?,
        family,
        known_by,
        clients,
        down: down.iter().map(|down| down.value.clone()).collect(),
        expected: gets?,
        min_share: share,
    };
    Some(WrittenExpectation { expectation, at: at?, down, gets: clusters })
}

/// The one of two keys that is written, and its value; reports it if both are written, or neither.
fn one_of<'d>(
    table: &mut Table<'d>,
    keys: [&'static str; 2],
    issues: &mut Vec<Issue>,
) -> Option<(&'static str, Value<'d>)> {
    match keys.map(|key| table.take(key)) {
        [Some(value), None] => Some((keys[0], value)),
        [None, Some(value)] => Some((keys[1], value)),
        [Some(one), Some(other)] => {
            let what = format!("an expectation has `{}` or `{}`, not both", keys[0], keys[1]);
            issues.push(Issue::error(other.key_at, what).also(one.key_at, "the other one"));
            None
        }
        [None, None] => {
            table.missing(keys[0], issues);
            None
        }
    }
}

/// An address, a network, or a table with the keys of a rule's `from` except `prefix_file`.
fn clients_of(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<ExpectationClients> {
    if !value.is_table() {
        return networks::prefix(value, issues).map(ExpectationClients::Network);
    }
    let mut table = value.table(format!("`{}`", value.key), issues)?;
    let (from, _) = whom(&mut table, issues);
    if table.is_empty() {
        table.missing("country", issues);
    }
    table.finish(issues);
    Some(ExpectationClients::Matching(from))
}

/// Clusters, nodes and regions, as commands name them.
fn selectors(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<Written<NodeSelector>> {
    let elements = value.list(issues);
    let selector = |element: &Value<'_>| {
        let parsed = NodeSelector::parse(element.text(issues)?);
        let selector = parsed.map_err(|what| issues.push(Issue::error(element.at.clone(), what)));
        Some(element.written(selector.ok()?))
    };
    elements.iter().filter_map(selector).collect()
}

/// Reports nodes in `gets`: no client is certain to get a particular node of a cluster.
fn whole_clusters(selectors: &[Written<NodeSelector>], issues: &mut Vec<Issue>) {
    issues.extend(
        selectors
            .iter()
            .filter(|of| !of.value.selects_entire_clusters())
            .map(|of| no_cluster(&of.value, of.at.clone())),
    );
}

/// The error that `gets` names a node.
pub(in crate::files) fn no_cluster(node: &NodeSelector, at: At) -> Issue {
    let what = format!("`{node}` is a node: `gets` names clusters and regions");
    Issue::error(at, what).remedy("`addresses` names all that is answered")
}

fn addresses(value: &Value<'_>, family: IpFamily, issues: &mut Vec<Issue>) -> BTreeSet<IpAddr> {
    let elements = value.list(issues);
    let address = |element: &Value<'_>| {
        let text = element.text(issues)?;
        let address =
            text.parse::<IpAddr>().ok().filter(|address| IpFamily::from_address(*address) == family);
        if address.is_none() {
            let issue = element.unfit(&format!("an {} address", family.name()));
            let other = text.parse::<IpAddr>().is_ok().then(|| "`type` selects A or AAAA".into());
            issues.push(Issue { remedy: other, ..issue });
        }
        address
    };
    elements.iter().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::issue::show;

    fn read(text: &str) -> (Vec<WrittenExpectation>, String) {
        let mut issues = Vec::new();
        let source = Source { path: "live.example.com.expect.toml".into(), text: text.into() };
        let origin = Name::parse("live.example.com.", None).unwrap();
        let read = super::read(&Arc::new(source), &origin, &mut issues);
        (read, show::issues(&issues, show::Format::Short))
    }

    #[test]
    fn every_key_of_an_expectation_is_read() {
        let (read, said) = read(
            "[[expect]]\nname = \"play\"\nclient = { country = [\"ID\"], asn = [7713] }\ndown = [\"jkt\", \"sin/sin-1\"]\n\
             gets = [\"sin\", \"region:europe\"]\nshare = 0.95\n\
             [[expect]]\nname = \"@\"\ntype = \"AAAA\"\nresolver = \"192.0.2.7\"\naddresses = [\"2001:db8::1\"]\n",
        );
        assert_eq!(said, "");
        let [one, other] = &read[..] else { panic!("two") };
        let (one, named) = (&one.expectation, [one.down.len(), one.gets.len()]);
        assert_eq!(
            (one.name.to_string(), one.family, one.min_share),
            ("play.live.example.com.".into(), IpFamily::V4, 0.95)
        );
        assert!(
            matches!(&one.clients, ExpectationClients::Matching(from) if from.asns == [7713])
                && one.needs_geolocation()
        );
        assert!(matches!(&one.expected, ExpectedAnswer::Clusters(clusters) if clusters.len() == 2));
        assert_eq!((one.known_by, one.down.len(), named), (SlotSource::ClientSubnet, 2, [2, 2]));
        let other = &other.expectation;
        assert_eq!(
            (other.known_by, other.family, other.needs_geolocation()),
            (SlotSource::ResolverAddress, IpFamily::V6, false)
        );
        assert!(matches!(&other.expected, ExpectedAnswer::Addresses(addresses) if addresses.len() == 1));
    }
}
