//! Parses a cluster's `inventory` table, which says where its nodes are listed while the server runs.

use std::path::PathBuf;

use super::checks::parse_header;
use super::nodes::RawNode;
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceSpan};
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::schema::keywords;
use crate::text::networks::parse_prefix;
use crate::text::url::{HttpUrl, is_loopback_host};
use crate::text::values::take_resolvers;
use steerdns_core::base::text::format_count;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::{FAMILY_ADDRESSES_MAX, IpFamily, MinNodes};
use steerdns_core::topology::discovery::{DiscoveryEndpoint, DiscoverySource, NodeDiscovery};
use steerdns_core::topology::geo::location::Prefix;

/// The keys that apply to only one source of nodes, each with the key that selects that source.
const SOURCE_SPECIFIC_KEYS: [(&str, &str); 5] =
    [("headers", "url"), ("token_file", "url"), ("roots", "url"), ("type", "dns"), ("resolvers", "dns")];

/// A parsed `inventory` table, without the contents of the files that it refers to.
#[derive(Clone, Debug)]
pub struct RawDiscovery {
    /// The settings. A URL still lacks its token and root certificates.
    pub settings: NodeDiscovery,
    pub max_span: SourceSpan,
    pub token_file: Option<SpannedValue<PathBuf>>,
    pub roots: Option<SpannedValue<PathBuf>>,
}

pub(super) fn parse_discovery(value: &ConfigValue<'_>) -> Option<RawDiscovery> {
    let mut table = value.parse_table("`inventory`")?;
    for (key, source_key) in SOURCE_SPECIFIC_KEYS {
        if table.peek(source_key).is_none() {
            let message = format!("`{key}` applies only to an inventory that sets `{source_key}`");
            table.reject_key(key, &message, &format!("remove `{key}`"));
        }
    }
    let token_file = table.take("token_file").and_then(|value| value.parse_path());
    let roots = table.take("roots").and_then(|value| value.parse_path());
    let source = take_source(&mut table, token_file.as_ref());
    let resolvers = take_resolvers(&mut table);
    let networks = table.take_required("networks").map(|list| list.parse_list());
    let networks: Vec<Prefix> = networks.iter().flatten().filter_map(parse_prefix).collect();
    let max = table.take_required("max");
    let nodes_max = max.as_ref().and_then(|max| max.parse_integer::<usize>());
    let interval = table.take_duration("interval");
    let drain_time = table.take_duration("drain");
    let probes_listed_port = table.take_enum("probe_port", &keywords::PROBES_LISTED_PORT);
    table.finish();
    if networks.is_empty() {
        return None;
    }
    let source = source?;
    let nodes_max = nodes_max?;
    let settings =
        NodeDiscovery { source, resolvers, networks, nodes_max, interval, drain_time, probes_listed_port };
    Some(RawDiscovery { settings, max_span: max?.span, token_file, roots })
}

/// Reports if `max` discovered nodes plus the configured `nodes` would exceed the address limit, or be fewer
/// than `min_nodes`.
pub(super) fn validate_nodes_max(
    discovery: &RawDiscovery,
    nodes: &[RawNode],
    min_nodes: &SpannedValue<MinNodes>,
    diagnostics: &DiagnosticSink,
) {
    let max = discovery.settings.nodes_max;
    for family in IpFamily::ALL {
        let is_in_family = |ip| IpFamily::from_address(ip) == family;
        let addresses = nodes.iter().flat_map(|node| &node.node.addresses);
        let configured = addresses.filter(|address| is_in_family(address.ip)).count();
        let is_listed = discovery.settings.networks.iter().any(|network| is_in_family(network.address()));
        if is_listed && configured + max > FAMILY_ADDRESSES_MAX {
            let message = format!(
                "`max` is too high: a cluster can have at most {FAMILY_ADDRESSES_MAX} {} addresses, and its \
                 configured nodes use {configured}",
                family.name()
            );
            let diagnostic = Diagnostic::error(discovery.max_span.clone(), message);
            diagnostics.push(diagnostic.with_hint("decrease `max`, or split the cluster"));
            return;
        }

        let has_family = |node: &&RawNode| node.node.addresses.iter().any(|address| is_in_family(address.ip));
        let most = nodes.iter().filter(has_family).count() + if is_listed { max } else { 0 };
        if (1..usize::from(min_nodes.value.count)).contains(&most) {
            let message = format!(
                "`min_nodes` is {}, but the cluster can have at most {} with an {} address",
                min_nodes.value.count,
                format_count(most, "node"),
                family.name()
            );
            let diagnostic = Diagnostic::error(min_nodes.span.clone(), message);
            diagnostics.push(diagnostic.with_hint(format!("set `min_nodes` to at most {most}")));
            return;
        }
    }
}

/// Requires exactly one of `url`, `file` and `dns`.
fn take_source(
    table: &mut TableReader<'_>,
    token_file: Option<&SpannedValue<PathBuf>>,
) -> Option<DiscoverySource> {
    let headers = table.take("headers");
    let record_type = table.take("type");
    match (table.take("url"), table.take("file"), table.take("dns")) {
        (Some(url), None, None) => {
            parse_endpoint(&url, headers.as_ref(), token_file).map(DiscoverySource::Url)
        }
        (None, Some(file), None) => {
            let path = file.parse_path()?;
            if path.value.file_name().is_some_and(|name| name.to_string_lossy().contains(['*', '?', '['])) {
                let note =
                    Diagnostic::note(path.span, "`file` names one file, and does not expand glob patterns");
                file.report(note.with_hint("write all nodes of the cluster to one file"));
            }
            Some(DiscoverySource::File(path.value))
        }
        (None, None, Some(name)) => parse_dns_source(&name, record_type.as_ref()),
        _ => {
            let message = "`inventory` must set exactly one of `url`, `file` and `dns`";
            let hint = "for example, `url = \"https://inventory.example.com/sin\"`";
            table.report(Diagnostic::error(table.span().clone(), message).with_hint(hint));
            None
        }
    }
}

/// Reports a `token_file` that would be sent without TLS, or that conflicts with an `Authorization` header.
/// Errors never quote the URL, which may contain a secret.
fn parse_endpoint(
    url: &ConfigValue<'_>,
    headers: Option<&ConfigValue<'_>>,
    token_file: Option<&SpannedValue<PathBuf>>,
) -> Option<DiscoveryEndpoint> {
    let entries = headers.map(|headers| headers.parse_entries()).unwrap_or_default();
    let headers: Vec<(String, String)> = entries.iter().filter_map(parse_header).collect();
    let text = url.parse_non_empty_string()?;
    let HttpUrl { is_tls, host, .. } = match HttpUrl::parse(text, "`token_file` or `headers`") {
        Ok(parts) => parts,
        Err(reason) => {
            let diagnostic = Diagnostic::error(url.span.clone(), format!("invalid `url`: {reason}"));
            url.report(diagnostic.with_hint("for example, `\"https://inventory.example.com/sin\"`"));
            return None;
        }
    };
    if let Some(file) = token_file {
        if !is_tls && !is_loopback_host(&host) {
            let diagnostic = Diagnostic::error(file.span.clone(), "cannot send a token without TLS");
            url.report(diagnostic.with_hint("use `https://` in `url`, or remove `token_file`"));
        }
        if headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization")) {
            let message = "`token_file` conflicts with the `Authorization` header in `headers`";
            url.report(Diagnostic::error(file.span.clone(), message).with_hint("remove one of the two"));
        }
    }
    let token_file = token_file.map(|file| file.value.clone());
    Some(DiscoveryEndpoint { url: text.into(), headers, token_file, roots: None })
}

/// The name is absolute even without a trailing dot. Without `record_type`, a leading underscore means SRV.
fn parse_dns_source(
    value: &ConfigValue<'_>,
    record_type: Option<&ConfigValue<'_>>,
) -> Option<DiscoverySource> {
    let text = value.parse_non_empty_string()?;
    let is_srv = match record_type {
        Some(record_type) => record_type.parse_enum(&keywords::LOOKS_UP_SRV)?,
        None => text.starts_with('_'),
    };
    let is_hostname = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        && text.bytes().any(|byte| byte.is_ascii_alphabetic());
    let Some(name) = Name::parse(text, Some(&Name::root())).ok().filter(|_| is_hostname) else {
        let hint = "use a fully qualified name without a scheme or port, such as `\"edge.service.consul\"`";
        value.report(value.invalid_value_error("a DNS name").with_hint(hint));
        return None;
    };
    Some(if is_srv { DiscoverySource::DnsSrv(name) } else { DiscoverySource::DnsAddresses(name) })
}
