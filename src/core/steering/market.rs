//! A *market* is the clients that a drain takes off a cluster, written like `asn:45899,country:VN`.
//!
//! As in a rule's `from`, a client must match every key, and any value of a key.

use std::fmt;
use std::str::FromStr;

use super::rules::ClientMatch;
use crate::base::text::to_single_line;
use crate::topology::geo::location::{Continent, Country, GeoLocation, Prefix, Subdivision};

/// The longest text, which must fit into a fleet's command.
const MAX_TEXT_LEN: usize = 1000;

/// Displayed in one spelling for all that mean the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Market(pub ClientMatch);

impl FromStr for Market {
    type Err = String;

    /// A value without a key, as in `country:VN,TH`, has the previous one.
    fn from_str(text: &str) -> Result<Market, String> {
        let mut clients = ClientMatch::default();
        let mut key = String::new();
        for item in text.split(',').map(str::trim) {
            let mut value = item;
            // An IPv6 prefix has colons too.
            if let Some((name, rest)) = item.split_once(':')
                && Prefix::parse(item).is_none()
            {
                key = name.trim().to_ascii_lowercase();
                value = rest.trim();
            }

            add_condition(&mut clients, &key, value).map_err(|expected| {
                format!("invalid clients `{}`: expected {expected}", to_single_line(item, 100))
            })?;
        }

        let market = Market(clients);
        if market.to_string().len() > MAX_TEXT_LEN {
            return Err(format!(
                "the list of clients is longer than {MAX_TEXT_LEN} characters; use a rule with `avoid`"
            ));
        }
        Ok(market)
    }
}

/// The error says what was expected.
fn add_condition(clients: &mut ClientMatch, key: &str, value: &str) -> Result<(), &'static str> {
    match key {
        "continent" => {
            clients.continents.push(Continent::parse(value).ok_or("a code such as `continent:AS`")?)
        }
        "country" => clients.countries.push(Country::parse(value).ok_or("a code such as `country:VN`")?),
        "subdivision" => {
            clients.subdivisions.push(Subdivision::parse(value).ok_or("a code such as `subdivision:IN-MH`")?)
        }
        "asn" => {
            let number = value.trim_start_matches(['A', 'S', 'a', 's']).parse();
            clients.asns.push(number.map_err(|_| "a number such as `asn:45899`")?);
        }
        "prefix" => {
            let prefix = Prefix::parse(value).ok_or("a network such as `prefix:192.0.2.0/24`")?;
            clients.prefixes.get_or_insert_default().push(prefix);
        }
        _ => return Err("`continent:`, `country:`, `subdivision:`, `asn:` or `prefix:`, as in `country:VN`"),
    }
    Ok(())
}

impl Market {
    /// Returns why no client has any of `locations`, or `None` if some do.
    pub fn explain_mismatch(&self, locations: &[GeoLocation]) -> Option<String> {
        let Market(clients) = self;
        if !clients.asns.is_empty() && locations.iter().all(|location| location.asn.is_none()) {
            return Some(
                "`asn:` needs an ASN database in `[geoip]`; use `country:` or `prefix:` instead".into(),
            );
        }
        if !clients.subdivisions.is_empty() && locations.iter().all(|location| location.subdivision.is_none())
        {
            return Some("a subdivision needs a City database in `[geoip]`; use a country instead".into());
        }

        let has_country =
            |country: &&Country| locations.iter().any(|location| location.country == Some(**country));
        if let Some(unknown) = clients.countries.iter().find(|country| !has_country(country)) {
            return Some(format!(
                "no address is in country `{unknown}`; use an ISO 3166-1 code, such as `GB`"
            ));
        }
        if !locations.iter().any(|location| clients.matches_location(location)) {
            return Some(format!("no address matches `{self}`; a client must match every key"));
        }
        None
    }

    /// Returns the value of `from` in a rule.
    pub fn to_toml(&self) -> String {
        let mut entries = Vec::new();
        for (key, values) in self.conditions().into_iter().filter(|(_, values)| !values.is_empty()) {
            let list = if key == "asn" { format!("[{}]", values.join(", ")) } else { format!("{values:?}") };
            entries.push(format!("{key} = {list}"));
        }
        format!("{{ {} }}", entries.join(", "))
    }

    fn conditions(&self) -> [(&'static str, Vec<String>); 5] {
        let ClientMatch { continents, countries, subdivisions, asns, prefixes } = &self.0;
        [
            ("asn", format_sorted(asns)),
            ("continent", format_sorted(continents.iter().map(|continent| continent.code()))),
            ("country", format_sorted(countries)),
            ("prefix", format_sorted(prefixes.iter().flatten())),
            ("subdivision", format_sorted(subdivisions)),
        ]
    }
}

fn format_sorted(values: impl IntoIterator<Item = impl fmt::Display>) -> Vec<String> {
    let mut texts: Vec<String> = values.into_iter().map(|value| value.to_string()).collect();
    texts.sort_unstable();
    texts.dedup();
    texts
}

impl fmt::Display for Market {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut items = Vec::new();
        for (key, values) in self.conditions() {
            items.extend(values.iter().map(|value| format!("{key}:{value}")));
        }
        formatter.write_str(&items.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_market_are_displayed_alike() {
        for text in
            ["country:VN,country:TH,asn:45899", "ASN:as45899, Country:th, vn", "country:VN,TH,VN,asn:45899"]
        {
            let market: Market = text.parse().unwrap();
            assert_eq!(market.to_string(), "asn:45899,country:TH,country:VN");
            assert_eq!(market.to_toml(), r#"{ asn = [45899], country = ["TH", "VN"] }"#);
        }

        let market: Market = "prefix:2001:db8::/32,2001:db9::/32".parse().unwrap();
        assert_eq!(market.to_string().parse(), Ok(market));
    }

    #[test]
    fn text_that_selects_nobody_in_particular_is_rejected() {
        for text in
            ["", "VN", "country:", "country:VN,", "country:Vietnam", "city:Hanoi", "prefix:10.0.0.1/8"]
        {
            assert!(text.parse::<Market>().is_err(), "{text}");
        }
    }
}
