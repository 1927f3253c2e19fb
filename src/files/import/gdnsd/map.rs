//! gdnsd's geoip maps: from places and networks to lists of datacentres.

use std::net::IpAddr;

use crate::files::import::draft::Rule;
use crate::files::import::tree::{Form, Value};
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::places::geo::countries;
use crate::places::geo::location::{Continent, Country, GeoPoint, Prefix, Subdivision};
use crate::steering::rules::ClientMatch;

/// The word that stands in place of a list of datacentres: the nearest one answers.
const AUTO: &str = "auto";
/// Codes of older databases for networks outside any one country: a region, a proxy, a satellite. Today's databases have no client in them.
const NO_COUNTRIES: [&str; 5] = ["AP", "EU", "A1", "A2", "O1"];
/// Where GeoIP 1 had the subdivisions of ISO 3166-2; everywhere else it had those of FIPS 10-4.
const WITH_ISO_REGIONS: [&str; 2] = ["US", "CA"];

/// The place that a level of the map stands for.
#[derive(Clone, Copy)]
enum Here {
    World,
    Continent(Continent),
    Country(Continent, Country),
    Subdivision(Continent, Subdivision),
}

impl Here {
    /// The clients of the level. gdnsd finds a country only below the continent that the database gives it. So where the map has a country
    /// below an unusual continent, the rule asks for both.
    fn from(self) -> ClientMatch {
        let mut from = ClientMatch::default();
        let is_elsewhere = |country, continent| countries::continent(country) != Some(continent);
        match self {
            Here::World => {}
            Here::Continent(continent) => from.continents.push(continent),
            Here::Country(continent, country) => {
                from.countries.push(country);
                from.continents.extend(is_elsewhere(country, continent).then_some(continent));
            }
            Here::Subdivision(continent, subdivision) => {
                from.subdivisions.push(subdivision);
                from.continents.extend(is_elsewhere(subdivision.country(), continent).then_some(continent));
            }
        }
        from
    }
}

/// The coordinates of a datacentre in a map.
pub(super) fn place(map: &Value, datacentre: &str) -> Option<GeoPoint> {
    let written = map.get("auto_dc_coords")?.get(datacentre)?.texts();
    match written.iter().filter_map(|degrees| degrees.parse().ok()).collect::<Vec<f64>>()[..] {
        [lat, lon] => GeoPoint::new(lat, lon),
        _ => None,
    }
}

/// The sites of a map's datacentres.
pub(super) struct Datacentres<'a> {
    /// The sites of one datacentre; the first that is up answers.
    pub(super) sites: &'a dyn Fn(&str) -> Vec<usize>,
    /// Whether the first datacentre of each list is passed over.
    pub(super) skips_first: bool,
}

/// The rules of a map, the most specific first.
pub(super) fn rules(
    map: &Value,
    nets: Option<&Value>,
    datacentres: &Datacentres<'_>,
    remarks: &mut Vec<Issue>,
) -> Vec<Rule> {
    let mut reader = Reader { map, datacentres, rules: Vec::new(), remarks };
    if let Some(nets) = nets {
        reader.nets(nets);
    }
    if let Some(places) = map.get("map") {
        reader.level(places, Here::World);
    }
    // Other clients get the nearest datacentre, or without coordinates the first of `datacenters` that is up.
    if reader.rules.last().is_none_or(|last| last.from != ClientMatch::default()) {
        let rule = match map.get("auto_dc_coords") {
            Some(_) => reader.nearest(ClientMatch::default()),
            None => {
                let all = map.get("datacenters").map(Value::texts).unwrap_or_default();
                Rule::ordered(ClientMatch::default(), reader.ordered(&all))
            }
        };
        reader.rules.push(rule);
    }
    if datacentres.skips_first
        && reader.rules.iter().any(|rule| rule.sites.iter().any(|group| group.len() > 1))
    {
        let what = "`skip_first` answers from the datacentre that is second nearest";
        reader.remarks.push(
            map.remark(what, "here the nearest answers: write rules for those who are to go elsewhere"),
        );
    }
    reader.rules
}

struct Reader<'a> {
    map: &'a Value,
    datacentres: &'a Datacentres<'a>,
    rules: Vec<Rule>,
    remarks: &'a mut Vec<Issue>,
}

impl Reader<'_> {
    /// A level of the map: what is within it first, then its own default.
    fn level(&mut self, value: &Value, here: Here) {
        for entry in value.entries().iter().filter(|entry| entry.key != "default") {
            match self.within(here, &entry.key) {
                Ok(within) if matches!(entry.value.form, Form::Table(_)) => self.level(&entry.value, within),
                Ok(within) => self.list(&entry.value, within),
                Err(None) => {}
                Err(Some((what, remedy))) => {
                    self.remarks.push(Issue::warning(entry.key_at.clone(), what).remedy(remedy));
                }
            }
        }
        if let Some(default) = value.get("default") {
            self.list(default, here);
        }
    }

    /// The place that `key` stands for within a level. The error: why it is left out, and the remedy; `None`: it needs no remark, since no
    /// client is there.
    fn within(&self, here: Here, key: &str) -> Result<Here, Option<(String, &'static str)>> {
        match here {
            Here::World => {
                let unknown =
                    || Some((format!("`{}` is no continent", shown(key)), "left out: no client is there"));
                Continent::parse(key).map(Here::Continent).ok_or_else(unknown)
            }
            Here::Continent(_) if NO_COUNTRIES.contains(&&*key.to_ascii_uppercase()) => Err(None),
            Here::Continent(continent) => {
                let country = Country::parse(key).filter(countries::is_known_country);
                let unknown = || {
                    Some((
                        format!("no country has the code `{}`", shown(key)),
                        "left out: no client is there",
                    ))
                };
                country.map(|country| Here::Country(continent, country)).ok_or_else(unknown)
            }
            Here::Country(continent, country) => {
                let subdivision = Subdivision::new(country, key);
                let is_fips =
                    self.map.get("geoip_db").is_some() && !WITH_ISO_REGIONS.contains(&country.code());
                if subdivision.is_some() && is_fips {
                    let what = format!(
                        "`{}` of {country} is a region of FIPS 10-4, as the databases of gdnsd 2 have them",
                        shown(key)
                    );
                    return Err(Some((
                        what,
                        "left out, its clients get what the country gets: write the code of ISO 3166-2",
                    )));
                }
                subdivision
                    .map(|subdivision| Here::Subdivision(continent, subdivision))
                    .ok_or_else(|| city(key))
            }
            Here::Subdivision(..) => Err(city(key)),
        }
    }

    fn list(&mut self, value: &Value, here: Here) {
        let rule = match value.text() {
            Some(AUTO) => self.nearest(here.from()),
            _ => Rule::ordered(here.from(), self.ordered(&value.texts())),
        };
        self.rules.push(rule);
    }

    /// The sites of datacentres one after the other.
    fn ordered(&self, datacentres: &[&str]) -> Vec<usize> {
        let skipped = usize::from(self.datacentres.skips_first && datacentres.len() > 1);
        datacentres[skipped..].iter().flat_map(|datacentre| (self.datacentres.sites)(datacentre)).collect()
    }

    /// The nearest datacentre of those that have coordinates; behind them their secondary addresses.
    fn nearest(&self, from: ClientMatch) -> Rule {
        let located = self.map.get("auto_dc_coords").map(Value::entries).unwrap_or_default();
        let all: Vec<Vec<usize>> =
            located.iter().map(|datacentre| (self.datacentres.sites)(&datacentre.key)).collect();
        let longest = all.iter().map(Vec::len).max().unwrap_or(0);
        let groups = (0..longest).map(|at| all.iter().filter_map(|sites| sites.get(at).copied()).collect());
        Rule { from, sites: groups.collect(), ..Rule::default() }
    }

    /// `nets`: the longest prefix wins, so it comes first.
    fn nets(&mut self, nets: &Value) {
        let mut found: Vec<(Prefix, Vec<usize>)> = Vec::new();
        for entry in nets.entries() {
            let sites = self.ordered(&entry.value.texts());
            match Prefix::parse(&entry.key).map(plain) {
                Some(prefix) if !sites.is_empty() => found.push((prefix, sites)),
                _ => {
                    let what = format!("`{}` is no network with datacentres", shown(&entry.key));
                    self.remarks.push(Issue::warning(entry.key_at.clone(), what).remedy("left out"));
                }
            }
        }
        found.sort_by_key(|(prefix, _)| (std::cmp::Reverse(prefix.prefix_len()), *prefix));
        for (prefix, sites) in found {
            let rule = Rule::ordered(ClientMatch { prefixes: vec![prefix], ..ClientMatch::default() }, sites);
            match self.rules.last_mut().filter(|last| last.sites == rule.sites) {
                Some(last) => last.from.prefixes.push(prefix),
                None => self.rules.push(rule),
            }
        }
    }
}

fn city(key: &str) -> Option<(String, &'static str)> {
    let what = format!("the map's `{}` is a city or a district", shown(key));
    Some((
        what,
        "left out, its clients get what is around it: rules know continents, countries, subdivisions and prefixes",
    ))
}

/// Turns an IPv4 network that is written as `::192.0.2.0/120` into `192.0.2.0/24`.
fn plain(prefix: Prefix) -> Prefix {
    match prefix.address() {
        IpAddr::V6(v6) if prefix.prefix_len() >= 96 && u128::from(v6) >> 32 == 0 => {
            let [.., a, b, c, d] = v6.octets();
            Prefix::new_masked(IpAddr::from([a, b, c, d]), prefix.prefix_len() - 96)
        }
        _ => prefix,
    }
}
