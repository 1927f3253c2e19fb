//! Names that the geoip backend makes from a client's place, and which clients get which name.

use std::collections::{BTreeMap, BTreeSet};

use crate::files::import::tree::Value;
use crate::places::geo::countries;
use crate::places::geo::location::{Continent, Country, Subdivision};
use crate::steering::rules::ClientMatch;

/// ISO 3166-1: each country's three letters, then its two.
const COUNTRIES: &str = "\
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

/// The backend's word for an unknown place.
pub(super) const UNKNOWN: &str = "unknown";
/// Placeholders for values that rules cannot ask for, such as the city or the hour.
const OTHERS: [&str; 15] =
    ["af", "ci", "na", "loc", "lat", "lon", "hh", "yy", "dd", "wds", "mos", "wd", "mo", "ip", "is"];

/// A client as the backend sees it.
#[derive(Clone, Copy, Default)]
struct Client {
    continent: Option<Continent>,
    country: Option<Country>,
    region: Option<Subdivision>,
    asn: Option<u32>,
}

/// `%mp`: words for places.
#[derive(Default)]
pub(super) struct Mapping<'v> {
    formats: Vec<&'v str>,
    words: BTreeMap<&'v str, &'v str>,
}

impl<'v> Mapping<'v> {
    /// The mapping of a domain, or else that of the whole file.
    pub(super) fn read(domain: &'v Value, root: &'v Value) -> Mapping<'v> {
        let of = |key: &str| domain.get(key).or_else(|| root.get(key));
        let words = of("custom_mapping").map(Value::entries).unwrap_or_default();
        Mapping {
            formats: of("mapping_lookup_formats").map(Value::texts).unwrap_or_default(),
            words: words.iter().filter_map(|word| Some((word.key.as_str(), word.value.text()?))).collect(),
        }
    }
}

/// The names of records, in lower case and without a dot at the end.
pub(super) struct Names<'v> {
    /// Whether each has addresses.
    names: BTreeMap<String, bool>,
    /// The parents of these names, which exist as well.
    parents: BTreeSet<String>,
    mapping: Mapping<'v>,
}

impl<'v> Names<'v> {
    pub(super) fn new(names: impl Iterator<Item = (String, bool)>, mapping: Mapping<'v>) -> Names<'v> {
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
        Names { names, parents, mapping }
    }

    /// Which clients get the addresses of which name: the most specific rules first, and last the one for everybody. An empty name: they
    /// get none.
    pub(super) fn rules(&self, formats: &[&str]) -> Vec<(ClientMatch, &str)> {
        let uses = |placeholder: &str| self.uses(formats, placeholder);
        let tokens = || {
            let mapped = self.mapping.words.keys().copied();
            let all = self.names.keys().map(String::as_str).chain(mapped);
            let tokens = all.flat_map(|name| name.split(|c: char| !c.is_ascii_alphanumeric()));
            tokens.collect::<BTreeSet<&str>>()
        };
        let answer = |client: Client| self.answer(formats, client);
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
        let is_vague = self.is_vague(formats);
        let nowhere = answer(Client::default());
        let (mut narrow, mut of_countries, mut of_continents) = (Vec::new(), Vec::new(), Vec::new());
        let all = COUNTRIES.split_whitespace().filter_map(|row| Country::parse(&row[3..]));
        let all: Vec<Country> = all.collect();
        for continent in Continent::ALL {
            let within: Vec<Country> = all
                .iter()
                .filter(|country| countries::continent(**country) == Some(continent))
                .copied()
                .collect();
            let client =
                |country| Client { continent: Some(continent), country: Some(country), ..Client::default() };
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            for country in &within {
                let own = answer(client(*country));
                *counts.entry(own).or_default() += 1;
                let parts = regions.iter().filter_map(|part| Subdivision::new(*country, part));
                let is_known = |region: &Subdivision| countries::subdivision_point(*region).is_some();
                let exists = |region: &Subdivision| {
                    is_known(region) || !is_vague && !countries::is_invalid_subdivision(*region)
                };
                for region in parts.filter(exists) {
                    let other = answer(Client { region: Some(region), ..client(*country) });
                    if other != own {
                        narrow.push((
                            ClientMatch { subdivisions: vec![region], ..ClientMatch::default() },
                            other,
                        ));
                    }
                }
                for asn in &asns {
                    let other = answer(Client { asn: Some(*asn), ..client(*country) });
                    if other != own {
                        let from = ClientMatch {
                            asns: vec![*asn],
                            countries: vec![*country],
                            ..ClientMatch::default()
                        };
                        narrow.push((from, other));
                    }
                }
            }
            let most = counts.iter().max_by_key(|(_, count)| **count).map_or(nowhere, |(name, _)| *name);
            for country in within {
                let own = answer(client(country));
                if own != most {
                    of_countries
                        .push((ClientMatch { countries: vec![country], ..ClientMatch::default() }, own));
                }
            }
            if most != nowhere {
                of_continents
                    .push((ClientMatch { continents: vec![continent], ..ClientMatch::default() }, most));
            }
        }
        let mut rules = merged(narrow, all.len());
        rules.extend(of_countries);
        rules.extend(of_continents);
        rules.push((ClientMatch::default(), nowhere));
        rules
    }

    /// Whether formats have a region without its country. Then only countries whose regions are known are searched for
    /// it.
    pub(super) fn is_vague(&self, formats: &[&str]) -> bool {
        self.uses(formats, "re") && !self.uses(formats, "cc") && !self.uses(formats, "co")
    }

    /// The placeholders that are not carried over: their values count as unknown.
    pub(super) fn unknown(&self, formats: &[&str]) -> Vec<&'static str> {
        OTHERS.into_iter().filter(|placeholder| self.uses(formats, placeholder)).collect()
    }

    fn uses(&self, formats: &[&str], placeholder: &str) -> bool {
        let within = |format: &&str| {
            let mut parts = format.split('%').skip(1);
            while let Some(part) = parts.next() {
                if part.is_empty() {
                    // `%%` stands for a percent sign: what follows it is text.
                    parts.next();
                    continue;
                }
                // `%mos` is no `%mo`, and `%wds` no `%wd`.
                let longer =
                    OTHERS.iter().any(|other| other.len() > placeholder.len() && part.starts_with(other));
                if part.starts_with(placeholder) && !longer {
                    return true;
                }
            }
            false
        };
        let is_mapped = placeholder != "mp" && formats.iter().any(|format| format.contains("%mp"));
        formats.iter().any(within) || is_mapped && self.mapping.formats.iter().any(within)
    }

    /// The name that a client gets: the first that a format makes and that exists. Empty: the client gets no addresses.
    fn answer(&self, formats: &[&str], client: Client) -> &str {
        let mut last = String::new();
        for format in formats {
            // Countries have three letters with the older databases, two with the newer.
            for is_long in [false, true] {
                last = self.spelt(format, client, is_long).trim_end_matches('.').to_ascii_lowercase();
                match self.names.get_key_value(&last) {
                    Some((name, true)) => return name,
                    Some(_) => return "",
                    None if self.parents.contains(&last) => return "",
                    None => {}
                }
            }
        }
        // If none exists, the backend answers with a CNAME to the last one, and a wildcard may answer for that.
        let mut rest = last.as_str();
        while let Some((_, encloser)) = rest.split_once('.') {
            if self.parents.contains(encloser) || self.names.contains_key(encloser) {
                let wildcard = self.names.get_key_value(&format!("*.{encloser}"));
                return wildcard.filter(|(_, has)| **has).map_or("", |(name, _)| name);
            }
            rest = encloser;
        }
        ""
    }

    /// The name that the backend makes from a format for a client.
    fn spelt(&self, format: &str, client: Client, is_long: bool) -> String {
        let mut parts = format.split('%');
        let mut spelt = parts.next().unwrap_or_default().to_owned();
        while let Some(part) = parts.next() {
            if part.is_empty() {
                // `%%`
                spelt.push('%');
                spelt += parts.next().unwrap_or_default();
                continue;
            }
            let country = client.country.map(|country| country.to_string());
            let known = match part.get(..2) {
                Some("cn") => client.continent.map(|continent| continent.code().to_owned()),
                Some("cc") => country,
                Some("co") if is_long => country.and_then(|country| long(&country)),
                Some("co") => country,
                Some("re") => {
                    client.region.and_then(|region| Some(region.to_string().split_once('-')?.1.to_owned()))
                }
                Some("as") => client.asn.map(|asn| asn.to_string()),
                Some("mp") => {
                    let words = self.mapping.formats.iter();
                    let mut keys =
                        words.map(|format| self.spelt(format, client, is_long).to_ascii_lowercase());
                    keys.find_map(|key| self.mapping.words.get(key.as_str()).map(|word| (*word).to_owned()))
                }
                _ => None,
            };
            spelt += &known.map_or(UNKNOWN.into(), |known| known.to_ascii_lowercase());
            let own = OTHERS.iter().filter(|other| part.starts_with(**other)).map(|other| other.len()).max();
            spelt += part.get(own.unwrap_or(2)..).unwrap_or_default();
        }
        spelt
    }
}

/// The three-letter code of a country, by its two-letter code.
fn long(code: &str) -> Option<String> {
    let row = COUNTRIES.split_whitespace().find(|row| &row[3..] == code)?;
    Some(row[..3].to_owned())
}

/// Joins the rules of an autonomous system that lead to the same name. If they cover all countries, the joined rule names none.
fn merged(rules: Vec<(ClientMatch, &str)>, countries: usize) -> Vec<(ClientMatch, &str)> {
    let mut merged: Vec<(ClientMatch, &str)> = Vec::new();
    for (from, name) in rules {
        let same = merged
            .iter_mut()
            .find(|(own, other)| !from.asns.is_empty() && own.asns == from.asns && *other == name);
        match same {
            Some((own, _)) => own.countries.extend(from.countries),
            None => merged.push((from, name)),
        }
    }
    let everywhere = merged.iter_mut().filter(|(from, _)| from.countries.len() == countries);
    everywhere.for_each(|(from, _)| from.countries.clear());
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Names<'static> {
        let mapping =
            Mapping { formats: vec!["%cc-%re", "%cc"], words: [("es", "south"), ("us-tx", "south")].into() };
        Names::new(names.iter().map(|name| ((*name).to_owned(), true)), mapping)
    }

    fn of(names: &Names<'_>, formats: &[&str], country: &str) -> String {
        let (country, region) = country.split_once('-').unwrap_or((country, ""));
        let country = Country::parse(country).unwrap();
        let region = Subdivision::new(country, region);
        let continent = countries::continent(country);
        names.answer(formats, Client { continent, country: Some(country), region, asn: None }).to_owned()
    }

    #[test]
    fn a_name_that_is_made_may_be_a_wildcards() {
        let names = names(&["*.eu.a", "de.eu.a", "jpn.as.a"]);
        for (country, name) in [("GB", "*.eu.a"), ("DE", "de.eu.a"), ("JP", "jpn.as.a"), ("BR", "")] {
            assert_eq!(of(&names, &["%co.%cn.a"], country), name, "{country}");
        }
        let rules = names.rules(&["%co.%cn.a"]);
        let eu = rules.iter().find(|(from, _)| from.continents == [Continent::Europe]);
        assert_eq!((eu.unwrap().1, rules.last().unwrap().1), ("*.eu.a", ""));
        assert_eq!(COUNTRIES.split_whitespace().count(), 249);
    }

    #[test]
    fn words_for_places_and_regions_are_asked_for() {
        let names = names(&["south.a", "unknown.a", "ca.b"]);
        for (country, name) in
            [("ES", "south.a"), ("US-TX", "south.a"), ("US", "unknown.a"), ("DE", "unknown.a")]
        {
            assert_eq!(of(&names, &["%mp.a"], country), name, "{country}");
        }
        let rules = names.rules(&["%re.b"]);
        assert!(rules.iter().any(
            |(from, name)| from.subdivisions == [Subdivision::parse("US-CA").unwrap()] && *name == "ca.b"
        ));
        assert_eq!(names.unknown(&["%mos.%ci", "%%ip.%é"]), ["ci", "mos"]);
    }

    #[test]
    fn an_autonomous_system_is_one_rule() {
        let rules = names(&["64500.a", "b"]);
        let rules = rules.rules(&["%as.a", "b"]);
        assert_eq!(
            (rules[0].0.asns.clone(), rules[0].0.countries.len(), rules[0].1),
            (vec![64500], 0, "64500.a")
        );
        assert_eq!((rules.len(), rules[1].1), (2, "b"));
    }
}
