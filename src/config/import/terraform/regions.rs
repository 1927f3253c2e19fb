//! Locations of the Google Cloud, Azure and Cloudflare regions.

use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::cities;
use steerdns_core::topology::geo::location::{Continent, Country, GeoPoint, Subdivision};

/// Google Cloud and Azure regions, each list prefixed with the code of a nearby city from [`cities`].
const REGIONS_BY_CITY: &str = "iad:us-east4,eastus,eastus2 cmh:us-east5 atl:us-east1 dfw:us-south1,southcentralus pdx:us-west1 lax:us-west2 \
    sfo:westus sea:westus2 ord:northcentralus den:westcentralus yul:northamerica-northeast1,canadaeast \
    yyz:northamerica-northeast2,canadacentral qro:northamerica-south1,mexicocentral gru:southamerica-east1,brazilsouth,brazilsoutheast \
    scl:southamerica-west1,chilecentral lhr:europe-west2,uksouth,ukwest fra:europe-west3,germanywestcentral ams:europe-west4,westeurope \
    zrh:europe-west6,switzerlandnorth,switzerlandwest mxp:europe-west8,europe-west12,italynorth cdg:europe-west9,francecentral \
    mrs:francesouth waw:europe-central2,polandcentral hel:europe-north1 arn:europe-north2,swedencentral osl:norwayeast,norwaywest \
    mad:europe-southwest1,spaincentral dub:northeurope vie:austriaeast tpe:asia-east1 hkg:asia-east2,eastasia \
    nrt:asia-northeast1,japaneast kix:asia-northeast2,japanwest icn:asia-northeast3,koreacentral,koreasouth \
    bom:asia-south1,westindia,centralindia del:asia-south2 maa:southindia sin:asia-southeast1,southeastasia \
    cgk:asia-southeast2,indonesiacentral kul:malaysiawest syd:australia-southeast1,australiaeast,australiacentral \
    mel:australia-southeast2,australiasoutheast akl:newzealandnorth tlv:me-west1,israelcentral bah:me-central1,me-central2,qatarcentral \
    dxb:uaenorth,uaecentral jnb:africa-south1,southafricanorth cpt:southafricawest";
/// Regions that are far from those cities, with their coordinates.
const REGION_COORDINATES: [(&str, f64, f64); 8] = [
    ("us-central1", 41.26, -95.86),
    ("centralus", 41.59, -93.62),
    ("us-west3", 40.76, -111.89),
    ("us-west4", 36.17, -115.14),
    ("westus3", 33.45, -112.07),
    ("europe-west1", 50.45, 3.82),
    ("europe-west10", 52.52, 13.40),
    ("germanynorth", 52.52, 13.40),
];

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
    let region = region.replace(' ', "").to_ascii_lowercase();
    if let Some((_, lat, lon)) = REGION_COORDINATES.iter().find(|(entry, ..)| *entry == region) {
        return GeoPoint::new(*lat, *lon);
    }
    let mut by_city = REGIONS_BY_CITY.split_whitespace().filter_map(|entry| entry.split_once(':'));
    let (city, _) = by_city.find(|(_, regions)| regions.split(',').any(|entry| entry == region))?;
    cities::find_hub_in_name(city).map(cities::DataCenterCity::point)
}

/// Returns a match for the clients in a space-separated list of country or subdivision codes.
pub(super) fn parse_area_codes(codes: &str) -> ClientMatch {
    let codes = || codes.split(' ');
    let (countries, subdivisions) =
        (codes().filter_map(Country::parse), codes().filter_map(Subdivision::parse));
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
    fn every_region_has_a_location() {
        let regions =
            REGIONS_BY_CITY.split_whitespace().flat_map(|entry| entry.split_once(':').unwrap().1.split(','));
        regions.for_each(|region| assert!(region_location(region).is_some(), "{region}"));
        assert_eq!(region_location("West Europe"), region_location("europe-west4"));
        assert_ne!(region_location("europe-west1"), region_location("europe-west10"));
    }
}
