//! Tests that a reload reuses what did not change, yet always answers and warns exactly like a fresh start.

use std::fs;
use std::sync::Arc;
use std::time::Instant;

use proptest::prelude::*;
use steerdns_config::diagnostic::render;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_io::load::map_cache::MapCache;
use steerdns_io::load::{ConfigLoader, LoadedConfig};

use super::map_cache::build_database;
use crate::support::countries;
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{GERMANY, SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, ZONE_TEXT};

/// The file or setting that an operator changes, with the index of its new contents.
#[derive(Clone, Copy, Debug)]
enum ConfigChange {
    Feed(usize),
    OtherFeed(usize),
    Rules(usize),
    Zone(usize),
    Services(usize),
    Feeds(usize),
    Database(usize),
}

fn arb_change() -> impl Strategy<Value = ConfigChange> {
    let change = prop::sample::select(vec![
        ConfigChange::Feed,
        ConfigChange::OtherFeed,
        ConfigChange::Rules,
        ConfigChange::Zone,
        ConfigChange::Services,
        ConfigChange::Database,
        ConfigChange::Feeds as fn(usize) -> ConfigChange,
    ]);
    (change, 0..3_usize).prop_map(|(change, index)| change(index))
}

fn apply_change(fixture: &ServerFixture, change: ConfigChange) {
    // The last line triggers a warning on load.
    let feeds = [
        "11.0.0.0/12,SG,,,\n11.16.0.0/12,DE,,,\n",
        "11.0.0.0/12,DE,,,\n",
        "11.0.1.0/25,DE,,,\n11.0.0.0/8,XX,,,\n",
    ];
    let countries = ["SG", "DE", "FR"];
    match change {
        ConfigChange::Feed(index) => fixture.write_file("own.csv", feeds[index]),
        ConfigChange::OtherFeed(index) => fixture.write_file("other.csv", feeds[index]),
        ConfigChange::Rules(index) => {
            let country = countries[index];
            let rule = format!(
                "[[policy.everywhere.rule]]\nfrom = {{ country = [\"{country}\"] }}\nprefer = [\"sin\"]\n"
            );
            fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], &rule));
        }
        ConfigChange::Zone(index) => {
            fixture
                .write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}news A 192.0.2.{index}\n"));
        }
        ConfigChange::Database(index) => {
            let databases =
                [countries::build_database(), build_database("SG", "DE"), build_database("DE", "SG")];
            fs::write(fixture.path(countries::DATABASE_FILE), &databases[index]).unwrap();
        }
        ConfigChange::Services(index) => {
            fixture.write_file(
                "zones/live.example.com.toml",
                &SERVICES_TOML.replace("5s", &format!("{}s", 5 + index)),
            );
        }
        ConfigChange::Feeds(index) => {
            let lists = ["\"own.csv\"", "\"other.csv\", \"own.csv\"", "\"own.csv\", \"other.csv\""];
            fixture.write_file("steerdns.toml", &SERVER_TOML.replace("\"own.csv\"", lists[index]));
        }
    }
}

/// Returns all warnings, plus the answers and known locations for a sample of clients, as comparable text.
fn describe_behavior(loaded: LoadedConfig) -> Vec<String> {
    let LoadedConfig { plan, geo_data: geography, diagnostics, .. } = loaded;
    let (snapshot, now) = (Snapshot::all_up(Arc::new(plan)), Instant::now());
    let names = ["play", "www", "news"].map(|name| format!("{name}.live.example.com."));
    let mut lines = vec![render::render_diagnostics(&diagnostics, render::DiagnosticFormat::Full)];
    let sources = ActiveGeoSources::new(geography);
    for client in [SINGAPORE, GERMANY, "11.0.1.128/25", "20.1.2.0/24", "2001:db8::/56"] {
        for name in &names {
            let answer =
                TestQuery::new(name, "A").with_subnet(client).resolve(&snapshot, &mut Worker::default(), now);
            lines.push(format!(
                "{name} {client} {:?} {} {:?}",
                answer.answers(),
                answer.status(),
                answer.scope_len
            ));
        }
        let address = client.split('/').next().unwrap().parse().unwrap();
        lines.push(format!("{client} {:?}", sources.lookup_vicinity(address).unwrap()));
    }
    lines
}

proptest! {
    #![proptest_config(crate::support::proptest_config(4))]
    #[test]
    fn a_reload_answers_like_a_fresh_start_after_any_change(changes in prop::collection::vec(arb_change(), 12)) {
        let fixture = ServerFixture::new();
        fixture.write_file("other.csv", "");
        apply_change(&fixture, ConfigChange::OtherFeed(0));
        let cache = Arc::<MapCache>::default();
        for change in changes {
            apply_change(&fixture, change);
            let reloaded = ConfigLoader { map_cache: Some(&cache), ..ConfigLoader::new(&fixture.config_path()) }.load().unwrap();
            prop_assert_eq!(describe_behavior(reloaded), describe_behavior(ConfigLoader::new(&fixture.config_path()).load().unwrap()), "after {:?}", change);
        }
    }
}

#[test]
fn a_reload_does_not_reparse_an_unchanged_geofeed() {
    let (fixture, cache) = (ServerFixture::new(), Arc::<MapCache>::default());
    let feed = || {
        let loaded = ConfigLoader { map_cache: Some(&cache), ..ConfigLoader::new(&fixture.config_path()) }
            .load()
            .unwrap();
        Arc::clone(&loaded.geo_data.geofeeds[0])
    };
    let first = feed();
    apply_change(&fixture, ConfigChange::Zone(1));
    assert!(Arc::ptr_eq(&first, &feed()));
    apply_change(&fixture, ConfigChange::Feed(1));
    assert!(!Arc::ptr_eq(&first, &feed()));
}
