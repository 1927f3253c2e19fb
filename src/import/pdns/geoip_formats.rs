//! Expands the geoip backend's format strings to find out which clients get which name.

use std::collections::{BTreeMap, BTreeSet};

use crate::loader::matches_glob;
use steerdns_config::foreign::value::{SourceEntry, SourceValue};
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Continent, Country, Subdivision};

/// ISO 3166-1: each country's alpha-3 code, followed by its alpha-2 code.
const COUNTRY_CODES: &str = "\
ABWAW AFGAF AGOAO AIAAI ALAAX ALBAL ANDAD AREAE ARGAR ARMAM ASMAS ATAAQ ATFTF ATGAG AUSAU AUTAT AZEAZ BDIBI BELBE BENBJ BESBQ \
BFABF BGDBD BGRBG BHRBH BHSBS BIHBA BLMBL BLRBY BLZBZ BMUBM BOLBO BRABR BRBBB BRNBN BTNBT BVTBV BWABW CAFCF CANCA CCKCC CHECH \
CHLCL CHNCN CIVCI CMRCM CODCD COGCG COKCK COLCO COMKM CPVCV CRICR CUBCU CUWCW CXRCX CYMKY CYPCY CZECZ DEUDE DJIDJ DMADM DNKDK \
DOMDO DZADZ ECUEC EGYEG ERIER ESHEH ESPES ESTEE ETHET FINFI FJIFJ FLKFK FRAFR FROFO FSMFM GABGA GBRGB GEOGE GGYGG GHAGH GIBGI \
GINGN GLPGP GMBGM GNBGW GNQGQ GRCGR GRDGD GRLGL GTMGT GUFGF GUMGU GUYGY HKGHK HMDHM HNDHN HRVHR HTIHT HUNHU IDNID IMNIM INDIN \
IOTIO IRLIE IRNIR IRQIQ ISLIS ISRIL ITAIT JAMJM JEYJE JORJO JPNJP KAZKZ KENKE KGZKG KHMKH KIRKI KNAKN KORKR KWTKW LAOLA LBNLB \
LBRLR LBYLY LCALC LIELI LKALK LSOLS LTULT LUXLU LVALV MACMO MAFMF MARMA MCOMC MDAMD MDGMG MDVMV MEXMX MHLMH MKDMK MLIML MLTMT \
MMRMM MNEME MNGMN MNPMP MOZMZ MRTMR MSRMS MTQMQ MUSMU MWIMW MYSMY MYTYT NAMNA NCLNC NERNE NFKNF NGANG NICNI NIUNU NLDNL NORNO \
NPLNP NRUNR NZLNZ OMNOM PAKPK PANPA PCNPN PERPE PHLPH PLWPW PNGPG POLPL PRIPR PRKKP PRTPT PRYPY PSEPS PYFPF QATQA REURE ROURO \
RUSRU RWARW SAUSA SDNSD SENSN SGPSG SGSGS SHNSH SJMSJ SLBSB SLESL SLVSV SMRSM SOMSO SPMPM SRBRS SSDSS STPST SURSR SVKSK SVNSI \
SWESE SWZSZ SXMSX SYCSC SYRSY TCATC TCDTD TGOTG THATH TJKTJ TKLTK TKMTM TLSTL TONTO TTOTT TUNTN TURTR TUVTV TWNTW TZATZ UGAUG \
UKRUA UMIUM URYUY USAUS UZBUZ VATVA VCTVC VENVE VGBVG VIRVI VNMVN VUTVU WLFWF WSMWS YEMYE ZAFZA ZMBZM ZWEZW";

/// The backend's placeholder value for an unknown location.
pub(super) const UNKNOWN: &str = "unknown";
/// Placeholders that are converted to rules.
const SUPPORTED_PLACEHOLDERS: [&str; 6] = ["cn", "cc", "co", "re", "as", "mp"];
/// Placeholders for values that rules cannot match, such as the city or the hour.
const UNSUPPORTED_PLACEHOLDERS: [&str; 15] =
    ["af", "ci", "na", "loc", "lat", "lon", "hh", "yy", "dd", "wds", "mos", "wd", "mo", "ip", "is"];

/// A client as the backend sees it.
#[derive(Clone, Copy, Default)]
struct GeoipClient<'r> {
    continent: Option<Continent>,
    country: Option<Country>,
    /// The code within the country, as the source spells it, which can be a former code.
    region: Option<&'r str>,
    asn: Option<u32>,
}

/// The custom mapping that the `%mp` placeholder looks locations up in.
#[derive(Default)]
pub(super) struct CustomMapping<'v> {
    formats: Vec<&'v str>,
    values: BTreeMap<&'v str, &'v str>,
    entries: &'v [SourceEntry],
}

impl<'v> CustomMapping<'v> {
    /// Reads `custom_mapping` and `mapping_lookup_formats` from `domain`, falling back to `root`.
    pub(super) fn from_config(domain: &'v SourceValue, root: &'v SourceValue) -> CustomMapping<'v> {
        let lookup = |key: &str| {
            let own = domain.get(key);
            let inherited = root.get(key);
            own.and(inherited).into_iter().for_each(SourceValue::consume);
            own.or(inherited)
        };
        let mappings = lookup("custom_mapping").map_or_default(SourceValue::entries);
        let formats = lookup("mapping_lookup_formats").map_or_default(SourceValue::elements);
        CustomMapping {
            // A format with `%mp` would expand forever. It stays unread, and is therefore reported.
            formats: formats
                .iter()
                .filter(|format| format.peek_text().is_some_and(|text| !text.contains("%mp")))
                .filter_map(SourceValue::as_str)
                .collect(),
            entries: mappings,
            values: mappings
                .iter()
                .filter_map(|entry| Some((entry.key.as_str(), entry.value.as_str()?)))
                .collect(),
        }
    }
}

/// The record names of a domain, in lowercase and without the trailing dot.
pub(super) struct GeoipNames<'v> {
    /// Whether each name has addresses.
    names: BTreeMap<String, bool>,
    /// The ancestors of these names, which also exist.
    parents: BTreeSet<String>,
    mapping: CustomMapping<'v>,
}

impl<'v> GeoipNames<'v> {
    /// Each name is given with whether it has addresses.
    pub(super) fn new(
        names: impl Iterator<Item = (String, bool)>,
        mapping: CustomMapping<'v>,
    ) -> GeoipNames<'v> {
        let names: BTreeMap<String, bool> = names.collect();
        let mut parents = BTreeSet::new();
        for name in names.keys() {
            let mut rest = name.as_str();
            while let Some((_, parent)) = rest.split_once('.') {
                if !parents.insert(parent.to_owned()) {
                    break;
                }
                rest = parent;
            }
        }
        GeoipNames { names, parents, mapping }
    }

    /// Returns which clients get which name, most specific first and the catch-all last. An empty name means
    /// no addresses.
    pub(super) fn build_rules(&self, formats: &[&str]) -> Vec<(ClientMatch, &str)> {
        let uses = |placeholder: &str| self.uses_placeholder(formats, placeholder);
        let tokens = || {
            let mapped = self.mapping.values.keys().copied();
            let names = self.names.keys().map(String::as_str).chain(mapped);
            let tokens = names.flat_map(|name| name.split(|c: char| !c.is_ascii_alphanumeric()));
            tokens.collect::<BTreeSet<&str>>()
        };
        let answer = |client: GeoipClient<'_>| self.resolve_name(formats, client);

        let asns: Vec<u32> = if uses("as") {
            tokens().iter().filter_map(|token| token.parse().ok()).collect()
        } else {
            Vec::new()
        };
        let regions: Vec<&str> = if uses("re") {
            tokens().into_iter().filter(|token| token.len() <= 3).collect()
        } else {
            Vec::new()
        };
        let is_region_ambiguous = self.is_region_ambiguous(formats);
        let default_name = answer(GeoipClient::default());

        let mut specific_rules = Vec::new();
        let mut country_rules = Vec::new();
        let mut continent_rules = Vec::new();
        let all_countries = COUNTRY_CODES.split_whitespace().filter_map(|row| Country::parse(&row[3..]));
        let all_countries: Vec<Country> = all_countries.collect();
        for continent in Continent::ALL {
            let members: Vec<Country> = all_countries
                .iter()
                .filter(|country| countries::continent(**country) == Some(continent))
                .copied()
                .collect();
            let client = |country| GeoipClient {
                continent: Some(continent),
                country: Some(country),
                ..GeoipClient::default()
            };

            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            for country in &members {
                let country_name = answer(client(*country));
                *counts.entry(country_name).or_default() += 1;
                let parts =
                    regions.iter().filter_map(|part| Some((*part, Subdivision::new(*country, part)?)));
                let is_known = |region: &Subdivision| countries::subdivision_point(*region).is_some();
                let exists = |region: &Subdivision| {
                    is_known(region) || !is_region_ambiguous && !countries::is_invalid_subdivision(*region)
                };
                for (part, region) in parts.filter(|(_, region)| exists(region)) {
                    let other = answer(GeoipClient { region: Some(part), ..client(*country) });
                    if other != country_name {
                        specific_rules.push((
                            ClientMatch { subdivisions: vec![region], ..ClientMatch::default() },
                            other,
                        ));
                    }
                }
                for asn in &asns {
                    let other = answer(GeoipClient { asn: Some(*asn), ..client(*country) });
                    if other != country_name {
                        let clients = ClientMatch {
                            asns: vec![*asn],
                            countries: vec![*country],
                            ..ClientMatch::default()
                        };
                        specific_rules.push((clients, other));
                    }
                }
            }

            let most_common =
                counts.iter().max_by_key(|(_, count)| **count).map_or(default_name, |(name, _)| *name);
            for country in members {
                let country_name = answer(client(country));
                if country_name != most_common {
                    country_rules.push((
                        ClientMatch { countries: vec![country], ..ClientMatch::default() },
                        country_name,
                    ));
                }
            }
            if most_common != default_name {
                continent_rules.push((
                    ClientMatch { continents: vec![continent], ..ClientMatch::default() },
                    most_common,
                ));
            }
        }

        let mut rules = merge_asn_rules(specific_rules, all_countries.len());
        rules.extend(country_rules);
        rules.extend(continent_rules);
        rules.push((ClientMatch::default(), default_name));
        rules
    }

    /// Returns whether `formats` use `%re` without `%cc` or `%co`. Then only countries with known regions are
    /// searched for the region code.
    pub(super) fn is_region_ambiguous(&self, formats: &[&str]) -> bool {
        self.uses_placeholder(formats, "re")
            && !self.uses_placeholder(formats, "cc")
            && !self.uses_placeholder(formats, "co")
    }

    /// Returns the first entry for each value of the custom mapping with which none of `formats` expands to an
    /// existing name. `formats` are those of all services.
    pub(super) fn dangling_mappings(&self, formats: &[&str]) -> Vec<&'v SourceEntry> {
        let to_pattern = |format: &&str| {
            let others = SUPPORTED_PLACEHOLDERS
                .into_iter()
                .chain(UNSUPPORTED_PLACEHOLDERS)
                .filter(|name| *name != "mp");
            others.fold((*format).to_owned(), |pattern, name| pattern.replace(&format!("%{name}"), "*"))
        };
        let patterns: BTreeSet<String> =
            formats.iter().filter(|format| format.contains("%mp")).map(to_pattern).collect();
        if patterns.is_empty() {
            return Vec::new();
        }

        let exists = |pattern: String| {
            let pattern = pattern.trim_end_matches('.').to_ascii_lowercase();
            self.names.contains_key(&pattern)
                || pattern.contains('*') && self.names.keys().any(|name| matches_glob(name, &pattern))
        };
        let mut seen = BTreeSet::new();
        let mut dangling = Vec::new();
        for entry in self.mapping.entries {
            let value = entry.value.peek_text().unwrap_or_default();
            if seen.insert(value) && !patterns.iter().any(|pattern| exists(pattern.replace("%mp", value))) {
                dangling.push(entry);
            }
        }
        dangling
    }

    /// Their values are treated as unknown.
    pub(super) fn unsupported_placeholders(&self, formats: &[&str]) -> Vec<&'static str> {
        UNSUPPORTED_PLACEHOLDERS
            .into_iter()
            .filter(|placeholder| self.uses_placeholder(formats, placeholder))
            .collect()
    }

    /// Returns what looks like a placeholder but is none in PowerDNS, such as `zz` for `%zz`. Also searches
    /// the custom mapping if `formats` use it.
    pub(super) fn unknown_placeholders(&self, formats: &[&str]) -> BTreeSet<String> {
        let mut parts: Vec<&str> = formats.iter().copied().flat_map(split_at_placeholders).collect();
        if self.uses_placeholder(formats, "mp") {
            parts.extend(self.mapping.formats.iter().copied().flat_map(split_at_placeholders));
        }
        parts.retain(|part| !starts_with_placeholder(part));
        parts.into_iter().map(|part| part.chars().take(2).collect::<String>()).collect()
    }

    /// `placeholder` has no `%`. A use through the custom mapping `%mp` counts too.
    fn uses_placeholder(&self, formats: &[&str], placeholder: &str) -> bool {
        let contains_placeholder = |format: &&str| {
            split_at_placeholders(format).into_iter().any(|part| {
                // Do not confuse `%mos` with `%mo`, or `%wds` with `%wd`.
                let longer = UNSUPPORTED_PLACEHOLDERS
                    .iter()
                    .any(|other| other.len() > placeholder.len() && part.starts_with(other));
                part.starts_with(placeholder) && !longer
            })
        };
        let is_mapped = placeholder != "mp" && formats.iter().any(|format| format.contains("%mp"));
        formats.iter().any(contains_placeholder)
            || is_mapped && self.mapping.formats.iter().any(contains_placeholder)
    }

    /// Returns the first of `formats` that expands to an existing name. An empty name means no addresses.
    fn resolve_name(&self, formats: &[&str], client: GeoipClient<'_>) -> &str {
        let mut last = String::new();
        for format in formats {
            // Older databases use three-letter country codes, newer ones two-letter codes.
            for use_alpha3 in [false, true] {
                last =
                    self.expand_format(format, client, use_alpha3).trim_end_matches('.').to_ascii_lowercase();
                match self.names.get_key_value(&last) {
                    Some((name, true)) => return name,
                    Some(_) => return "",
                    None if self.parents.contains(&last) => return "",
                    None => {}
                }
            }
        }
        // If none exists, the backend returns a CNAME to the last one, which a wildcard may match.
        let mut rest = last.as_str();
        while let Some((_, encloser)) = rest.split_once('.') {
            if self.parents.contains(encloser) || self.names.contains_key(encloser) {
                let wildcard = self.names.get_key_value(&format!("*.{encloser}"));
                return wildcard.filter(|(_, has_addresses)| **has_addresses).map_or("", |(name, _)| name);
            }
            rest = encloser;
        }
        ""
    }

    /// `use_alpha3` selects three-letter country codes for `%co`.
    fn expand_format(&self, format: &str, client: GeoipClient<'_>, use_alpha3: bool) -> String {
        let mut parts = format.split('%');
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        while let Some(part) = parts.next() {
            if part.is_empty() {
                // `%%`
                expanded.push('%');
                expanded += parts.next().unwrap_or_default();
                continue;
            }
            if !starts_with_placeholder(part) {
                expanded.push('%');
                expanded += part;
                continue;
            }

            let country = client.country.map(|country| country.to_string());
            let value = match part.get(..2) {
                Some("cn") => client.continent.map(|continent| continent.code().to_owned()),
                Some("cc") => country,
                Some("co") if use_alpha3 => country.and_then(|country| alpha3_code(&country)),
                Some("co") => country,
                Some("re") => client.region.map(str::to_owned),
                Some("as") => client.asn.map(|asn| asn.to_string()),
                Some("mp") => {
                    let formats = self.mapping.formats.iter();
                    let mut keys = formats
                        .map(|format| self.expand_format(format, client, use_alpha3).to_ascii_lowercase());
                    keys.find_map(|key| {
                        self.mapping.values.get(key.as_str()).map(|mapped| (*mapped).to_owned())
                    })
                }
                _ => None,
            };
            expanded += &value.map_or(UNKNOWN.into(), |value| value.to_ascii_lowercase());

            let placeholder_len = UNSUPPORTED_PLACEHOLDERS
                .iter()
                .filter(|other| part.starts_with(**other))
                .map(|other| other.len())
                .max();
            expanded += part.get(placeholder_len.unwrap_or(2)..).unwrap_or_default();
        }
        expanded
    }
}

pub(super) fn has_placeholder(text: &str) -> bool {
    split_at_placeholders(text).into_iter().any(starts_with_placeholder)
}

/// Returns the text after each `%`, up to the next. Skips `%%`.
fn split_at_placeholders(format: &str) -> Vec<&str> {
    let mut parts = format.split('%').skip(1);
    let mut found = Vec::new();
    while let Some(part) = parts.next() {
        if part.is_empty() {
            parts.next();
        } else {
            found.push(part);
        }
    }
    found
}

fn starts_with_placeholder(text: &str) -> bool {
    SUPPORTED_PLACEHOLDERS.iter().chain(&UNSUPPORTED_PLACEHOLDERS).any(|name| text.starts_with(*name))
}

fn alpha3_code(code: &str) -> Option<String> {
    let row = COUNTRY_CODES.split_whitespace().find(|row| &row[3..] == code)?;
    Some(row[..3].to_owned())
}

/// Joins the countries of rules with the same ASN and name. A rule that covers all `country_count` countries
/// gets an empty list, which matches any.
fn merge_asn_rules(rules: Vec<(ClientMatch, &str)>, country_count: usize) -> Vec<(ClientMatch, &str)> {
    let mut merged: Vec<(ClientMatch, &str)> = Vec::new();
    for (clients, name) in rules {
        let same = merged.iter_mut().find(|(existing, other)| {
            !clients.asns.is_empty() && existing.asns == clients.asns && *other == name
        });
        match same {
            Some((existing, _)) => existing.countries.extend(clients.countries),
            None => merged.push((clients, name)),
        }
    }
    let everywhere = merged.iter_mut().filter(|(clients, _)| clients.countries.len() == country_count);
    everywhere.for_each(|(clients, _)| clients.countries.clear());
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_names(names: &[&str]) -> GeoipNames<'static> {
        let mapping = CustomMapping {
            entries: &[],
            formats: vec!["%cc-%re", "%cc"],
            values: [("es", "south"), ("us-tx", "south")].into(),
        };
        GeoipNames::new(names.iter().map(|name| ((*name).to_owned(), true)), mapping)
    }

    fn resolve_for_country(names: &GeoipNames<'_>, formats: &[&str], country: &str) -> String {
        let (country, region) = country.split_once('-').unwrap_or((country, ""));
        let country = Country::parse(country).unwrap();
        let region = (!region.is_empty()).then_some(region);
        let continent = countries::continent(country);
        names
            .resolve_name(formats, GeoipClient { continent, country: Some(country), region, asn: None })
            .to_owned()
    }

    #[test]
    fn expanded_name_can_match_a_wildcard() {
        let names = build_names(&["*.eu.a", "de.eu.a", "jpn.as.a"]);
        for (country, name) in [("GB", "*.eu.a"), ("DE", "de.eu.a"), ("JP", "jpn.as.a"), ("BR", "")] {
            assert_eq!(resolve_for_country(&names, &["%co.%cn.a"], country), name, "{country}");
        }
        let rules = names.build_rules(&["%co.%cn.a"]);
        let eu = rules.iter().find(|(clients, _)| clients.continents == [Continent::Europe]);
        assert_eq!((eu.unwrap().1, rules.last().unwrap().1), ("*.eu.a", ""));
        assert_eq!(COUNTRY_CODES.split_whitespace().count(), 249);
    }

    #[test]
    fn custom_mappings_and_regions_become_rules() {
        let names = build_names(&["south.a", "unknown.a", "ca.b"]);
        for (country, name) in
            [("ES", "south.a"), ("US-TX", "south.a"), ("US", "unknown.a"), ("DE", "unknown.a")]
        {
            assert_eq!(resolve_for_country(&names, &["%mp.a"], country), name, "{country}");
        }
        let rules = names.build_rules(&["%re.b"]);
        assert!(
            rules
                .iter()
                .any(|(clients, name)| clients.subdivisions == [Subdivision::parse("US-CA").unwrap()]
                    && *name == "ca.b")
        );
        assert_eq!(names.unsupported_placeholders(&["%mos.%ci", "%%ip.%é"]), ["ci", "mos"]);
    }

    #[test]
    fn an_autonomous_system_is_one_rule() {
        let rules = build_names(&["64500.a", "b"]);
        let rules = rules.build_rules(&["%as.a", "b"]);
        assert_eq!(
            (rules[0].0.asns.clone(), rules[0].0.countries.len(), rules[0].1),
            (vec![64500], 0, "64500.a")
        );
        assert_eq!((rules.len(), rules[1].1), (2, "b"));
    }
}
