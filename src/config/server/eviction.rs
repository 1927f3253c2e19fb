//! Parses `[evict.NAME]` in steerdns.toml: the hooks that disconnect the clients of a node. They are
//! delivered like alerts, and share the parsers of receivers.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::alerts::{BodyTemplateSpec, RawDelivery, ReceiverKindTag, parse_delivery, resolve_delivery};
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader, enforce_max_count};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::observability::eviction::hook::{EvictionCause, EvictionFilter, EvictionHook};
use steerdns_core::observability::eviction::request;

/// Maximum number of hooks. Each one tracks all nodes that it selects.
const HOOKS_MAX: usize = 64;
pub(crate) const KINDS: [(&str, ReceiverKindTag); 2] =
    [("webhook", ReceiverKindTag::Webhook), ("exec", ReceiverKindTag::Exec)];
const HOOK_BODY: BodyTemplateSpec = BodyTemplateSpec {
    placeholders: &request::PLACEHOLDERS,
    raw_json: &request::RAW_JSON_PLACEHOLDERS,
    default: request::DEFAULT_BODY,
    quoting_hint: "put quotes around text placeholders, as in `\"{{node}}\"`; leave `{{addresses}}` and \
                   `{{services}}` unquoted",
};

/// A parsed eviction hook whose files have not been read.
#[derive(Clone, Debug)]
pub struct RawEvictionHook {
    name: Arc<str>,
    causes: Vec<EvictionCause>,
    /// The clusters that the hook is limited to.
    pub(crate) clusters: Vec<SpannedValue<Arc<str>>>,
    /// The services that the hook is limited to.
    pub(crate) services: Vec<SpannedValue<Name>>,
    delay: Option<Duration>,
    max_per_minute: usize,
    delivery: RawDelivery,
}

impl RawEvictionHook {
    /// Returns the hook's token and environment files.
    pub fn secret_files(&self) -> impl Iterator<Item = &SpannedValue<PathBuf>> {
        self.delivery.secret_files()
    }

    /// Reports an error and returns `None` if a secret or certificate file is unusable.
    pub(crate) fn resolve(
        &self,
        read_file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<Arc<EvictionHook>> {
        let filter = EvictionFilter {
            causes: self.causes.clone(),
            clusters: self.clusters.iter().map(|cluster| Arc::clone(&cluster.value)).collect(),
            services: self.services.iter().map(|service| service.value.clone()).collect(),
        };
        Some(Arc::new(EvictionHook {
            name: Arc::clone(&self.name),
            filter,
            delay: self.delay,
            max_per_minute: self.max_per_minute,
            delivery: resolve_delivery(&self.delivery, read_file, diagnostics)?,
        }))
    }
}

pub(super) fn parse_hooks(root: &mut TableReader<'_>) -> Vec<RawEvictionHook> {
    if let Some(hooks) = root.peek("evict") {
        let count = hooks.entry_count();
        enforce_max_count(count, HOOKS_MAX, "eviction hooks", &hooks.key_span, root.diagnostics());
    }
    root.take_named_entries("evict", parse_hook)
}

fn parse_hook(value: &ConfigValue<'_>) -> Option<RawEvictionHook> {
    let name = value.parse_key_as_label("hook").value;
    let mut table = value.parse_named_table("hook")?;
    let kind = table.take_kind(&KINDS);
    let [causes, clusters, services] = ["causes", "clusters", "services"]
        .map(|key| table.take(key).map(|value| value.parse_list()).unwrap_or_default());
    let causes = if causes.is_empty() {
        EvictionCause::ALL.iter().map(|(_, cause)| *cause).collect()
    } else {
        causes.iter().filter_map(|value| value.parse_enum(&EvictionCause::ALL)).collect()
    };
    let clusters = clusters.iter().filter_map(|value| value.parse_reference()).collect();
    let services = services.iter().filter_map(parse_service_name).collect();
    let delay = table.take("delay").and_then(|value| value.parse_duration());
    let max_per_minute = table.take_integer("max_per_minute");
    let delivery = parse_delivery(table, kind, &HOOK_BODY)?;
    Some(RawEvictionHook { name, causes, clusters, services, delay, max_per_minute, delivery })
}

/// Parses a fully qualified name, with or without the final dot.
fn parse_service_name(value: &ConfigValue<'_>) -> Option<SpannedValue<Name>> {
    let text = value.parse_non_empty_string()?;
    let Ok(name) = Name::parse(&format!("{}.", text.trim_suffix('.')), None) else {
        value.report(value.invalid_value_error("a full service name, such as `play.live.example.com`"));
        return None;
    };
    Some(value.with_span(name))
}
