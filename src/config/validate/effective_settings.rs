//! Builds the [`EffectiveSettings`] from the TOML files, and adds the defaults that depend on other keys.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::derived_timing::HashedTiming;
use super::parsed_config::ReferencedFiles;
use crate::diagnostic::SourceFile;
use crate::document::canonical::{list_settings, quote_if_needed};
use crate::schema;
use crate::text::duration::format_duration;
use steerdns_core::authority::plan::effective_settings::{EffectiveSettings, Setting, SettingsSection};
use steerdns_core::authority::plan::input::{PlanInput, ServiceInput, ZoneInput};
use steerdns_core::dns::wire::digest::stable_digest;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::{CheckKind, HealthCheck, SrtRejectPolicy};
use steerdns_core::steering::service::Service;
use steerdns_core::topology::geo::site_country::likely_country;

/// Also stores the digests that the members of a fleet compare in `parts`, which must not have the checks and clusters
/// of dynamic zones yet. `with_answers` names the services that set `answers`.
pub(super) fn collect_settings(
    files: &ReferencedFiles,
    with_answers: &HashSet<Name>,
    hashed_timing: Option<HashedTiming>,
    parts: &mut PlanInput,
) -> EffectiveSettings {
    let sources = files.toml_sources.iter().map(|(origin, source)| (origin.as_ref(), &**source));
    let mut settings = unvalidated_settings(sources, &files.table_summaries);
    let hashed = hashed_timing.map(|HashedTiming { checks, ttls_secs }| {
        let mut parts = PlanInput { checks, ..parts.clone() };
        for (input, ttl_secs) in parts.zones.iter_mut().flat_map(|zone| &mut zone.services).zip(ttls_secs) {
            input.service.ttl_secs = ttl_secs;
        }

        let mut settings = settings.clone();
        add_derived_defaults(&mut settings, with_answers, &parts);
        settings
    });
    add_derived_defaults(&mut settings, with_answers, parts);

    parts.settings.settings_digest = hashed.as_ref().unwrap_or(&settings).digest();
    for check in &mut parts.checks {
        let digest = settings.request_digest(&check.key);
        Arc::make_mut(check).request_digest = digest;
    }
    settings
}

/// Describes the contents of an RTT table or a prefix file, ignoring comments and the order of lines.
pub(crate) fn summarize_table(text: &str) -> String {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    let digests: Vec<u64> =
        lines.filter(|line| !line.is_empty()).map(|line| stable_digest([line.as_bytes()])).collect();
    let checksum = digests.iter().copied().fold(0, u64::wrapping_add) as u32;
    format!("({}-line file with checksum {checksum:08x})", digests.len())
}

/// Returns the settings as they are written, and the schema's defaults. Each source has its zone's origin, or none if it
/// is clusters.toml.
pub fn unvalidated_settings<'s>(
    sources: impl IntoIterator<Item = (Option<&'s Name>, &'s SourceFile)>,
    table_summaries: &HashMap<PathBuf, String>,
) -> EffectiveSettings {
    let mut settings = EffectiveSettings::default();
    for (origin, source) in sources {
        let schema = if origin.is_some() { &schema::ZONE } else { &schema::CLUSTERS };
        for (path, setting) in list_settings(source, schema, table_summaries) {
            let path: Vec<&str> = path.iter().map(String::as_str).collect();
            let (section, name, keys) = find_object(&path, origin);

            let object = settings.0.entry((section, name)).or_default();
            if !keys.is_empty() {
                let key: Vec<String> = keys.iter().map(|key| format_key(key)).collect();
                object.insert(key.join("."), setting);
            }
        }
    }
    settings
}

/// Splits a key path into the object that it belongs to and the keys within that object.
fn find_object<'p>(path: &'p [&'p str], origin: Option<&Name>) -> (SettingsSection, String, &'p [&'p str]) {
    use SettingsSection::{Checks, Clusters, Routing, Services, Signing, Zones};

    match (origin, path) {
        (None, ["check", name, keys @ ..]) => (Checks, (*name).into(), keys),
        (None, ["cluster", cluster, "node", node, keys @ ..]) => {
            (Clusters, format!("{cluster}/{node}"), keys)
        }
        (None, ["cluster", name, keys @ ..]) => (Clusters, (*name).into(), keys),
        (None, ["policy", name, keys @ ..]) => (Routing, format!("policy {name}"), keys),
        (None, keys) => (Routing, "clusters.toml".into(), keys),
        (Some(origin), ["service", name, keys @ ..]) => {
            let owner = Name::parse(name, Some(origin));
            (Services, owner.map_or_else(|_| quote_if_needed(name), |owner| owner.to_string()), keys)
        }
        (Some(origin), ["policy", name, keys @ ..]) => (Routing, format!("policy {name} in {origin}"), keys),
        (Some(origin), ["dynamic", keys @ ..]) => (Services, format!("{origin} [dynamic]"), keys),
        (Some(origin), ["dnssec", keys @ ..]) => (Signing, origin.to_string(), keys),
        (Some(origin), keys) => (Zones, origin.to_string(), keys),
    }
}

fn format_key(key: &str) -> String {
    match key.split_once('[') {
        Some((list, number)) if number.trim_end_matches(']').parse::<u32>().is_ok() => {
            format!("{}[{number}", quote_if_needed(list))
        }
        _ => quote_if_needed(key),
    }
}

fn add_derived_defaults(settings: &mut EffectiveSettings, with_answers: &HashSet<Name>, parts: &PlanInput) {
    for check in &parts.checks {
        let Some(object) = settings.0.get_mut(&(SettingsSection::Checks, check.key.to_string())) else {
            continue;
        };
        for (key, value) in derived_check_settings(check) {
            object.insert(key.into(), Setting::new(value));
        }
    }

    for cluster in &parts.inventory.clusters {
        if cluster.country.is_some()
            && cluster.country == cluster.location.map(likely_country)
            && let Some(object) =
                settings.0.get_mut(&(SettingsSection::Clusters, cluster.site_key().to_string()))
        {
            object.remove("country");
        }
    }

    for zone in &parts.zones {
        add_derived_ttls(settings, zone);
    }

    // The digest of 0.8.0 has this entry too.
    for service in parts.services().filter(|service| !with_answers.contains(&service.owner)) {
        let clusters = &parts.policies[usize::from(service.policy.0)].clusters;
        if clusters.iter().any(|id| parts.inventory.cluster(*id).has_unequal_weights())
            && let Some(object) = settings.0.get_mut(&(SettingsSection::Services, service.owner.to_string()))
        {
            let default = Some(service.answers.max_addresses.to_string());
            object.insert(
                "answers".into(),
                Setting { default, ..Setting::new("1 for unequal weights".into()) },
            );
        }
    }
}

/// Lists a derived TTL as if the file had set it.
fn add_derived_ttls(settings: &mut EffectiveSettings, zone: &ZoneInput) {
    let format_ttl = |service: &Service| format_duration(Duration::from_secs(service.ttl_secs.into()));
    let dynamic_name = format!("{} [dynamic]", zone.origin);

    for (index, ServiceInput { service, .. }) in zone.services.iter().enumerate() {
        let (name, key, default) = match (&zone.dynamic, index) {
            (None, _) => (service.owner.to_string(), "ttl".into(), schema::DEFAULT_TTL.into()),
            (Some(_), 0) => (dynamic_name.clone(), "service.ttl".into(), schema::DEFAULT_TTL.into()),
            (Some(_), _) => {
                let owner = service.owner.to_string();
                let pattern = owner.strip_suffix(&format!(".{}", zone.origin)).unwrap_or("@");
                let key = format!("name.{}.ttl", format_key(pattern));
                (dynamic_name.clone(), key, format_ttl(&zone.services[0].service))
            }
        };

        let ttl = format_ttl(service);
        if ttl != default
            && let Some(object) = settings.0.get_mut(&(SettingsSection::Services, name))
        {
            object.entry(key).or_insert(Setting { default: Some(default), ..Setting::new(ttl) });
        }
    }
}

/// Returns the keys for which spelling out the schema's default may have an effect, with their effective values.
fn derived_check_settings(check: &HealthCheck) -> Vec<(&'static str, String)> {
    let mut derived = Vec::new();
    if check.port != 0 {
        derived.push(("port", check.port.to_string()));
    }
    if let Some(expires_within) = check.kind.tls().and_then(|tls| tls.expires_within) {
        derived.push(("expires_within", format_duration(expires_within)));
    }

    match &check.kind {
        CheckKind::Composite(_) => return derived,
        CheckKind::Dns(dns) => derived.push(("answers", dns.min_answers.to_string())),
        CheckKind::Srt(srt) if srt.on_reject == SrtRejectPolicy::Fail => {
            derived.push(("rejected", "fails".into()))
        }
        CheckKind::Srt(_) => derived.push(("rejected", "succeeds".into())),
        CheckKind::Hls(hls) if hls.segments == Some(true) => derived.push(("segments", "true".into())),
        CheckKind::Tcp
        | CheckKind::Tls(..)
        | CheckKind::Http(_)
        | CheckKind::Https(..)
        | CheckKind::Hls(_)
        | CheckKind::Flv(_)
        | CheckKind::Whip(_)
        | CheckKind::Grpc(_)
        | CheckKind::Rtmp(_)
        | CheckKind::Rtmps(..)
        | CheckKind::Stun
        | CheckKind::Icmp(_)
        | CheckKind::Exec(_)
        | CheckKind::Agent => {}
    }

    derived.push(("interval", format_duration(check.interval)));
    derived.push(("timeout", format_duration(check.timeout)));
    derived.push(("rise", check.rise.to_string()));
    derived
}
