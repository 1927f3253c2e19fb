//! Converts gdnsd geoip maps, which assign lists of datacenters to locations and networks, into rules.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::model::ImportedRule;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::{SourceContent, SourceValue};
use steerdns_config::text::wording::format_value;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Continent, Country, GeoPoint, Prefix, Subdivision};

/// The keyword that replaces a datacenter list to select the nearest datacenter.
const AUTO_KEYWORD: &str = "auto";
/// The default of `auto_dc_limit`: how many of the nearest datacenters gdnsd tries.
const DEFAULT_AUTO_DC_LIMIT: usize = 3;
/// The maximum number of warnings with the same cause about one level of a map. More share a single warning.
const MAX_WARNINGS_PER_CAUSE: usize = 3;
/// Codes that older databases use for networks outside any one country (a region, a proxy, a satellite).
/// Current databases do not use them.
const PSEUDO_COUNTRY_CODES: [&str; 5] = ["AP", "EU", "A1", "A2", "O1"];
/// The countries for which GeoIP 1 used ISO 3166-2 subdivisions. It used FIPS 10-4 everywhere else.
const ISO_REGION_COUNTRIES: [&str; 2] = ["US", "CA"];

/// Why a key of the map is skipped.
#[derive(Debug)]
enum MapKeyError {
    /// One of [`PSEUDO_COUNTRY_CODES`]. No client can match it, so it needs no warning.
    PseudoCountry,
    /// The key is unknown, or has no equivalent in rules.
    Unsupported { message: String, hint: &'static str },
}

/// The geographic area that a level of the map represents.
#[derive(Clone, Copy)]
enum GeoMapLevel {
    World,
    Continent(Continent),
    Country(Continent, Country),
    Subdivision(Continent, Subdivision),
}

impl GeoMapLevel {
    /// gdnsd finds a country only under the continent that the database assigns to it. If the map lists a
    /// country under a different continent, the rule must match both.
    fn to_client_match(self) -> ClientMatch {
        let mut clients = ClientMatch::default();
        let is_other_continent = |country, continent| countries::continent(country) != Some(continent);
        match self {
            GeoMapLevel::World => {}
            GeoMapLevel::Continent(continent) => clients.continents.push(continent),
            GeoMapLevel::Country(continent, country) => {
                clients.countries.push(country);
                if is_other_continent(country, continent) {
                    clients.continents.push(continent);
                }
            }
            GeoMapLevel::Subdivision(continent, subdivision) => {
                clients.subdivisions.push(subdivision);
                if is_other_continent(subdivision.country(), continent) {
                    clients.continents.push(continent);
                }
            }
        }
        clients
    }
}

/// Reads `auto_dc_coords`. Returns `None` if the coordinates are missing or invalid.
pub(super) fn datacenter_location(map: &SourceValue, datacenter: &str) -> Option<GeoPoint> {
    let coordinates = map.get("auto_dc_coords")?.get(datacenter)?;
    let [lat, lon] = coordinates.elements() else { return None };
    // Invalid coordinates stay unread, and are therefore reported.
    let location = GeoPoint::new(lat.peek_text()?.parse().ok()?, lon.peek_text()?.parse().ok()?)?;
    coordinates.consume();
    Some(location)
}

/// Resolves the datacenters of a map to sites.
pub(super) struct DatacenterSites<'a> {
    /// Returns the site indexes of one datacenter, in failover order.
    pub(super) sites: &'a dyn Fn(&str) -> Vec<usize>,
    /// Whether the first datacenter of each list is skipped.
    pub(super) skips_first: bool,
}

/// Converts `map` and its `nets` into rules, most specific first.
pub(super) fn build_rules(
    map: &SourceValue,
    nets: Option<&SourceValue>,
    datacenters: &DatacenterSites<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<ImportedRule> {
    let mut builder = GeoMapRuleBuilder { map, datacenters, rules: Vec::new(), diagnostics };
    if let Some(nets) = nets {
        builder.add_network_rules(nets);
    }
    if let Some(geo_map) = map.get("map") {
        builder.add_level_rules(geo_map, GeoMapLevel::World);
    }

    // All other clients get the nearest datacenter or, without coordinates, the first of `datacenters` that
    // is up.
    if builder.rules.last().is_none_or(|last| last.clients != ClientMatch::default()) {
        let rule = match map.get("auto_dc_coords") {
            Some(_) => builder.nearest_rule(ClientMatch::default()),
            None => {
                let names = map.get("datacenters").map_or_default(SourceValue::string_elements);
                ImportedRule::from_failover_order(ClientMatch::default(), builder.ordered_sites(&names))
            }
        };
        builder.rules.push(rule);
    }

    if datacenters.skips_first
        && builder.rules.iter().any(|rule| rule.tiers.iter().any(|group| group.len() > 1))
    {
        let message = "`skip_first` is not imported, because it is not supported with distance-based \
             routing";
        builder.diagnostics.push(map.warning(
            message,
            "gdnsd uses the second-nearest datacenter, but steerdns uses the nearest; to keep the \
             gdnsd behavior, add routing rules",
        ));
    }
    builder.rules
}

struct GeoMapRuleBuilder<'a> {
    map: &'a SourceValue,
    datacenters: &'a DatacenterSites<'a>,
    rules: Vec<ImportedRule>,
    diagnostics: &'a mut Vec<Diagnostic>,
}

impl GeoMapRuleBuilder<'_> {
    /// Adds rules first for the locations inside `level`, then for its own `default`.
    fn add_level_rules(&mut self, value: &SourceValue, level: GeoMapLevel) {
        let mut warnings_by_hint: BTreeMap<&str, Vec<Diagnostic>> = BTreeMap::new();
        for entry in value.entries().iter().filter(|entry| entry.key != "default") {
            match self.parse_child_level(level, &entry.key) {
                Ok(child) if matches!(entry.value.content, SourceContent::Table(_)) => {
                    self.add_level_rules(&entry.value, child)
                }
                Ok(child) => self.add_rule(&entry.value, child),
                Err(MapKeyError::PseudoCountry) => entry.value.consume(),
                Err(MapKeyError::Unsupported { message, hint }) => {
                    entry.value.consume();
                    let warning = Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint);
                    warnings_by_hint.entry(hint).or_default().push(warning.omitting(1));
                }
            }
        }
        for mut warnings in warnings_by_hint.into_values() {
            let count = warnings.len();
            if count > MAX_WARNINGS_PER_CAUSE {
                let mut first = warnings.swap_remove(0).omitting(count);
                first.message += &format!(" (and {} more entries like this)", count - 1);
                warnings = vec![first];
            }
            self.diagnostics.extend(warnings);
        }
        if let Some(default) = value.get("default") {
            self.add_rule(default, level);
        }
    }

    fn parse_child_level(&self, level: GeoMapLevel, key: &str) -> Result<GeoMapLevel, MapKeyError> {
        match level {
            GeoMapLevel::World => {
                let unknown = || MapKeyError::Unsupported {
                    message: format!("unknown continent code `{}`", format_value(key)),
                    hint: "the entry is not imported because it matches no clients",
                };
                Continent::parse(key).map(GeoMapLevel::Continent).ok_or_else(unknown)
            }
            GeoMapLevel::Continent(_) if PSEUDO_COUNTRY_CODES.contains(&&*key.to_ascii_uppercase()) => {
                Err(MapKeyError::PseudoCountry)
            }
            GeoMapLevel::Continent(continent) => {
                let country = Country::parse(key).filter(countries::is_known_country);
                let unknown = || MapKeyError::Unsupported {
                    message: format!("unknown country code `{}`", format_value(key)),
                    hint: "the entry is not imported because it matches no clients",
                };
                country.map(|country| GeoMapLevel::Country(continent, country)).ok_or_else(unknown)
            }
            GeoMapLevel::Country(continent, country) => {
                let subdivision = Subdivision::new(country, key);
                let is_fips =
                    self.map.get("geoip_db").is_some() && !ISO_REGION_COUNTRIES.contains(&country.code());
                if subdivision.is_some() && is_fips {
                    let message = format!(
                        "region `{}` in {country} is a FIPS 10-4 code, but FIPS codes are not supported",
                        format_value(key)
                    );
                    return Err(MapKeyError::Unsupported {
                        message,
                        hint: "the entry is not imported, so the country's default applies; use the region's \
                               ISO 3166-2 code",
                    });
                }
                subdivision
                    .map(|subdivision| GeoMapLevel::Subdivision(continent, subdivision))
                    .ok_or_else(|| unsupported_city_error(key))
            }
            GeoMapLevel::Subdivision(..) => Err(unsupported_city_error(key)),
        }
    }

    /// `value` lists datacenters in failover order, or is `auto`.
    fn add_rule(&mut self, value: &SourceValue, level: GeoMapLevel) {
        let rule = if value.peek_text() == Some(AUTO_KEYWORD) {
            value.consume();
            self.nearest_rule(level.to_client_match())
        } else {
            let sites = self.ordered_sites(&self.read_datacenter_list(value));
            ImportedRule::from_failover_order(level.to_client_match(), sites)
        };
        self.rules.push(rule);
    }

    /// Leaves names that the map does not define unread, so that the import warns about them.
    fn read_datacenter_list<'v>(&self, list: &'v SourceValue) -> Vec<&'v str> {
        let defined = self.map.get("datacenters").map_or_default(SourceValue::string_elements);
        let known = list
            .elements()
            .iter()
            .filter(|name| defined.iter().any(|known| name.peek_text() == Some(*known)));
        known.filter_map(SourceValue::as_str).collect()
    }

    /// With `skip_first`, omits the first datacenter unless it is the only one.
    fn ordered_sites(&self, datacenters: &[&str]) -> Vec<usize> {
        let skipped = usize::from(self.datacenters.skips_first && datacenters.len() > 1);
        datacenters[skipped..].iter().flat_map(|datacenter| (self.datacenters.sites)(datacenter)).collect()
    }

    /// Uses the datacenters in `auto_dc_coords`. Their secondary addresses are used only when all primary
    /// ones are down. Warns if gdnsd fails over differently.
    fn nearest_rule(&mut self, clients: ClientMatch) -> ImportedRule {
        let coordinates = self.map.get("auto_dc_coords").map_or_default(SourceValue::entries);
        let site_lists: Vec<Vec<usize>> =
            coordinates.iter().map(|datacenter| (self.datacenters.sites)(&datacenter.key)).collect();
        let longest = site_lists.iter().map(Vec::len).max().unwrap_or(0);
        let limit = self.map.get_number::<usize>("auto_dc_limit").unwrap_or(DEFAULT_AUTO_DC_LIMIT);
        if (1..coordinates.len()).contains(&limit) {
            let message = format!(
                "gdnsd tries only {limit} of the {} datacenters for each client (`auto_dc_limit`)",
                coordinates.len()
            );
            let hint = "if those datacenters are down, steerdns fails over to the remaining ones by distance";
            self.diagnostics.push(self.map.warning(message, hint));
        }
        if longest > 1 {
            self.diagnostics.push(self.map.warning(
                "gdnsd tries a datacenter's secondary addresses before the next-nearest datacenter",
                "steerdns uses secondary addresses only if the primary addresses of all datacenters are down",
            ));
        }
        let groups =
            (0..longest).map(|tier| site_lists.iter().filter_map(|sites| sites.get(tier).copied()).collect());
        ImportedRule { clients, tiers: groups.collect(), ..ImportedRule::default() }
    }

    /// The longest prefix wins, so it comes first.
    fn add_network_rules(&mut self, nets: &SourceValue) {
        let mut networks: Vec<(Prefix, Vec<usize>)> = Vec::new();
        for entry in nets.entries() {
            let sites = self.ordered_sites(&self.read_datacenter_list(&entry.value));
            match Prefix::parse(&entry.key).map(unwrap_embedded_ipv4) {
                Some(prefix) if !sites.is_empty() => networks.push((prefix, sites)),
                _ => {
                    let message = format!(
                        "network `{}` is invalid or has no usable datacenters",
                        format_value(&entry.key)
                    );
                    entry.value.consume();
                    self.diagnostics.push(
                        Diagnostic::warning(entry.key_span.clone(), message)
                            .with_hint("the entry is not imported")
                            .omitting(1),
                    );
                }
            }
        }
        networks.sort_by_key(|(prefix, _)| (std::cmp::Reverse(prefix.prefix_len()), *prefix));
        for (prefix, sites) in networks {
            let rule = ImportedRule::from_failover_order(ClientMatch::from_prefixes(vec![prefix]), sites);
            match self.rules.last_mut().filter(|last| last.tiers == rule.tiers) {
                Some(last) => last.clients.prefixes.get_or_insert_default().push(prefix),
                None => self.rules.push(rule),
            }
        }
    }
}

fn unsupported_city_error(key: &str) -> MapKeyError {
    let message = format!(
        "map entry `{}` is a city or district, but cities and districts are not supported",
        format_value(key)
    );
    MapKeyError::Unsupported {
        message,
        hint: "the entry is not imported, so the enclosing region's default applies; rules can match \
               continents, countries, subdivisions and prefixes",
    }
}

/// Converts an IPv4 network written as `::192.0.2.0/120` to `192.0.2.0/24`.
fn unwrap_embedded_ipv4(prefix: Prefix) -> Prefix {
    match prefix.address() {
        IpAddr::V6(v6) if prefix.prefix_len() >= 96 && u128::from(v6) >> 32 == 0 => {
            let [.., a, b, c, d] = v6.octets();
            Prefix::new_masked(IpAddr::from([a, b, c, d]), prefix.prefix_len() - 96)
        }
        _ => prefix,
    }
}
