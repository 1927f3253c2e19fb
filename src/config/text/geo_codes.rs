//! Parses the geographic codes used in rules: continents, countries, subdivisions and autonomous systems.

use crate::diagnostic::Diagnostic;
use crate::document::ConfigValue;
use crate::text::wording::format_value;
use steerdns_core::base::text::format_list;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Continent, Country, Subdivision};

/// The officially assigned ISO 3166-1 alpha-2 codes, and `XK` (Kosovo), which GeoIP databases use.
const COUNTRIES: &str = "AD AE AF AG AI AL AM AO AQ AR AS AT AU AW AX AZ BA BB BD BE BF BG BH BI BJ BL BM BN BO BQ \
BR BS BT BV BW BY BZ CA CC CD CF CG CH CI CK CL CM CN CO CR CU CV CW CX CY CZ DE DJ DK DM DO DZ EC EE EG EH ER ES \
ET FI FJ FK FM FO FR GA GB GD GE GF GG GH GI GL GM GN GP GQ GR GS GT GU GW GY HK HM HN HR HT HU ID IE IL IM IN IO \
IQ IR IS IT JE JM JO JP KE KG KH KI KM KN KP KR KW KY KZ LA LB LC LI LK LR LS LT LU LV LY MA MC MD ME MF MG MH MK \
ML MM MN MO MP MQ MR MS MT MU MV MW MX MY MZ NA NC NE NF NG NI NL NO NP NR NU NZ OM PA PE PF PG PH PK PL PM PN PR \
PS PT PW PY QA RE RO RS RU RW SA SB SC SD SE SG SH SI SJ SK SL SM SN SO SR SS ST SV SX SY SZ TC TD TF TG TH TJ TK \
TL TM TN TO TR TT TV TW TZ UA UG UM US UY UZ VA VC VE VG VI VN VU WF WS XK YE YT ZA ZM ZW";

/// Common incorrect country codes and their corrections. `parse_country_lenient` accepts the first two.
const COUNTRY_CORRECTIONS: [(&str, &str); 4] = [("UK", "GB"), ("EL", "GR"), ("EN", "GB"), ("JA", "JP")];

/// Parses a country code in an imported file. Also accepts `UK` and `EL`, which ISO 3166-1 does not assign to
/// any other country.
pub(crate) fn parse_country_lenient(code: &str) -> Option<Country> {
    let correction = COUNTRY_CORRECTIONS[..2].iter().find(|(wrong, _)| wrong.eq_ignore_ascii_case(code));
    Country::parse(correction.map_or(code, |(_, correct)| correct))
        .filter(|country| is_assigned_country(*country))
}

/// Parses a two-letter continent code.
pub(crate) fn parse_continent(value: &ConfigValue<'_>) -> Option<Continent> {
    let text = value.parse_string()?;
    let continent = Continent::parse(text);
    if continent.is_none() {
        let codes: Vec<&str> = Continent::ALL.into_iter().map(Continent::code).collect();
        let diagnostic =
            Diagnostic::error(value.span.clone(), format!("unknown continent code `{}`", format_value(text)));
        value.report(diagnostic.with_hint(format!("valid values: {}", format_list(&codes, "and"))));
    }
    continent
}

/// Parses a two-letter country code, which must be assigned.
pub(crate) fn parse_country(value: &ConfigValue<'_>) -> Option<Country> {
    let text = value.parse_string()?;
    let country = Country::parse(text).filter(|country| is_assigned_country(*country));
    if country.is_none() {
        value.report(unassigned_country_error(value, text));
    }
    country
}

/// Parses a subdivision code, such as `US-CA`, whose country code must be assigned.
pub(crate) fn parse_subdivision(value: &ConfigValue<'_>) -> Option<Subdivision> {
    let text = value.parse_string()?;
    let Some(subdivision) = Subdivision::parse(text) else {
        let diagnostic = Diagnostic::error(
            value.span.clone(),
            format!("invalid subdivision code `{}`", format_value(text)),
        );
        value.report(
            diagnostic.with_hint("use an ISO 3166-2 code that includes the country, such as `US-CA`"),
        );
        return None;
    };
    if !is_assigned_country(subdivision.country()) {
        value.report(unassigned_country_error(value, subdivision.country().code()));
        return None;
    }
    if countries::is_invalid_subdivision(subdivision) {
        value.report(Diagnostic::warning(value.span.clone(), unknown_subdivision_message(subdivision)));
    }
    Some(subdivision)
}

pub(crate) fn unknown_subdivision_message(subdivision: Subdivision) -> String {
    format!("unknown subdivision code `{subdivision}` for country `{}`", subdivision.country())
}

/// Parses an autonomous system number, which must be a TOML integer.
pub(crate) fn parse_asn(value: &ConfigValue<'_>) -> Option<u32> {
    let digits = value.as_str().map(|text| text.trim_start_matches(['A', 'S', 'a', 's']));
    if let Some(number) = digits.and_then(|digits| digits.parse::<u32>().ok()) {
        value.report(
            value.invalid_value_error("an integer").with_hint(format!("use `{number}`, without quotes")),
        );
        return None;
    }
    value.parse_integer()
}

fn is_assigned_country(country: Country) -> bool {
    COUNTRIES.split(' ').any(|code| code == country.code())
}

/// For a common mistake, the hint gives the correct code.
fn unassigned_country_error(value: &ConfigValue<'_>, text: &str) -> Diagnostic {
    let diagnostic =
        Diagnostic::error(value.span.clone(), format!("unknown country code `{}`", format_value(text)));
    match COUNTRY_CORRECTIONS.iter().find(|(wrong, _)| wrong.eq_ignore_ascii_case(text)) {
        Some((_, correct)) => diagnostic.with_hint(format!("did you mean `{correct}`?")),
        None => diagnostic.with_hint("use a two-letter ISO 3166-1 code, such as `ID`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn country_list_matches_iso_3166() {
        assert_eq!(COUNTRIES.split(' ').count(), 250);
        assert!(COUNTRIES.split(' ').is_sorted());
        assert!(
            is_assigned_country(Country::parse("id").unwrap())
                && !is_assigned_country(Country::parse("UK").unwrap())
        );
        assert!(
            COUNTRY_CORRECTIONS
                .iter()
                .all(|(_, correct)| is_assigned_country(Country::parse(correct).unwrap()))
        );
    }
}
