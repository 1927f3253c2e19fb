//! Tests `[geoip] builtin`: which table geolocates clients, how it combines with other sources, and the
//! related diagnostics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_config::diagnostic::Severity;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_io::admin::explain_request::ExplainRequest;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_io::load::lint_builtin_geoip::lint_builtin_table;
use steerdns_io::load::map_cache::MapCache;
use steerdns_io::load::{ConfigLoader, LoadedConfig};

use crate::support::config_dir::ConfigDir;
use crate::support::{countries, geo_databases};

const REGIONS: &str = "builtin = \"regions\"";
const COUNTRIES: &str = "builtin = \"countries\"";
const BERKELEY: &str = "128.32.0.9";
const NEW_YORK: &str = "128.59.0.9";
const CLUSTERS: &str = r#"
[check.web]
kind = "tcp"
port = 443
[cluster.iad]
place = "IAD"
node = { iad-1 = ["192.0.2.11"] }
[cluster.sjc]
place = "SJC"
node = { sjc-1 = ["192.0.2.21"] }
[policy.near]
"#;

/// Writes a configuration with clusters on both US coasts. `geoip` is the body of `[geoip]`, and `rules` is
/// appended to the policy.
fn write_config(geoip: &str, rules: &str) -> ConfigDir {
    let dir = ConfigDir::new(&format!("[geoip]\n{geoip}\n"));
    dir.write_file("zones/clusters.toml", format!("{CLUSTERS}{rules}"));
    dir.write_file("zones/example.com.toml", "[service.play]\npolicy = \"near\"\ncheck = \"web\"\n");
    dir.write_file("countries.mmdb", countries::build_database());
    dir.write_file("city.mmdb", geo_databases::city().encode());
    dir.write_file("country.mmdb", geo_databases::country().encode());
    dir.write_file("asn.mmdb", geo_databases::asn().encode());
    dir
}

/// Returns the cluster that each client gets.
fn chosen_clusters<const N: usize>(loaded: LoadedConfig, clients: [&str; N]) -> [String; N] {
    let snapshot = Snapshot::all_up(Arc::new(loaded.plan));
    clients.map(|client| {
        let request =
            ExplainRequest::from_query_string(&format!("name=play.example.com&client={client}")).unwrap();
        request.explain(&snapshot, |_| Err(String::new()), &[], Instant::now()).unwrap().cluster.unwrap()
    })
}

#[test]
fn changing_the_table_changes_answers_despite_cached_maps() {
    let (dir, live_cache) = (write_config("", ""), Arc::<MapCache>::default());
    let config = dir.path("steerdns.toml");
    let load = |geoip: &str, cache: &Arc<MapCache>| {
        dir.write_file("steerdns.toml", format!("listen = [\"127.0.0.1:0\"]\n[geoip]\n{geoip}\n"));
        let mut loaded =
            ConfigLoader { map_cache: Some(cache), ..ConfigLoader::new(&config) }.load().unwrap();
        loaded.cache_update.take().unwrap().run().unwrap();
        chosen_clusters(loaded, [BERKELEY, NEW_YORK])
    };
    assert_eq!(load(COUNTRIES, &live_cache), ["iad", "iad"]);
    assert_eq!(load("", &live_cache), ["sjc", "iad"], "after a reload");
    assert_eq!(load(COUNTRIES, &Arc::default()), ["iad", "iad"], "after a restart");
}

#[test]
fn rules_can_name_subdivisions_of_the_region_table() {
    let rule = |code: &str| {
        format!("[[policy.near.rule]]\nfrom = {{ subdivision = [\"{code}\"] }}\nprefer = [\"sjc\"]\n")
    };
    let loaded = write_config(REGIONS, &[rule("US-NY"), rule("DE-BY")].concat()).load().unwrap();
    let [diagnostic] = &loaded.diagnostics[..] else { panic!("{:?}", loaded.diagnostics) };
    assert!(
        diagnostic.hint.as_ref().unwrap().contains("City database"),
        "DE-BY is not in the table: {diagnostic:?}"
    );
    assert_eq!(chosen_clusters(loaded, [NEW_YORK]), ["sjc"]);
    write_config(COUNTRIES, &rule("US-NY")).assert_diagnostic(Severity::Warning, REGIONS);
}

/// Loads a rule that sends the clients `from` to `sjc`. A geofeed has the given region for Berkeley's network.
fn load_with_rule(from: &str, region: &str) -> LoadedConfig {
    let rule = format!("[[policy.near.rule]]\nfrom = {{ {from} }}\nprefer = [\"sjc\"]\n");
    let rules = format!("{rule}[[policy.near.rule]]\nprefer = [\"iad\"]\n");
    let dir =
        write_config(&format!("{COUNTRIES}\ndatabases = ['countries.mmdb']\ngeofeeds = ['own.csv']"), &rules);
    dir.write_file("own.csv", format!("128.32.0.0/24,IN,{region},,\n128.59.0.0/24,IN,IN-KA,,\n"));
    dir.load().unwrap()
}

#[test]
fn former_and_present_subdivision_codes_match_each_other() {
    for (in_rule, in_source) in [("IN-TG", "IN-TS"), ("IN-TS", "IN-TG"), ("IN-OR", "IN-OR")] {
        let loaded = load_with_rule(&format!("subdivision = ['{in_rule}']"), in_source);
        assert_eq!(chosen_clusters(loaded, [BERKELEY, NEW_YORK]), ["sjc", "iad"], "{in_rule}");
    }
}

#[test]
fn second_rule_for_a_subdivision_is_unreachable_under_any_of_its_codes() {
    for (first, second) in [("IN-TG", "IN-TS"), ("IN-TS", "in-tg"), ("IN-TS", "IN-TS")] {
        let rules = format!(
            "subdivision = ['{first}'] }}\nprefer = ['sjc']\n[[policy.near.rule]]\nfrom = {{ subdivision = ['{second}']"
        );
        let found = load_with_rule(&rules, "IN-TS").diagnostics;
        assert_eq!(
            Vec::from_iter(found.iter().map(|found| found.severity)),
            [Severity::Warning],
            "{found:?}"
        );
    }
}

#[test]
fn codes_that_match_no_client_get_one_note_for_their_rule() {
    for (from, codes) in [
        ("subdivision = ['IN-KA', 'MX-NLE', 'US-PR']", Some("`MX-NLE`, `US-PR`")),
        ("continent = ['EU'], country = ['JP', 'DE', 'VA']", Some("`JP`")),
        ("subdivision = ['IN-KA', 'IN-TG', 'IN-TS']", None),
        ("country = ['JP', 'DE', 'VA']", None),
    ] {
        let found = load_with_rule(from, "IN-TS").diagnostics;
        let found: Vec<_> = found.into_iter().map(|note| (note.severity, note.message)).collect();
        let expected =
            codes.map(|codes| (Severity::Note, format!("this rule matches no clients in {codes}")));
        assert_eq!(found, Vec::from_iter(expected), "{from}");
    }
}

#[test]
fn small_european_ipv6_networks_keep_their_country() {
    let table = BuiltinTable::Regions.load_locations();
    for (address, country) in
        [("2001:67c:2e8::", "NL"), ("2001:67c:164::", "FI"), ("2001:678:424::", "GB"), ("2001:4ca0::", "DE")]
    {
        assert_eq!(table.lookup(address.parse().unwrap()).country.unwrap().code(), country, "{address}");
    }
}

#[test]
fn databases_and_geofeeds_take_precedence_and_the_region_table_fills_in_the_rest() {
    let databases = "databases = ['city.mmdb', 'asn.mmdb']";
    let dir = write_config(&format!("{REGIONS}\n{databases}\ngeofeeds = [\"own.csv\"]"), "");
    dir.write_file("own.csv", "128.59.0.0/24,US,US-OR,,\n");
    let LoadedConfig { geo_data: geography, locations, .. } = dir.load().unwrap();
    let (locations, sources) = (locations.unwrap(), ActiveGeoSources::new(geography));
    let locate = |address: &str| *locations.lookup(address.parse().unwrap());
    assert_eq!(locate("31.2.7.9").subdivision.unwrap().to_string(), "GB-ENG");
    assert_eq!(locate(NEW_YORK).subdivision.unwrap().to_string(), "US-OR");
    assert!(locate("1.128.0.1").asn.is_some() && locate("1.128.0.1").point.is_some());

    let address = BERKELEY.parse().unwrap();
    let vicinity = sources.lookup_vicinity(address).unwrap();
    let patch = vicinity.find_segment(address);
    assert_eq!(patch.location, locate(BERKELEY), "explain must match the compiled location table");
    let matching_sources = patch.sources.iter().filter(|known| known.result.is_some());
    assert_eq!(matching_sources.map(|known| &known.source).collect::<Vec<_>>(), ["built-in region table"]);
}

#[test]
fn the_country_table_locates_the_families_that_no_database_locates() {
    let mut ipv4_only = maxminddb_writer::Database::default();
    ipv4_only.metadata.binary_format_major_version = 2;
    let record = ipv4_only.insert_value(serde_json::json!({ "country_code": "SG" })).unwrap();
    ipv4_only.insert_node("11.0.0.0/8".parse::<maxminddb_writer::paths::IpAddrWithMask>().unwrap(), record);

    for (database, expected) in
        [("'asn.mmdb'", [true, true]), ("'ipv4.mmdb'", [false, true]), ("'city.mmdb'", [false, false])]
    {
        let dir = write_config(&format!("{COUNTRIES}\ndatabases = [{database}]"), "");
        dir.write_file("ipv4.mmdb", ipv4_only.write_to(Vec::new()).unwrap());
        let loaded = dir.load().unwrap();
        assert!(loaded.diagnostics.is_empty(), "{:?}", loaded.diagnostics);
        let locations = loaded.locations.unwrap();
        let sources = ActiveGeoSources::new(loaded.geo_data);

        for (address, is_located) in [BERKELEY, "2607:f140::9"].into_iter().zip(expected) {
            let address = address.parse().unwrap();
            let location = *locations.lookup(address);
            assert_eq!(location.country.is_some(), is_located, "{database}: {address}");

            let vicinity = sources.lookup_vicinity(address).unwrap();
            let segment = vicinity.find_segment(address);
            assert_eq!(segment.location, location);
            assert_eq!(segment.sources.len(), 1 + usize::from(is_located), "an unused table is not a source");
        }
    }
}

#[test]
fn imprecise_sources_and_a_table_older_than_a_year_get_notes() {
    let notes = |geoip: &str, table: BuiltinTable, age_days: [u64; 2]| {
        let LoadedConfig { server, geo_data: geography, .. } = write_config(geoip, "").load().unwrap();
        age_days.map(|days| {
            let now = Duration::from_secs(table.info().build_epoch + days * 86_400);
            let notes = lint_builtin_table(&server.geoip, &geography.databases, now);
            assert!(notes.iter().all(|note| note.severity == Severity::Note && note.span.is_some()));
            notes.len()
        })
    };
    assert_eq!(notes(COUNTRIES, BuiltinTable::Countries, [365, 366]), [0, 1]);
    assert_eq!(notes("", BuiltinTable::Regions, [365, 366]), [0, 1]);
    assert_eq!(
        notes(&format!("{COUNTRIES}\ndatabases = [\"countries.mmdb\"]"), BuiltinTable::Countries, [0, 999]),
        [0, 0]
    );
    assert_eq!(
        notes(&format!("{COUNTRIES}\ndatabases = ['asn.mmdb']"), BuiltinTable::Countries, [0, 999]),
        [0, 1]
    );
    let with_city = format!("{REGIONS}\ndatabases = ['city.mmdb']");
    assert_eq!(notes(&with_city, BuiltinTable::Regions, [0, 999]), [0, 1]);

    assert_eq!(
        notes(&format!("{COUNTRIES}\ndatabases = ['city.mmdb']"), BuiltinTable::Countries, [0, 999]),
        [1, 1]
    );

    // Changing the table after the load saves compiling the region table for each list.
    for (list, count) in [("'city.mmdb', 'country.mmdb'", 1), ("'country.mmdb', 'city.mmdb', 'asn.mmdb'", 0)]
    {
        let mut loaded = write_config(&format!("{COUNTRIES}\ndatabases = [{list}]"), "").load().unwrap();
        loaded.server.geoip.builtin = BuiltinTable::Regions;
        let notes = lint_builtin_table(&loaded.server.geoip, &loaded.geo_data.databases, Duration::ZERO);
        assert_eq!(notes.len(), count, "{notes:?}");
    }
}

#[test]
fn an_unknown_table_is_an_error_that_suggests_the_right_name() {
    write_config("builtin = \"region\"", "").assert_diagnostic(Severity::Error, "`regions`");
}

#[test]
fn a_prefix_file_without_networks_matches_no_client() {
    let chosen = |keys: &str, file: &str| {
        let rule = format!("[[policy.near.rule]]\nfrom = {{ {keys} }}\nprefer = [\"sjc\"]\n");
        let dir = write_config("", &format!("{rule}[[policy.near.rule]]\nprefer = [\"iad\"]\n"));
        dir.write_file("zones/isp.txt", file);
        let loaded = dir.load().unwrap();
        assert_eq!(loaded.diagnostics.len(), usize::from(!file.contains('/')), "{:?}", loaded.diagnostics);
        chosen_clusters(loaded, [BERKELEY, NEW_YORK])
    };
    let file = "prefix_file = \"isp.txt\"";

    assert_eq!(chosen(file, "128.32.0.0/16\n"), ["sjc", "iad"]);
    for empty in ["", "# generated every night\n"] {
        assert_eq!(chosen(file, empty), ["iad", "iad"]);
        assert_eq!(chosen(&format!("{file}, country = [\"US\"]"), empty), ["iad", "iad"]);
        assert_eq!(chosen(&format!("{file}, prefix = [\"128.59.0.0/16\"]"), empty), ["iad", "sjc"]);
    }
}
