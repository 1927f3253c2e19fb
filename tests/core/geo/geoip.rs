//! Tests the GeoIP reader on valid databases in the vendors' layouts.

use std::net::IpAddr;

use steerdns_core::topology::geo::database::{DatabaseError, GeoDatabase};
use steerdns_core::topology::geo::location::{Continent, Country, GeoLocation, GeoPoint, Subdivision};

use crate::support::geo_databases::{self, TestDatabase};

fn lookup(database: &GeoDatabase, address: &str) -> Option<(GeoLocation, String)> {
    let (location, prefix) = database.lookup(address.parse().unwrap())?;
    Some((location, prefix.to_string()))
}

#[test]
fn every_layout_returns_its_locations() {
    let city = GeoDatabase::parse("City", geo_databases::city().encode()).unwrap();
    assert_eq!(city.info().kind, "Test-City");
    let england = GeoLocation {
        continent: Some(Continent::Europe),
        country: Country::parse("GB"),
        subdivision: Subdivision::parse("GB-ENG"),
        point: GeoPoint::new(52.5, -1.5),
        ..GeoLocation::default()
    };
    assert_eq!(lookup(&city, "31.2.7.9"), Some((england, "31.2.7.8/29".to_owned())));
    assert_eq!(lookup(&city, "31.160.20.128").unwrap().0.subdivision, Subdivision::parse("SE-M"));
    assert_eq!(lookup(&city, "2a0f:100::1").unwrap().0.country, Country::parse("CZ"));

    let asn = GeoDatabase::parse("ASN", geo_databases::asn().encode()).unwrap();
    assert_eq!(lookup(&asn, "1.128.0.1").unwrap().0.asn, Some(64496));
    assert_eq!(lookup(&asn, "2a0f:100::1").unwrap().0.asn, Some(65540));

    let country = GeoDatabase::parse("Country", geo_databases::country().encode()).unwrap();
    assert_eq!(lookup(&country, "131.7.0.1").unwrap().0.country, Country::parse("US"));

    let enterprise = GeoDatabase::parse("Enterprise", geo_databases::enterprise().encode()).unwrap();
    assert_eq!(lookup(&enterprise, "31.2.0.1").unwrap().0, GeoLocation { asn: Some(64497), ..england });
}

#[test]
fn aliases_of_the_ipv4_subtree_locate_no_ipv6_address() {
    let country = GeoDatabase::parse("Country", geo_databases::country().encode()).unwrap();
    assert!(lookup(&country, "31.2.7.9").is_some());
    for alias in ["::31.2.7.9", "::ffff:31.2.7.9", "2001:0:1f02:709::1", "2002:1f02:709::1"] {
        assert_eq!(lookup(&country, alias), None, "{alias}");
    }
    assert_eq!(country.info().network_count, 3);
}

#[test]
fn a_database_without_usable_fields_is_rejected() {
    let networks = [("31.2.0.0/16", serde_json::json!({ "domain": "example.net" }))];
    let error =
        GeoDatabase::parse("Domain", TestDatabase::new("Test-Domain", &networks).encode()).unwrap_err();
    assert_eq!(error, DatabaseError::NoUsableFields { name: "Domain".into(), kind: "Test-Domain".into() });
}

#[test]
fn a_subnet_read_through_the_record_table_matches_the_whole_database() {
    for (kind, database) in [
        ("City", geo_databases::city()),
        ("Enterprise", geo_databases::enterprise()),
        ("ASN", geo_databases::asn()),
    ] {
        let file = database.encode();
        let mut whole = GeoDatabase::read(kind, &file).unwrap();
        let records = whole.take_record_table();
        let v4 = whole.locations().v4.iter().map(|range| IpAddr::V4(range.start.into()));
        let v6 = whole.locations().v6.iter().map(|range| IpAddr::V6((u128::from(range.start) << 64).into()));
        for address in v4.chain(v6) {
            let subnet = GeoDatabase::read_subnet(kind, &file, &records, address).unwrap();
            assert_eq!(subnet.locations().lookup(address), whole.locations().lookup(address), "{address}");
        }
    }
}

#[test]
fn every_record_of_a_large_database_keeps_its_network() {
    let mut database = maxminddb_writer::Database::default();
    database.metadata.binary_format_major_version = 2;
    let address = |network: u32| IpAddr::V4((11 << 24 | network << 8).into());
    let records: Vec<_> = (1..=1500)
        .map(|asn: u32| database.insert_value(serde_json::json!({ "asn": asn })).unwrap())
        .collect();
    let record_index = |network: u32| network * 7 % 1500;
    for network in 0..4000 {
        let path = maxminddb_writer::paths::IpAddrWithMask::new(address(network), 24);
        database.insert_node(path, records[record_index(network) as usize]);
    }
    let database = GeoDatabase::parse("large", database.write_to(Vec::new()).unwrap()).unwrap();
    assert_eq!((database.info().network_count, database.info().record_count), (4000, 1500));
    for network in 0..4000 {
        assert_eq!(database.locations().lookup(address(network)).asn, Some(record_index(network) + 1));
    }
}
