//! Tests how GeoIP databases in each vendor's layout, the built-in tables and geofeeds combine.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use maxminddb_writer::paths::IpAddrWithMask;
use proptest::prelude::*;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use steerdns_config::diagnostic::{Diagnostic, Severity, SourceFile};
use steerdns_config::tables::geofeed::parse_geofeed;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::database::GeoDatabase;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::geofeed::Geofeed;
use steerdns_core::topology::geo::location::{GeoLocation, GeoPoint, Precision};
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::merge::MERGE_FINGERPRINT;
use steerdns_core::topology::geo::sources::{SourceRole, lookup_in_each_source};

/// Both built-in tables place this network in the United States, and the region table in California.
const NETWORK: &str = "171.64.0.0/24";
const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(171, 64, 0, 9));

#[derive(Clone, Copy, Debug)]
struct City {
    name: &'static str,
    continent: &'static str,
    country: &'static str,
    state: &'static str,
    state_name: &'static str,
    point: (f64, f64),
    country_center: (f64, f64),
}

const DALLAS: City = City {
    name: "Dallas",
    continent: "NA",
    country: "US",
    state: "TX",
    state_name: "Texas",
    point: (32.78, -96.8),
    country_center: (37.75, -97.82),
};
const SEATTLE: City =
    City { name: "Seattle", state: "WA", state_name: "Washington", point: (47.61, -122.33), ..DALLAS };
const AUBAGNE: City = City {
    name: "Aubagne",
    continent: "EU",
    country: "FR",
    state: "PAC",
    state_name: "Provence",
    point: (43.29, 5.57),
    country_center: (48.86, 2.34),
};
const CITIES: [City; 3] = [DALLAS, SEATTLE, AUBAGNE];

/// The layout of a record, and how much it reveals about a city.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Layout {
    GeoLiteCity,
    GeoLiteMobile,
    GeoLiteVague,
    GeoLiteHolder,
    GeoLiteCountry,
    GeoLiteAsn,
    DbIpCity,
    IpinfoExtended,
    IpinfoLite,
    IpinfoAsn,
    IplocateAsn,
    FlatCity,
    OnlyCoordinates,
    CoordinatesWithRadius,
}
use Layout::*;

const PRECISE: [Layout; 6] =
    [GeoLiteCity, DbIpCity, IpinfoExtended, FlatCity, OnlyCoordinates, CoordinatesWithRadius];
const VAGUE: [Layout; 5] = [GeoLiteMobile, GeoLiteVague, GeoLiteHolder, GeoLiteCountry, IpinfoLite];
const UNLOCATED: [Layout; 3] = [GeoLiteAsn, IpinfoAsn, IplocateAsn];

fn record(layout: Layout, city: City) -> Value {
    let City { name, continent, country, state, state_name, point: (lat, lon), country_center } = city;
    let geolite = |holder: &str, more: Value| {
        let mut record = json!({
            "continent": {"code": continent}, "country": {"iso_code": country}, "registered_country": {"iso_code": holder},
        });
        record.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        record
    };
    let with_city = |radius: u16| {
        json!({
            "city": {"names": {"en": name}}, "subdivisions": [{"iso_code": state}, {"iso_code": "13"}],
            "location": {"latitude": lat, "longitude": lon, "accuracy_radius": radius},
        })
    };
    let center = json!({"location": {"latitude": country_center.0, "longitude": country_center.1, "accuracy_radius": 500}});

    match layout {
        GeoLiteCity => geolite(country, with_city(20)),
        GeoLiteMobile => geolite(country, with_city(1000)),
        GeoLiteVague => geolite("JP", center),
        GeoLiteHolder => geolite(country, center),
        GeoLiteCountry => geolite(country, json!({})),
        GeoLiteAsn => json!({"autonomous_system_number": 64500}),
        DbIpCity => json!({
            "continent": {"code": continent}, "country": {"iso_code": country}, "city": {"names": {"en": name}},
            "subdivisions": [{"names": {"en": state_name}}], "location": {"latitude": lat, "longitude": lon},
        }),
        IpinfoExtended => json!({
            "country": country, "region": state, "region_name": state_name, "city": name,
            "latitude": lat.to_string(), "longitude": lon.to_string(),
        }),
        IpinfoLite => {
            json!({"asn": "AS64500", "as_name": "Example", "continent_code": continent, "country_code": country})
        }
        IpinfoAsn => {
            json!({"asn": "AS64500", "name": "Example", "domain": "example.com", "type": "isp", "country": country})
        }
        IplocateAsn => json!({"asn": "64500", "name": "EXAMPLE", "org": "Example", "country_code": country}),
        FlatCity => {
            json!({"country_code": country, "state1": state_name, "city": name, "latitude": lat, "longitude": lon})
        }
        CoordinatesWithRadius => json!({
            "country": {"iso_code": country}, "location": {"latitude": lat, "longitude": lon, "accuracy_radius": 5},
        }),
        OnlyCoordinates => json!({"country_code": country, "latitude": lat, "longitude": lon}),
    }
}

fn database_bytes(record: Value) -> Vec<u8> {
    let mut database = maxminddb_writer::Database::default();
    database.metadata.binary_format_major_version = 2;
    let record = database.insert_value(record).unwrap();
    database.insert_node(NETWORK.parse::<IpAddrWithMask>().unwrap(), record);
    database.write_to(Vec::new()).unwrap()
}

/// Parsing would take most of the properties' time.
fn database((layout, city): (Layout, City)) -> GeoDatabase {
    static DATABASES: LazyLock<Vec<GeoDatabase>> = LazyLock::new(|| {
        let parse =
            |(layout, city)| GeoDatabase::parse("test", database_bytes(record(layout, city))).unwrap();
        all_records().into_iter().map(parse).collect()
    });
    let index = all_records().iter().position(|other| other.0 == layout && other.1.name == city.name);
    DATABASES[index.unwrap()].clone()
}

fn parse_feed(text: String) -> (Geofeed, Vec<Diagnostic>) {
    parse_geofeed(&Arc::new(SourceFile { path: "feed.csv".into(), text }))
}

fn feed(location: &str) -> Geofeed {
    parse_feed(format!("{NETWORK},{location}\n")).0
}

fn locate(records: &[(Layout, City)], feeds: &[Geofeed]) -> GeoLocation {
    let databases: Vec<_> = records.iter().copied().map(database).collect();
    *LocationTable::from_sources(&databases, feeds).lookup(CLIENT)
}

fn describe(location: GeoLocation) -> String {
    let area =
        location.subdivision.map(|code| code.to_string()).or(location.country.map(|code| code.to_string()));
    let point = location.point.map(|point| point.to_string());
    format!("{} {}", area.unwrap_or_default(), point.unwrap_or_default())
}

fn point((lat, lon): (f64, f64)) -> Option<GeoPoint> {
    GeoPoint::new(lat, lon)
}

fn all_records() -> Vec<(Layout, City)> {
    let layouts = PRECISE.into_iter().chain(VAGUE).chain(UNLOCATED);
    layouts.flat_map(|layout| CITIES.map(|city| (layout, city))).collect()
}

#[test]
fn vague_record_yields_to_a_precise_one_in_its_country() {
    for layout in VAGUE {
        let location = locate(&[(layout, DALLAS), (FlatCity, SEATTLE)], &[]);
        assert_eq!(describe(location), "US-WA 47.61;-122.33", "{layout:?}");
    }

    let skipping_a_conflict = [(GeoLiteVague, DALLAS), (FlatCity, AUBAGNE), (FlatCity, SEATTLE)];
    assert_eq!(describe(locate(&skipping_a_conflict, &[])), "US-WA 47.61;-122.33");
    assert_eq!(locate(&[(IpinfoLite, DALLAS), (FlatCity, SEATTLE)], &[]).asn, Some(64500));
}

#[test]
fn only_the_holders_country_yields_to_another_country() {
    for layout in PRECISE.into_iter().chain(VAGUE) {
        for later in [FlatCity, IpinfoLite] {
            let location = locate(&[(layout, DALLAS), (later, AUBAGNE)], &[]);
            let expected = if layout == GeoLiteHolder { ("FR", "EU") } else { ("US", "NA") };
            assert_eq!(
                (location.country.unwrap().code(), location.continent.unwrap().code()),
                expected,
                "{layout:?}"
            );
        }
    }
    assert_eq!(describe(locate(&[(GeoLiteHolder, DALLAS)], &[])), "US 37.75;-97.82");
}

#[test]
fn precise_record_takes_precedence() {
    for layout in PRECISE {
        let location = locate(&[(layout, DALLAS), (GeoLiteCity, SEATTLE)], &[]);
        let area = if matches!(layout, OnlyCoordinates | CoordinatesWithRadius) { "US" } else { "US-TX" };
        assert_eq!(describe(location), format!("{area} 32.78;-96.80"), "{layout:?}");
    }
}

#[test]
fn coordinates_yield_if_they_have_a_wide_radius_or_a_vendors_fields() {
    for (key, value) in [
        ("location", json!({"latitude": 37.75, "longitude": -97.82, "accuracy_radius": 500})),
        ("registered_country", json!({"iso_code": "US"})),
        ("city", json!("")),
    ] {
        let mut center = record(CoordinatesWithRadius, DALLAS);
        center[key] = value;
        let center = GeoDatabase::parse("test", database_bytes(center)).unwrap();
        let locations = LocationTable::from_sources(&[center, database((FlatCity, SEATTLE))], &[]);
        assert_eq!(locations.lookup(CLIENT).point, point(SEATTLE.point), "{key}");
    }
}

#[test]
fn asn_database_supplies_only_the_as_number() {
    for layout in UNLOCATED {
        let location = locate(&[(layout, AUBAGNE), (FlatCity, DALLAS)], &[]);
        assert_eq!((describe(location).as_str(), location.asn), ("US-TX 32.78;-96.80", Some(64500)));
    }
}

#[test]
fn country_table_changes_no_location_of_a_database() {
    let table = BuiltinTable::Countries.decompress().read_subnet(CLIENT);
    for record in all_records().into_iter().filter(|(layout, _)| !UNLOCATED.contains(layout)) {
        let locations = LocationTable::from_sources([&database(record), &table], &[]);
        assert_eq!(*locations.lookup(CLIENT), locate(&[record], &[]), "{record:?}");
    }
}

#[test]
fn geofeed_line_never_makes_a_location_less_precise() {
    for (record, line, expected) in [
        ((GeoLiteCity, AUBAGNE), "FR,FR-13,Aubagne,", "FR-13 43.29;5.57"),
        ((GeoLiteCity, AUBAGNE), "FR,,,", "FR-PAC 43.29;5.57"),
        ((GeoLiteCity, DALLAS), "US,US-TX,Smalltown,", "US-TX 32.78;-96.80"),
        ((GeoLiteCity, DALLAS), "US,US-CA,,", "US-CA 34.05;-118.24"),
        ((GeoLiteVague, DALLAS), "US,US-TX,,", "US-TX 29.76;-95.37"),
        ((GeoLiteCity, DALLAS), "FR,FR-13,,", "FR-13 46.50;2.46"),
    ] {
        assert_eq!(describe(locate(&[record], &[feed(line)])), expected, "{line}");
    }
}

#[test]
fn geofeed_gets_one_note_for_all_lines_that_cannot_be_placed() {
    for placed in ["ID,,,", "ID,ID-JI,Surabaya,", "US,US-TX,Smalltown,"] {
        assert!(parse_feed(format!("{NETWORK},{placed}\n")).1.is_empty(), "{placed}");
    }

    let towns: String =
        (0..2000).map(|index| format!("2001:db8:{index:x}::/48,FR,,Town {index},\n")).collect();
    let (_, diagnostics) = parse_feed(format!("{NETWORK},ID,ID-JI,,\n{towns}"));
    let [note] = &diagnostics[..] else { panic!("{diagnostics:?}") };
    assert_eq!(note.severity, Severity::Note);
    assert!(note.message.contains("`ID-JI` (and for 2000 more lines)"), "{}", note.message);
}

#[test]
fn explanation_names_the_source_that_was_used_and_why_others_yielded() {
    use SourceRole::*;
    let regions = BuiltinTable::Regions.decompress().read_subnet(CLIENT);
    let roles = |record, feeds: &[Geofeed]| -> Vec<_> {
        let lookups = lookup_in_each_source([&database(record), &regions], feeds, CLIENT);
        lookups.iter().map(|lookup| lookup.role).collect()
    };

    assert_eq!(roles((GeoLiteCity, DALLAS), &[]), [Some(Used), Some(Unused)]);
    assert_eq!(roles((GeoLiteAsn, DALLAS), &[]), [None, Some(Used)]);
    assert_eq!(roles((GeoLiteVague, DALLAS), &[]), [Some(Yielded(Precision::Country)), Some(Used)]);
    assert_eq!(
        roles((GeoLiteHolder, AUBAGNE), &[]),
        [Some(Yielded(Precision::RegisteredCountry)), Some(Used)]
    );
    assert_eq!(
        roles((GeoLiteCity, DALLAS), &[feed("US,,,")]),
        [Some(Used), Some(Supplemented), Some(Unused)]
    );
    let feeds = [feed("FR,,,"), feed("US,,,")];
    assert_eq!(roles((GeoLiteCity, DALLAS), &feeds), [Some(Used), Some(Unused), Some(Unused), Some(Unused)]);
}

#[test]
fn merge_fingerprint_identifies_the_results() {
    let lines = ["US,,,", "US,US-TX,,", "US,US-CA,,", "US,,Seattle,", "FR,FR-13,,", "FR,,Marseille,", ",,,"];
    let mut feeds: Vec<_> = lines.map(|line| vec![feed(line)]).into();
    feeds.push(Vec::new());
    let mut databases: Vec<_> = all_records().into_iter().map(database).collect();
    databases.push(BuiltinTable::Countries.decompress().read_subnet(CLIENT));

    let mut results = Sha256::new();
    for upper in &databases {
        for lower in &databases {
            for feeds in &feeds {
                let location = *LocationTable::from_sources([upper, lower], feeds).lookup(CLIENT);
                let continent = location.continent.map(|continent| continent.code());
                results.update(format!("{continent:?} {} {:?};", describe(location), location.asn));
            }
        }
    }

    let fingerprint = u64::from_be_bytes(*results.finalize().first_chunk().unwrap());
    assert!(
        fingerprint == MERGE_FINGERPRINT,
        "the same sources now give other locations; set MERGE_FINGERPRINT to {fingerprint:#018x}, so that \
         upgraded servers rebuild their cached maps"
    );
}

fn arb_records() -> impl Strategy<Value = Vec<(Layout, City)>> {
    prop::collection::vec(prop::sample::select(all_records()), 1..5)
}

/// Generates a geofeed whose line names a country, a state with known coordinates or a known city.
fn arb_feeds() -> impl Strategy<Value = Vec<Geofeed>> {
    let lines = vec!["US,,,", "FR,,,", "US,US-TX,,", "US,US-WA,,", "US,,Seattle,", "US,US-TX,Dallas,"];
    prop::collection::vec(prop::sample::select(lines).prop_map(feed), 0..2)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn merged_location_describes_one_place(records in arb_records(), feeds in arb_feeds()) {
        let location = locate(&records, &feeds);
        let Some(country) = location.country else {
            prop_assert!(!location.is_located());
            return Ok(());
        };
        prop_assert_eq!(location.continent, countries::continent(country));

        let is_near = |place| location.point.unwrap().distance_km(point(place).unwrap()) < 400.0;
        let mut cities = CITIES.into_iter().filter(|city| city.country == country.code());
        let is_one_place = match location.subdivision {
            Some(code) => cities.any(|city| code.to_string() == format!("{country}-{}", city.state) && is_near(city.point)),
            None => location.point == countries::country_point(country) || cities.any(|city| is_near(city.point) || is_near(city.country_center)),
        };
        prop_assert!(is_one_place, "{location:?}");
    }

    #[test]
    fn source_that_agrees_or_knows_less_moves_no_client(records in arb_records(), position: prop::sample::Index) {
        let before = locate(&records, &[]);
        let precise = records.iter().find(|(layout, city)| PRECISE.contains(layout) && point(city.point) == before.point);

        // These know nothing about locations, or nothing that contradicts a precise one.
        let mut harmless: Vec<_> = UNLOCATED.into_iter().flat_map(|layout| CITIES.map(|city| (layout, city))).collect();
        if let Some(&(_, city)) = precise {
            harmless.extend(PRECISE.map(|layout| (layout, city)));
        }
        for added in harmless {
            let mut records = records.clone();
            records.insert(position.index(records.len() + 1), added);
            let after = locate(&records, &[]);
            prop_assert_eq!((after.country, after.point), (before.country, before.point), "{:?}", added);
        }

        let Some(&(_, city)) = precise else { return Ok(()) };
        for line in [format!("{},,,", city.country), format!("{0},{0}-{1},Smalltown,", city.country, city.state)] {
            prop_assert_eq!(locate(&records, &[feed(&line)]).point, before.point, "{}", line);
        }
        for layout in VAGUE {
            let appended = [&records[..], &[(layout, city)]].concat();
            prop_assert_eq!(locate(&appended, &[]).point, before.point, "{:?}", layout);
            let prepended = [&[(layout, city)], &records[..]].concat();
            prop_assert_eq!(locate(&prepended, &[]).point, before.point, "{:?}", layout);
        }
    }
}
