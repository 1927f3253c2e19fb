//! Tests the cache of compiled maps and location tables. After a restart or a rule change, the server answers
//! without reading the GeoIP database, and verifies it soon afterward.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use maxminddb_writer::Database;
use maxminddb_writer::paths::IpAddrWithMask;
use serde_json::json;
use steerdns_core::topology::geo::location::Country;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_io::load::map_cache::MapCache;
use steerdns_io::load::{ConfigLoader, LoadedConfig};

use crate::support::fixture::{GERMANY, SERVER_TOML, SINGAPORE, ServerFixture, resolve_play};
use crate::support::server_process::{ServerProcess, wait_until};

const SINGAPORE_ADDRESSES: [&str; 2] = ["192.0.2.11", "192.0.2.12"];

/// Builds a GeoIP database with 11.0.0.0/12 in `first_country`, 11.16.0.0/12 in `second_country`, and many
/// filler entries. Any two results differ only in the search tree.
pub(crate) fn build_database(first_country: &str, second_country: &str) -> Vec<u8> {
    let mut database = Database::default();
    database.metadata.binary_format_major_version = 2;
    database.metadata.database_type = "Test".into();
    database.metadata.build_epoch = 1_750_000_000;
    database.metadata.ip_version = maxminddb_writer::metadata::IpVersion::V6;
    let mut country = |code: &str, name: &str| {
        database.insert_value(json!({ "country": { "iso_code": code }, "name": name })).unwrap()
    };
    let (sg, de) = (country("SG", ""), country("DE", ""));
    let others: Vec<_> =
        (0..400).map(|number| country("FR", &format!("no. {number:3} of what fills the file"))).collect();
    let value_for = |code: &str| if code == "SG" { sg } else { de };
    // Without an IPv6 network, each load would also compile the built-in table.
    database.insert_node("2001:db8::/64".parse::<IpAddrWithMask>().unwrap(), de);
    let mut insert_prefix = |address: Ipv4Addr, mask: u8, value| {
        database.insert_node(IpAddrWithMask::new(IpAddr::V6(address.to_ipv6_compatible()), 96 + mask), value);
    };
    insert_prefix(Ipv4Addr::new(11, 0, 0, 0), 12, value_for(first_country));
    insert_prefix(Ipv4Addr::new(11, 16, 0, 0), 12, value_for(second_country));
    for (number, value) in others.into_iter().enumerate() {
        let [high, low] = (number as u16).to_be_bytes();
        insert_prefix(Ipv4Addr::new(20, high, low, 0), 24, value);
    }
    database.write_to(Vec::new()).unwrap()
}

/// Returns a fixture that uses a GeoIP database instead of its geofeed.
pub(crate) fn fixture_with_database() -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file(
        "steerdns.toml",
        &SERVER_TOML.replace(
            "databases = [\"countries.mmdb\"]\ngeofeeds = [\"own.csv\"]",
            "databases = [\"own.mmdb\"]",
        ),
    );
    fs::write(fixture.path("own.mmdb"), build_database("SG", "DE")).unwrap();
    fixture
}

fn database_mtime(fixture: &ServerFixture) -> SystemTime {
    fs::metadata(fixture.path("own.mmdb")).unwrap().modified().unwrap()
}

/// Returns the paths of the map cache files with this extension.
fn cached_files(fixture: &ServerFixture, suffix: &str) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(fixture.path("state/maps")) else { return Vec::new() };
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == suffix)).collect()
}

/// Returns the paths of the cached maps.
fn cached_maps(fixture: &ServerFixture) -> Vec<PathBuf> {
    cached_files(fixture, "map")
}

/// Returns the paths of the cached location tables.
fn cached_locations(fixture: &ServerFixture) -> Vec<PathBuf> {
    cached_files(fixture, "places")
}

fn is_cache_written(fixture: &ServerFixture) -> bool {
    !cached_maps(fixture).is_empty() && fixture.path("state/maps/databases.json").exists()
}

/// Replaces the database with a different one that has the same size, modification time and trailing bytes.
fn swap_database(fixture: &ServerFixture, mtime: SystemTime) {
    let swapped = build_database("DE", "SG");
    assert_eq!(swapped.len() as u64, fs::metadata(fixture.path("own.mmdb")).unwrap().len());
    fs::write(fixture.path("own.mmdb"), swapped).unwrap();
    File::options().write(true).open(fixture.path("own.mmdb")).unwrap().set_modified(mtime).unwrap();
}

/// Returns clusters.toml with a rule that sends clients in `country` to Singapore.
fn clusters_with_rule(fixture: &ServerFixture, country: &str) -> String {
    let rule =
        format!("[[policy.everywhere.rule]]\nfrom = {{ country = [\"{country}\"] }}\nprefer = [\"sin\"]\n");
    fixture.clusters_toml(&["sin-1", "sin-2"], &rule)
}

#[test]
fn a_database_changed_without_a_new_size_or_mtime_is_detected_and_read() {
    let fixture = fixture_with_database();
    let mtime = database_mtime(&fixture);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    wait_until("the maps are cached", || is_cache_written(&fixture));
    assert_eq!(server.stop().code(), Some(0));
    let maps_before = cached_maps(&fixture);

    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"]);
    assert_eq!(server.stop().code(), Some(0));
    assert_eq!(cached_maps(&fixture), maps_before, "no new map is cached");

    swap_database(&fixture, mtime);
    let server = fixture.start_warm_server();
    server.wait_for_log(0, &format!("the contents of `{}` changed", fixture.path("own.mmdb").display()));
    let is_swapped = |server: &ServerProcess| {
        resolve_play(server, GERMANY) == SINGAPORE_ADDRESSES
            && resolve_play(server, SINGAPORE) == ["203.0.113.11"]
    };
    wait_until("the new database is active", || is_swapped(&server));
    wait_until("the stale map is removed", || {
        cached_maps(&fixture).len() == 1 && cached_maps(&fixture) != maps_before
    });
}

#[test]
fn changing_rules_does_not_need_the_database() {
    let fixture = fixture_with_database();
    let mtime = database_mtime(&fixture);
    let server = fixture.start_warm_server();
    wait_until("the maps are cached", || is_cache_written(&fixture));
    let (maps_before, locations_before) = (cached_maps(&fixture), cached_locations(&fixture));
    fixture.write_file("zones/clusters.toml", &clusters_with_rule(&fixture, "DE"));
    server.run_cli(&["reload"]);
    assert_eq!(resolve_play(&server, GERMANY), SINGAPORE_ADDRESSES);
    wait_until("the new map is cached", || {
        cached_maps(&fixture).len() == 1 && cached_maps(&fixture) != maps_before
    });
    assert_eq!(cached_locations(&fixture), locations_before, "the location table is reused");

    // The server must not have read the database, or this would test nothing.
    swap_database(&fixture, mtime);
    fixture.write_file("zones/clusters.toml", &clusters_with_rule(&fixture, "SG"));
    let log_start = server.log_line_count();
    server.run_cli(&["reload"]);
    server.wait_for_log(
        log_start,
        &format!("the contents of `{}` changed", fixture.path("own.mmdb").display()),
    );
    let is_swapped = || {
        resolve_play(&server, GERMANY) == SINGAPORE_ADDRESSES
            && resolve_play(&server, SINGAPORE) == ["203.0.113.11"]
    };
    wait_until("the new database is active", is_swapped);
    wait_until("the stale location table is removed", || {
        cached_locations(&fixture).len() == 1 && cached_locations(&fixture) != locations_before
    });
}

fn load_with_cache(config: &Path, cache: &Arc<MapCache>) -> LoadedConfig {
    ConfigLoader { map_cache: Some(cache), ..ConfigLoader::new(config) }.load().unwrap()
}

/// Returns whether the load had to read the GeoIP databases.
fn has_read_databases(loaded: &LoadedConfig) -> bool {
    !loaded.geo_data.databases.is_empty()
}

#[test]
fn requests_get_the_same_data_whatever_happened_to_their_cached_tables() {
    let fixture = fixture_with_database();
    let start = |is_cache_valid: bool| {
        let loaded = load_with_cache(&fixture.config_path(), &Arc::default());
        assert_eq!(has_read_databases(&loaded), !is_cache_valid);
        let sources = ActiveGeoSources::new(loaded.geo_data);
        let describe = || {
            let subnets = [[11, 0, 0, 1], [11, 16, 0, 1], [20, 1, 143, 1], [21, 0, 0, 1]]
                .map(|address| sources.lookup_vicinity(address.into()).unwrap());
            (subnets, format!("{:?}", sources.client_locations().unwrap().areas()))
        };
        let before_update = describe();
        let is_saved = loaded.cache_update.unwrap().run().is_ok();
        assert_eq!(describe(), before_update);
        (before_update, is_saved)
    };
    let expected = start(false);
    let countries = expected.0.0.each_ref().map(|subnet| subnet.segments[0].location.country);
    assert_eq!(countries, ["SG", "DE", "FR", ""].map(Country::parse));
    for extension in ["records", "areas"] {
        let [path] = &cached_files(&fixture, extension)[..] else { panic!("expected one .{extension}") };
        let bytes = fs::read(path).unwrap();
        let flip = |index: usize| [&bytes[..index], &[bytes[index] ^ 1], &bytes[index + 1..]].concat();
        for damaged in [flip(7), flip(18), bytes[..bytes.len() - 1].to_vec(), Vec::new()] {
            fs::write(path, damaged).unwrap();
            assert_eq!(start(false), expected, "{extension}");
            assert_eq!(start(true), expected, "{extension}");
        }
    }
    fs::remove_dir_all(fixture.path("state/maps")).unwrap();
    fixture.write_file("state/maps", "not a directory");
    assert_eq!(start(false), (expected.0, false));
}

#[test]
fn a_database_is_read_again_only_if_the_cache_is_stale_or_corrupt() {
    let fixture = fixture_with_database();
    let mtime = database_mtime(&fixture);
    let cache = Arc::default();
    let first = load_with_cache(&fixture.config_path(), &cache);
    assert!(has_read_databases(&first));
    first.cache_update.unwrap().run().unwrap();
    assert!(!has_read_databases(&load_with_cache(&fixture.config_path(), &cache)), "a reload");
    assert!(!has_read_databases(&load_with_cache(&fixture.config_path(), &Arc::default())), "a restart");

    // A changed policy needs a new map, which can be built from the cached location table.
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "");
    fixture.write_file("zones/clusters.toml", &clusters.replace("[50.11, 8.68]", "[48.11, 8.68]"));
    let moved = load_with_cache(&fixture.config_path(), &cache);
    assert!(!has_read_databases(&moved));
    moved.cache_update.unwrap().run().unwrap();
    assert!(!has_read_databases(&load_with_cache(&fixture.config_path(), &Arc::default())));

    // If one of the two files is corrupt, the other is enough.
    let [locations] = &cached_locations(&fixture)[..] else { panic!("expected one location table") };
    let mut bytes = fs::read(locations).unwrap();
    bytes[100] ^= 1;
    fs::write(locations, &bytes).unwrap();
    assert!(
        !has_read_databases(&load_with_cache(&fixture.config_path(), &Arc::default())),
        "the cached map is sufficient"
    );
    fixture.write_file("zones/clusters.toml", &clusters_with_rule(&fixture, "FR"));
    let damaged = load_with_cache(&fixture.config_path(), &cache);
    assert!(has_read_databases(&damaged));
    damaged.cache_update.unwrap().run().unwrap();
    assert_ne!(fs::read(locations).unwrap(), bytes, "the location table is rewritten");
    fixture.write_file("zones/clusters.toml", &clusters_with_rule(&fixture, "DE"));
    let foreign = fs::read(&cached_maps(&fixture)[0]).unwrap();
    fs::write(locations, foreign).unwrap();
    let foreign = load_with_cache(&fixture.config_path(), &cache);
    assert!(has_read_databases(&foreign), "a map is not accepted as a location table");
    foreign.cache_update.unwrap().run().unwrap();

    let [map] = &cached_maps(&fixture)[..] else { panic!("expected one map") };
    let mut bytes = fs::read(map).unwrap();
    bytes[1000] ^= 1;
    fs::write(map, &bytes).unwrap();
    assert!(
        !has_read_databases(&load_with_cache(&fixture.config_path(), &cache)),
        "the map is still in memory"
    );
    let damaged = load_with_cache(&fixture.config_path(), &Arc::default());
    assert!(!has_read_databases(&damaged), "the map is compiled from the location table");
    damaged.cache_update.unwrap().run().unwrap();
    assert_ne!(fs::read(map).unwrap(), bytes, "the map is rewritten");
    fs::write(map, &bytes).unwrap();
    fs::remove_file(locations).unwrap();
    let damaged = load_with_cache(&fixture.config_path(), &Arc::default());
    assert!(has_read_databases(&damaged));
    damaged.cache_update.unwrap().run().unwrap();
    assert!(locations.exists() && fs::read(map).unwrap() != bytes, "both files are rewritten");

    // A database with a new modification time is read even if its contents are unchanged.
    let file = File::options().write(true).open(fixture.path("own.mmdb")).unwrap();
    file.set_modified(mtime + Duration::from_secs(1)).unwrap();
    assert!(has_read_databases(&load_with_cache(&fixture.config_path(), &cache)));

    fs::write(fixture.path("state/maps/databases.json"), "{").unwrap();
    assert!(
        has_read_databases(&load_with_cache(&fixture.config_path(), &Arc::default())),
        "the cache is unusable without its index"
    );
    fs::remove_file(fixture.path("own.mmdb")).unwrap();
    let diagnostics = ConfigLoader { map_cache: Some(&cache), ..ConfigLoader::new(&fixture.config_path()) }
        .load()
        .unwrap_err();
    assert!(diagnostics.iter().any(|diagnostic| diagnostic.message.contains("own.mmdb")), "{diagnostics:?}");
}
