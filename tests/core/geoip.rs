//! Tests the GeoIP reader against MaxMind's public test databases, both valid and deliberately corrupt.

use std::path::Path;

use proptest::prelude::*;
use steerdns_core::topology::geo::database::{DatabaseError, GeoDatabase};
use steerdns_core::topology::geo::location::{Continent, Country, GeoLocation, GeoPoint, Subdivision};

fn lookup(database: &GeoDatabase, address: &str) -> Option<(GeoLocation, String)> {
    let (location, prefix) = database.lookup(address.parse().unwrap())?;
    Some((location, prefix.to_string()))
}

fn read_test_database(name: &str) -> Vec<u8> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/maxmind");
    std::fs::read(directory.join(name)).unwrap()
}

#[test]
fn maxmind_test_databases_return_their_known_locations() {
    let city = GeoDatabase::parse("City", read_test_database("GeoIP2-City-Test.mmdb")).unwrap();
    assert_eq!(city.info().kind, "GeoIP2-City");
    let (boxford, prefix) = lookup(&city, "2.125.160.216").unwrap();
    assert_eq!(prefix, "2.125.160.216/29");
    let expected = GeoLocation {
        continent: Some(Continent::Europe),
        country: Country::parse("GB"),
        subdivision: Subdivision::parse("GB-ENG"),
        point: GeoPoint::new(51.75, -1.25),
        asn: None,
    };
    assert_eq!(boxford, expected);
    let (linkoeping, _) = lookup(&city, "89.160.20.128").unwrap();
    assert_eq!(linkoeping.subdivision, Subdivision::parse("SE-E"));
    assert_eq!(lookup(&city, "2a02:d280::1").unwrap().0.country, Country::parse("CZ"));
    // 2002::/16, Teredo and mapped addresses lead to the IPv4 tree, which is not searched for IPv6.
    assert_eq!(lookup(&city, "2002:27d:a0d8::1"), None);
    assert_eq!(lookup(&city, "::ffff:2.125.160.216"), None);

    let asn = GeoDatabase::parse("ASN", read_test_database("GeoLite2-ASN-Test.mmdb")).unwrap();
    assert_eq!(lookup(&asn, "1.128.0.1").unwrap().0.asn, Some(1221));
    assert_eq!(lookup(&asn, "2600:6000::1").unwrap().0.asn, Some(237));
    let country = GeoDatabase::parse("Country", read_test_database("GeoIP2-Country-Test.mmdb")).unwrap();
    assert_eq!(lookup(&country, "216.160.83.57").unwrap().0.country, Country::parse("US"));
    let enterprise =
        GeoDatabase::parse("Enterprise", read_test_database("GeoIP2-Enterprise-Test.mmdb")).unwrap();
    assert_eq!(lookup(&enterprise, "74.209.24.1").unwrap().0.asn, Some(14671));
    let domain = GeoDatabase::parse("Domain", read_test_database("GeoIP2-Domain-Test.mmdb")).unwrap_err();
    let DatabaseError::NoUsableFields { name, kind } = &domain else { panic!("{domain}") };
    assert_eq!((name.as_str(), kind.as_str()), ("Domain", "GeoIP2-Domain"));
}

#[test]
fn every_corrupt_database_is_rejected() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/maxmind/bad");
    let files: Vec<_> = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().file_name()).collect();
    assert!(files.len() > 20);
    for file in files {
        let name = file.into_string().unwrap();
        assert!(GeoDatabase::parse(&name, read_test_database(&format!("bad/{name}"))).is_err(), "{name}");
    }
    let empty = GeoDatabase::parse("empty.mmdb", Vec::new()).unwrap_err();
    assert!(matches!(&empty, DatabaseError::Corrupt { name, .. } if name == "empty.mmdb"), "{empty}");
}

proptest! {
    /// A database with changed or missing bytes is either read or rejected, and never causes a panic.
    #[test]
    fn damaged_database_never_causes_a_panic(changes in prop::collection::vec((0.0..1.0_f64, any::<u8>()), 1..8), truncate_by in 0..3_usize) {
        let mut bytes = read_test_database("GeoIP2-City-Test.mmdb");
        bytes.truncate(bytes.len() - truncate_by);
        for (fraction, byte) in changes {
            let offset = (fraction * bytes.len() as f64) as usize;
            bytes[offset] = byte;
        }
        let _ = GeoDatabase::parse("damaged.mmdb", bytes);
    }
}
