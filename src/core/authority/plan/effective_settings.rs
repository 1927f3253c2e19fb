//! The effective settings in clusters.toml and the zones' TOML files, independent of how they are written.
//! `steerdns diff` and the members of a fleet compare this view, which the configuration crate derives from the schema.

use std::collections::BTreeMap;

use crate::dns::wire::digest::stable_digest;

/// The keys of a health check that change neither what a probe requests nor what it expects.
pub const TIMING_KEYS: [&str; 6] = ["interval", "timeout", "fall", "rise", "hold_down", "hold_down_max"];

/// The settings of each object, such as a service or a node, by its section and name.
///
/// A key that has its default is absent, so a release that adds a key computes the same digests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EffectiveSettings(pub BTreeMap<(SettingsSection, String), ObjectSettings>);

/// The settings of one object, by dotted key.
pub type ObjectSettings = BTreeMap<String, Setting>;

/// A kind of object. The numbers are part of the digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SettingsSection {
    Services = 0,
    /// Clusters and nodes.
    Clusters = 1,
    Checks = 2,
    /// Policies, and the other tables of clusters.toml.
    Routing = 3,
    Signing = 4,
    /// The remaining keys of a zone's file.
    Zones = 5,
}

/// The value of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Setting {
    /// The value, or the elements of a list, without any secrets.
    pub items: Vec<String>,
    /// A digest of the whole value if `items` omits a part. It never leaves the process.
    pub secret_digest: Option<u64>,
    /// What applies if the key is absent.
    pub default: Option<String>,
    pub fleet_value: FleetValue,
}

/// What the members of a fleet compare of a [`Setting`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FleetValue {
    #[default]
    Items,
    /// Nothing, because the value may differ between members.
    Local,
    /// The public name at the start of a value that may contain a secret.
    Name(String),
}

impl Setting {
    pub fn new(value: String) -> Setting {
        Setting { items: vec![value], ..Setting::default() }
    }
}

impl EffectiveSettings {
    pub fn digest(&self) -> u64 {
        let mut text = String::new();
        for ((section, name), settings) in &self.0 {
            text += &format!("[{} {name}]\n", *section as u8);
            text.extend(settings.iter().filter_map(format_for_fleet));
        }
        stable_digest([text.as_bytes()])
    }

    /// Digests what the probes of a health check request and expect.
    pub fn request_digest(&self, check: &str) -> u64 {
        let settings = self.0.get(&(SettingsSection::Checks, check.to_owned())).into_iter().flatten();
        // 0.8.0 omits `segments = false`, and would ignore the votes of a peer that includes it.
        let request = settings.filter(|(key, setting)| {
            !TIMING_KEYS.contains(&key.as_str()) && (*key != "segments" || setting.items != ["false"])
        });
        stable_digest([request.filter_map(format_for_fleet).collect::<String>().as_bytes()])
    }
}

fn format_for_fleet((key, setting): (&String, &Setting)) -> Option<String> {
    match &setting.fleet_value {
        FleetValue::Items => Some(format!("{key} {}\n", setting.items.join("\t"))),
        FleetValue::Name(name) => Some(format!("{key} {name}\n")),
        FleetValue::Local => None,
    }
}
