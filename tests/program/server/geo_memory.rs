//! Tests that the server's memory follows neither the size of a GeoIP database nor the number of policies.

use std::fs;
use std::sync::Arc;

use serde_json::Value;
use steerdns_io::load::ConfigLoader;

use crate::support::countries::{DATABASE_FILE, build_nowhere_database};
use crate::support::fixture::{SERVICES_TOML, ServerFixture};
use crate::support::server_process::{ServerProcess, wait_until};

/// The size of the tree of 2^22 networks in a large database, in MiB.
const LARGE_DATABASE_MIB: f64 = 32.0;
const COUNTRIES: [&str; 8] = ["BR", "DE", "SG", "US", "FR", "JP", "AU", "ZA"];

/// Builds a database with a complete tree of 2^`depth` IPv4 networks. The country changes every `run_len`
/// networks.
fn build_database(depth: u32, run_len: u32) -> Vec<u8> {
    let text = |text: &str| [&[0x40 | text.len() as u8], text.as_bytes()].concat();
    let number = |number: u32| [&[0xc4][..], &number.to_be_bytes()].concat();
    let records = COUNTRIES.map(|code| [vec![0xe1], text("country_code"), text(code)].concat());
    let node_count = (1 << depth) - 1;
    let leaf = |network: u32| node_count + 16 + network / run_len % 8 * records[0].len() as u32;
    let tree = (1..node_count).chain((0..=node_count).map(leaf));
    let mut file = Vec::new();
    tree.for_each(|record| file.extend_from_slice(&record.to_be_bytes()));
    file.extend([&[0; 16][..], &records.concat(), b"\xab\xcd\xefMaxMind.com\xe9"].concat());
    let (empty_map, empty_list) = (vec![0xe0], vec![0, 4]);
    file.extend([text("database_type"), text("Test"), text("description"), empty_map].concat());
    file.extend([text("languages"), empty_list].concat());
    let short = |number: u8| vec![0xa1, number];
    for (key, value) in [
        ("binary_format_major_version", short(2)),
        ("binary_format_minor_version", short(0)),
        ("build_epoch", [&[8, 2][..], &1_750_000_000_u64.to_be_bytes()].concat()),
        ("ip_version", short(4)),
        ("node_count", number(node_count)),
        ("record_size", short(32)),
    ] {
        file.extend([text(key), value].concat());
    }
    file
}

fn fixture_with_database(depth: u32, run_len: u32) -> ServerFixture {
    let fixture = ServerFixture::new();
    fs::write(fixture.path(DATABASE_FILE), build_database(depth, run_len)).unwrap();

    // Without a database for IPv6, the built-in table would be in use.
    fs::write(fixture.path("nowhere.mmdb"), build_nowhere_database()).unwrap();
    let config = fs::read_to_string(fixture.path("steerdns.toml")).unwrap();
    let config = config.replace(DATABASE_FILE, &format!("{DATABASE_FILE}\", \"nowhere.mmdb"));
    fs::write(fixture.path("steerdns.toml"), config).unwrap();
    fixture
}

/// Starts a server, and waits until it has updated the map cache.
fn start_and_settle(fixture: &ServerFixture) -> ServerProcess {
    let server = fixture.start_warm_server();
    wait_until("the map cache is written", || fixture.path("state/maps/databases.json").exists());
    server
}

fn status_mib(server: &ServerProcess, field: &str) -> f64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix(" kB")).unwrap();
    value.trim().parse::<f64>().unwrap() / 1024.0
}

/// Returns how much the server has read from files so far.
fn read_mib(server: &ServerProcess) -> f64 {
    let counters = fs::read_to_string(format!("/proc/{}/io", server.pid())).unwrap();
    let bytes = counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap();
    bytes.parse::<f64>().unwrap() / f64::from(1 << 20)
}

/// Returns the response to a request, and by how many MiB resident memory rose during it.
fn get_with_peak_growth(server: &ServerProcess, path: &str) -> (Value, f64) {
    fs::write(format!("/proc/{}/clear_refs", server.pid()), "5").unwrap(); // Resets the peak.
    let before = status_mib(server, "VmHWM:");
    let response = serde_json::from_str(&server.admin_get(path)).unwrap();
    (response, status_mib(server, "VmHWM:") - before)
}

#[test]
fn first_start_does_not_hold_the_search_tree_in_memory() {
    let [small, large] = [(10, 1), (22, 1 << 12)].map(|(depth, run_len)| {
        status_mib(&start_and_settle(&fixture_with_database(depth, run_len)), "VmHWM:")
    });
    assert!(large - small < LARGE_DATABASE_MIB / 2.0, "peaks of {small} and {large} MiB");
}

#[test]
fn explanation_reads_only_a_part_of_the_database() {
    let fixture = fixture_with_database(22, 1 << 19);
    let server = start_and_settle(&fixture);
    // Open files outlast the cache directory.
    fs::remove_dir_all(fixture.path("state/maps")).unwrap();
    let before = read_mib(&server);
    let (explanation, growth) =
        get_with_peak_growth(&server, "/explain?name=play.live.example.com&client=65.1.2.3");
    assert!(explanation["place"].as_str().unwrap().contains("country SG"), "{explanation}");
    let read_mib = read_mib(&server) - before;
    assert!(growth < 5.0 && read_mib < 1.0, "grew by {growth} MiB, read {read_mib} MiB");
}

#[test]
fn world_map_does_not_read_the_database() {
    let fixture = fixture_with_database(22, 1 << 12);
    assert_eq!(start_and_settle(&fixture).stop().code(), Some(0));

    // A start recreates missing client locations, although its maps are cached.
    let areas_path = || {
        let mut paths = fs::read_dir(fixture.path("state/maps")).unwrap().map(|entry| entry.unwrap().path());
        paths.find(|path| path.extension().is_some_and(|extension| extension == "areas"))
    };
    fs::remove_file(areas_path().unwrap()).unwrap();
    let server = fixture.start_warm_server();
    wait_until("the client locations are cached", || areas_path().is_some());

    let before = read_mib(&server);
    let (map, growth) = get_with_peak_growth(&server, "/map");
    let read_mib = read_mib(&server) - before;
    let located = map["countries"].as_array().unwrap().iter().filter(|area| area["country"].is_string());
    assert_eq!(located.count(), COUNTRIES.len(), "{}", map["countries"]);
    assert!(growth.max(read_mib) < LARGE_DATABASE_MIB / 4.0, "grew by {growth} MiB, read {read_mib} MiB");
}

#[test]
fn a_further_policy_takes_far_less_memory_than_an_address_trie() {
    let [one, many] = [1, 2 * COUNTRIES.len()].map(|count| {
        // A trie of these 2^20 networks takes 5 MiB.
        let fixture = fixture_with_database(20, 1);
        let (mut policies, mut services) = (String::new(), SERVICES_TOML.to_owned());
        for index in 1..count {
            let (country, cluster) = (COUNTRIES[index / 2], ["sin", "fra"][index % 2]);
            policies += &format!(
                "[[policy.p{index}.rule]]\nfrom = {{ country = ['{country}'] }}\nonly = ['{cluster}']\n"
            );
            services += &format!("[service.s{index}]\npolicy = 'p{index}'\ncheck = 'edge'\n");
        }
        fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], &policies));
        fixture.write_file("zones/live.example.com.toml", &services);
        // A server would write the cache in the background, which takes long for this many ranges.
        let (config, cache) = (fixture.config_path(), Arc::default());
        let loaded = ConfigLoader { map_cache: Some(&cache), ..ConfigLoader::new(&config) }.load().unwrap();
        loaded.cache_update.unwrap().run().unwrap();
        let server = fixture.start_warm_server();
        let files = fs::read_dir(fixture.path("state/maps")).unwrap();
        let disk_bytes: u64 = files.map(|entry| entry.unwrap().metadata().unwrap().len()).sum();
        [status_mib(&server, "VmHWM:"), disk_bytes as f64 / f64::from(1 << 20)]
    });
    let [memory, disk] = [0, 1].map(|index| (many[index] - one[index]) / (2 * COUNTRIES.len() - 1) as f64);
    assert!(memory < 1.0 && disk < 0.1, "each policy adds {memory} MiB to the peak and {disk} MiB on disk");
}
