//! The keywords of keys whose types do not list them. The schema and the parsers both use these tables.

use steerdns_core::authority::plan::access::ReadPolicy;
use steerdns_core::health::check::{HttpMethod, HttpVersion, ProxyProtocol, SrtRejectPolicy};
use steerdns_core::steering::service::Ipv6Mode;
use steerdns_core::topology::cluster::{IpFamily, OverrideKind};

pub(crate) const PROXY_VERSIONS: [(&str, ProxyProtocol); 2] =
    [("v1", ProxyProtocol::V1), ("v2", ProxyProtocol::V2)];
pub(crate) const HTTP_METHODS: [(&str, HttpMethod); 2] =
    [("GET", HttpMethod::Get), ("HEAD", HttpMethod::Head)];
pub(crate) const HTTP_VERSIONS: [(&str, HttpVersion); 3] =
    [("1.1", HttpVersion::Http1), ("2", HttpVersion::Http2), ("any", HttpVersion::Any)];
pub(crate) const SRT_REJECTIONS: [(&str, SrtRejectPolicy); 2] =
    [("succeeds", SrtRejectPolicy::Pass), ("fails", SrtRejectPolicy::Fail)];
pub(crate) const OVERRIDE_KINDS: [(&str, OverrideKind); 3] =
    [("drain", OverrideKind::Drain), ("down", OverrideKind::Down), ("up", OverrideKind::Up)];
pub(crate) const ADDRESS_TYPES: [(&str, IpFamily); 2] = [("A", IpFamily::V4), ("AAAA", IpFamily::V6)];
pub(crate) const READ_POLICIES: [(&str, ReadPolicy); 2] =
    [("anyone", ReadPolicy::Anyone), ("token", ReadPolicy::Token)];
pub(crate) const IPV6_MODES: [(&str, Ipv6Mode); 2] = [("far", Ipv6Mode::Far), ("off", Ipv6Mode::Off)];

pub(crate) const ALL_DOWN_IS_SERVFAIL: [(&str, bool); 2] = [("serve-all", false), ("servfail", true)];
pub(crate) const UNKNOWN_IS_FAILURE: [(&str, bool); 2] = [("stands", false), ("fails", true)];
pub(crate) const PROBES_LISTED_PORT: [(&str, bool); 2] = [("check", false), ("list", true)];
pub(crate) const LOOKS_UP_SRV: [(&str, bool); 2] = [("address", false), ("srv", true)];
pub(crate) const LOGS_FULL_ADDRESSES: [(&str, bool); 2] = [("cut", false), ("whole", true)];
pub(crate) const HAS_SEPARATE_ZSK: [(&str, bool); 2] = [("one", false), ("two", true)];
pub(crate) const EXPOSES_NODES: [(&str, bool); 2] = [("clusters", false), ("nodes", true)];

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::diagnostic::SourceFile;
    use crate::schema::{FILES, KeyPresence, TableSchema, ValueType};
    use crate::{clusters, expect, server, zone_config};
    use steerdns_core::dns::wire::name::Name;

    const PLACEHOLDER: &str = "KEYWORD";

    /// A TOML value with [`PLACEHOLDER`] in it, and the keywords that may replace that.
    type Template = (String, &'static [&'static str]);

    fn value_templates(value_type: &'static ValueType) -> Vec<Template> {
        let wrap = |templates: Vec<Template>, before: &str, after: &str| {
            templates
                .into_iter()
                .map(|(text, keywords)| (format!("{before}{text}{after}"), keywords))
                .collect()
        };
        match value_type {
            ValueType::Enum(keywords) => vec![(format!("'{PLACEHOLDER}'"), keywords)],
            ValueType::List(element) | ValueType::NonEmptyList(element) => {
                wrap(value_templates(element), "[", "]")
            }
            ValueType::Map(_, element) => wrap(value_templates(element), "{ a = ", " }"),
            ValueType::AnyOf(forms) => forms.iter().flat_map(value_templates).collect(),
            ValueType::Table(schema) => wrap(table_templates(schema, ", "), "{ ", " }"),
            _ => Vec::new(),
        }
    }

    /// Each template also has the keys without which the parser would skip the one under test.
    fn table_templates(schema: &'static TableSchema, separator: &str) -> Vec<Template> {
        let mut templates = Vec::new();
        for key in schema.all_keys() {
            let kind = match schema.all_keys().find(|other| other.name == "kind").map(|kind| kind.value_type)
            {
                Some(ValueType::Enum(kinds)) if key.name != "kind" => {
                    key.kinds.first().or(kinds.first()).copied()
                }
                _ => None,
            };

            let mut lines = Vec::from_iter(kind.map(|kind| format!("kind = '{kind}'")));
            for other in schema.all_keys().filter(|other| other.is_allowed_for_kind(kind)) {
                let is_needed = matches!(other.presence, KeyPresence::Required) || other.name == "dns";
                if is_needed && other.name != key.name && other.name != "kind" {
                    lines.push(other.example());
                }
            }

            for (value, keywords) in value_templates(&key.value_type) {
                let line = format!("{} = {value}", key.name);
                templates.push(([&lines[..], &[line]].concat().join(separator), keywords));
            }
        }
        templates
    }

    /// Returns whether the parser of `FILES[file]` rejects `keyword` in the template.
    fn is_rejected(file: usize, template: &str, keyword: &str) -> bool {
        let source =
            Arc::new(SourceFile { path: "a.toml".into(), text: template.replace(PLACEHOLDER, keyword) });
        let origin = Name::parse("example.com.", None).unwrap();
        let mut diagnostics = Vec::new();
        match file {
            0 => _ = server::parse_server_config(&source, &mut diagnostics),
            1 => _ = clusters::parse_clusters_config(&source, &mut diagnostics),
            2 => _ = zone_config::parse_zone_config(&source, &origin, &mut diagnostics),
            _ => _ = expect::parse_expectations(&source, &origin, &mut diagnostics),
        }
        let mut rejected =
            diagnostics.iter().filter_map(|diagnostic| diagnostic.message.split_once("but is"));
        rejected.any(|(_, value)| value.contains(keyword))
    }

    #[test]
    fn parsers_accept_every_keyword_of_the_schema() {
        for (file, schema) in FILES.iter().enumerate() {
            let templates = table_templates(schema.root, "\n");
            assert!(!templates.is_empty(), "{}", schema.name);

            for (template, keywords) in templates {
                assert!(is_rejected(file, &template, "misspelled"), "the parser ignores {template}");
                for keyword in keywords {
                    assert!(!is_rejected(file, &template, keyword), "{keyword} in {template}");
                }
            }
        }
    }
}
