//! Parses `zones/<origin>.expect.toml`: expected answers, which are tested on every configuration load.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use crate::clusters::policies::parse_client_match;
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceFile, SourceSpan};
use crate::document::{ConfigValue, SpannedValue, TableReader, enforce_max_count, parse_document};
use crate::schema;
use crate::schema::keywords;
use crate::text::networks;
use crate::text::values::parse_name_in_zone;
use steerdns_core::authority::impact::client_weights::SlotSource;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::observability::expectation::spec::{Expectation, ExpectationClients, ExpectedAnswer};
use steerdns_core::topology::cluster::IpFamily;

/// Maximum number of expectations per zone; each is evaluated on every load.
const EXPECTATIONS_MAX: usize = 10_000;

/// A parsed expectation with its source spans.
#[derive(Clone, Debug)]
pub struct RawExpectation {
    pub expectation: Expectation,
    /// The span of `gets` or `addresses`.
    pub span: SourceSpan,
    /// The clusters, nodes and regions that are assumed to be down during the test.
    pub down: Vec<SpannedValue<NodeSelector>>,
    /// The clusters of `gets`.
    pub gets: Vec<SpannedValue<NodeSelector>>,
}

pub fn parse_expectations(
    source: &Arc<SourceFile>,
    origin: &Name,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<RawExpectation> {
    parse_document(source, &schema::EXPECTATIONS, diagnostics, |table| parse_root_table(table, origin)).0
}

fn parse_root_table(mut table: TableReader<'_>, origin: &Name) -> Vec<RawExpectation> {
    let list = table.take("expect");
    let elements = list.as_ref().map(|value| value.parse_list()).unwrap_or_default();
    if let Some(list) = &list {
        enforce_max_count(
            elements.len(),
            EXPECTATIONS_MAX,
            "expectations",
            &list.key_span,
            table.diagnostics(),
        );
    }
    table.finish();
    elements.iter().filter_map(|value| parse_expectation(value, origin)).collect()
}

fn parse_expectation(value: &ConfigValue<'_>, origin: &Name) -> Option<RawExpectation> {
    let diagnostics = value.diagnostics();
    let mut table = value.parse_table("an expectation")?;
    let name = table.take_required("name").and_then(|value| {
        let text = value.parse_non_empty_string()?;
        parse_name_in_zone(
            text,
            &value.span,
            origin,
            "move this expectation to the `.expect.toml` file of the zone that contains the name",
            diagnostics,
        )
    });
    let family = table.take_enum("type", &keywords::ADDRESS_TYPES);

    let clients = take_exactly_one(&mut table, ["client", "resolver"]);
    let clients = clients.and_then(|(key, value)| {
        let known_by = if key == "client" { SlotSource::ClientSubnet } else { SlotSource::ResolverAddress };
        Some((known_by, parse_clients(&value)?))
    });
    let down = table.take("down").map(|value| parse_selectors(&value)).unwrap_or_default();

    let expected = take_exactly_one(&mut table, ["gets", "addresses"]);
    let span = expected.as_ref().map(|(_, value)| value.span.clone());
    if let (Some(("addresses", _)), Some(share)) = (&expected, table.peek("share")) {
        diagnostics
            .push(Diagnostic::error(share.key_span, "`share` applies only to `gets`, not to `addresses`"));
    }
    let share = table.take_number("share");
    let mut clusters = Vec::new();
    let gets = expected.map(|(key, value)| match key {
        "gets" => {
            clusters = parse_selectors(&value);
            reject_node_selectors(&clusters, diagnostics);
            ExpectedAnswer::Clusters(clusters.iter().map(|cluster| cluster.value.clone()).collect())
        }
        _ => ExpectedAnswer::Addresses(parse_addresses(&value, family)),
    });
    table.finish();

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
    Some(RawExpectation { expectation, span: span?, down, gets: clusters })
}

/// Takes whichever of two mutually exclusive keys is present, and returns it with its value. Reports an error
/// if both or neither are present.
fn take_exactly_one<'d>(
    table: &mut TableReader<'d>,
    keys: [&'static str; 2],
) -> Option<(&'static str, ConfigValue<'d>)> {
    match keys.map(|key| table.take(key)) {
        [Some(value), None] => Some((keys[0], value)),
        [None, Some(value)] => Some((keys[1], value)),
        [Some(first), Some(second)] => {
            let message = format!("`{}` and `{}` are mutually exclusive", keys[0], keys[1]);
            let label = format!("`{}` is set here", keys[0]);
            table.report(Diagnostic::error(second.key_span, message).with_related(first.key_span, label));
            None
        }
        [None, None] => {
            table.report_missing(keys[0]);
            None
        }
    }
}

/// Parses an address, a network, or a table with the keys of a policy rule's `from`, except `prefix_file`.
fn parse_clients(value: &ConfigValue<'_>) -> Option<ExpectationClients> {
    if !value.is_table() {
        return networks::parse_prefix(value).map(ExpectationClients::Network);
    }
    let mut table = value.parse_table(format!("`{}`", value.key))?;
    let (from, _) = parse_client_match(&mut table);
    if table.is_empty() {
        table.report_missing("country");
    }
    table.finish();
    Some(ExpectationClients::Matching(from))
}

/// Reports and skips invalid selectors.
fn parse_selectors(value: &ConfigValue<'_>) -> Vec<SpannedValue<NodeSelector>> {
    let elements = value.parse_list();
    let selector = |element: &ConfigValue<'_>| {
        let parsed = NodeSelector::parse(element.parse_string()?);
        let selector =
            parsed.map_err(|message| value.report(Diagnostic::error(element.span.clone(), message)));
        Some(element.with_span(selector.ok()?))
    };
    elements.iter().filter_map(selector).collect()
}

/// Rejects nodes in `gets`, because no client is guaranteed to get a particular node of a cluster.
fn reject_node_selectors(selectors: &[SpannedValue<NodeSelector>], diagnostics: &DiagnosticSink) {
    diagnostics.extend(
        selectors
            .iter()
            .filter(|selector| !selector.value.selects_entire_clusters())
            .map(|selector| node_in_gets_error(&selector.value, selector.span.clone())),
    );
}

pub(crate) fn node_in_gets_error(node: &NodeSelector, span: SourceSpan) -> Diagnostic {
    let message = format!("`{node}` is a node, but `gets` accepts only clusters and regions");
    Diagnostic::error(span, message)
        .with_hint("to expect specific nodes, use `addresses` and list every address that may be returned")
}

/// Parses a list of IP addresses, which must all be of `family`.
fn parse_addresses(value: &ConfigValue<'_>, family: IpFamily) -> BTreeSet<IpAddr> {
    let elements = value.parse_list();
    let address = |element: &ConfigValue<'_>| {
        let text = element.parse_string()?;
        let address =
            text.parse::<IpAddr>().ok().filter(|address| IpFamily::from_address(*address) == family);
        if address.is_none() {
            let diagnostic = element.invalid_value_error(&format!("an {} address", family.name()));
            let hint = text
                .parse::<IpAddr>()
                .is_ok()
                .then(|| "`type` selects the address family; use \"A\" for IPv4 or \"AAAA\" for IPv6".into());
            value.report(Diagnostic { hint, ..diagnostic });
        }
        address
    };
    elements.iter().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostic::render;

    fn parse_and_format_diagnostics(text: &str) -> (Vec<RawExpectation>, String) {
        let mut diagnostics = Vec::new();
        let source = SourceFile { path: "live.example.com.expect.toml".into(), text: text.into() };
        let origin = Name::parse("live.example.com.", None).unwrap();
        let expectations = super::parse_expectations(&Arc::new(source), &origin, &mut diagnostics);
        (expectations, render::render_diagnostics(&diagnostics, render::DiagnosticFormat::Short))
    }

    #[test]
    fn parses_all_expectation_keys() {
        let (expectations, output) = parse_and_format_diagnostics(
            "[[expect]]\nname = \"play\"\nclient = { country = [\"ID\"], asn = [7713] }\ndown = [\"jkt\", \"sin/sin-1\"]\n\
             gets = [\"sin\", \"region:europe\"]\nshare = 0.95\n\
             [[expect]]\nname = \"@\"\ntype = \"AAAA\"\nresolver = \"192.0.2.7\"\naddresses = [\"2001:db8::1\"]\n",
        );
        assert_eq!(output, "");
        let [first, second] = &expectations[..] else { panic!("expected two expectations") };
        let (first, selector_counts) = (&first.expectation, [first.down.len(), first.gets.len()]);
        assert_eq!(
            (first.name.to_string(), first.family, first.min_share),
            ("play.live.example.com.".into(), IpFamily::V4, 0.95)
        );
        assert!(
            matches!(&first.clients, ExpectationClients::Matching(from) if from.asns == [7713])
                && first.needs_geolocation()
        );
        assert!(matches!(&first.expected, ExpectedAnswer::Clusters(clusters) if clusters.len() == 2));
        assert_eq!(
            (first.known_by, first.down.len(), selector_counts),
            (SlotSource::ClientSubnet, 2, [2, 2])
        );
        let second = &second.expectation;
        assert_eq!(
            (second.known_by, second.family, second.needs_geolocation()),
            (SlotSource::ResolverAddress, IpFamily::V6, false)
        );
        assert!(matches!(&second.expected, ExpectedAnswer::Addresses(addresses) if addresses.len() == 1));
    }
}
