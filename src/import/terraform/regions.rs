//! Locations of the Google Cloud, Azure and Cloudflare regions.

use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::location::{Continent, Country, GeoPoint, Subdivision};
use steerdns_core::topology::geo::places::{self, cloud_regions::CloudProvider};

/// The countries of the Middle East, which neither Azure nor Cloudflare counts as Asia.
pub(super) const MIDDLE_EAST: &str = "AE BH IL IQ IR JO KW LB OM PS QA SA SY TR YE";

/// Cloudflare's regions, which are sets of data centers, approximated by the areas near them. A region
/// without areas covers the rest of its continent.
pub(super) const CLOUDFLARE_REGIONS: [(&str, Continent, &str); 13] = [
    (
        "WNAM",
        Continent::NorthAmerica,
        "US-AK US-AZ US-CA US-CO US-HI US-ID US-MT US-NM US-NV US-OR US-UT US-WA US-WY CA-AB CA-BC CA-SK CA-YT",
    ),
    ("EEU", Continent::Europe, "AL BA BG BY CZ EE FI GR HR HU LT LV MD ME MK PL RO RS RU SI SK UA"),
    ("SSAM", Continent::SouthAmerica, "AR BO CL PY UY"),
    ("NAF", Continent::Africa, "DZ EG LY MA SD TN"),
    ("ME", Continent::Asia, MIDDLE_EAST),
    ("SAS", Continent::Asia, "AF BD BT IN LK MV NP PK"),
    ("SEAS", Continent::Asia, "BN ID KH LA MM MY PH SG TH TL VN"),
    ("ENAM", Continent::NorthAmerica, ""),
    ("WEU", Continent::Europe, ""),
    ("NSAM", Continent::SouthAmerica, ""),
    ("SAF", Continent::Africa, ""),
    ("NEAS", Continent::Asia, ""),
    ("OC", Continent::Oceania, ""),
];

/// Returns the location of a Google Cloud region (`europe-west3`) or an Azure region (`West Europe`,
/// `westeurope`).
pub(super) fn region_location(region: &str) -> Option<GeoPoint> {
    let mut providers = [CloudProvider::Google, CloudProvider::Azure].into_iter();
    providers.find_map(|provider| places::find_provider_region(provider, region)).map(|city| city.point())
}

/// Returns a match for the clients in a space-separated list of country or subdivision codes.
pub(super) fn parse_area_codes(codes: &str) -> ClientMatch {
    let codes = || codes.split(' ');
    let countries = codes().filter_map(Country::parse);
    let subdivisions = codes().filter_map(Subdivision::parse);
    ClientMatch {
        countries: countries.collect(),
        subdivisions: subdivisions.collect(),
        ..ClientMatch::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn google_and_azure_regions_match_exactly() {
        assert_eq!(region_location("us-west-1"), None, "an AWS region");
        assert!(region_location("West Europe").is_some());
        assert_eq!(region_location("West Europe"), region_location("europe-west4"));
        assert_ne!(region_location("europe-west1"), region_location("europe-west10"));
    }
}
