//! A reload reuses what did not change. However files change, it answers and warns as a fresh start does.

use std::fs;
use std::sync::Arc;
use std::time::Instant;

use proptest::prelude::*;
use steerdns::files::diagnostic::render;
use steerdns::io::load::geo_data::ActiveGeoSources;
use steerdns::io::load::map_cache::MapCache;
use steerdns::io::load::{ConfigLoader, LoadedConfig};
use steerdns::serving::answer::worker::Worker;
use steerdns::serving::snapshot::Snapshot;

use super::maps::database;
use crate::support::ask::Question;
use crate::support::countries;
use crate::support::site::{GERMANY, SERVER, SERVICES, SINGAPORE, World, ZONE};

/// What an operator changes, and the number of the new content.
#[derive(Clone, Copy, Debug)]
enum Change {
    Feed(usize),
    OtherFeed(usize),
    Rules(usize),
    Zone(usize),
    Services(usize),
    Feeds(usize),
    Database(usize),
}

fn some_change() -> impl Strategy<Value = Change> {
    let change = prop::sample::select(vec![
        Change::Feed,
        Change::OtherFeed,
        Change::Rules,
        Change::Zone,
        Change::Services,
        Change::Database,
        Change::Feeds as fn(usize) -> Change,
    ]);
    (change, 0..3_usize).prop_map(|(change, number)| change(number))
}

fn make(world: &World, change: Change) {
    // The last line is one that a load warns of.
    let feeds = [
        "11.0.0.0/12,SG,,,\n11.16.0.0/12,DE,,,\n",
        "11.0.0.0/12,DE,,,\n",
        "11.0.1.0/25,DE,,,\n11.0.0.0/8,XX,,,\n",
    ];
    let countries = ["SG", "DE", "FR"];
    match change {
        Change::Feed(number) => world.write("own.csv", feeds[number]),
        Change::OtherFeed(number) => world.write("other.csv", feeds[number]),
        Change::Rules(number) => {
            let country = countries[number];
            let rule = format!(
                "[[policy.everywhere.rule]]\nfrom = {{ country = [\"{country}\"] }}\nprefer = [\"sin\"]\n"
            );
            world.write("zones/clusters.toml", &world.clusters(&["sin-1", "sin-2"], &rule));
        }
        Change::Zone(number) => {
            world.write("zones/live.example.com.zone", &format!("{ZONE}news A 192.0.2.{number}\n"));
        }
        Change::Database(number) => {
            let databases = [countries::database(), database("SG", "DE"), database("DE", "SG")];
            fs::write(world.path(countries::NAME), &databases[number]).unwrap();
        }
        Change::Services(number) => {
            world.write("zones/live.example.com.toml", &SERVICES.replace("5s", &format!("{}s", 5 + number)));
        }
        Change::Feeds(number) => {
            let lists = ["\"own.csv\"", "\"other.csv\", \"own.csv\"", "\"own.csv\", \"other.csv\""];
            world.write("steerdns.toml", &SERVER.replace("\"own.csv\"", lists[number]));
        }
    }
}

/// Answers to some clients, what is known of their places, and all warnings.
fn told(loaded: LoadedConfig) -> Vec<String> {
    let LoadedConfig { plan, geo_data: geography, diagnostics: issues, .. } = loaded;
    let (snapshot, now) = (Snapshot::all_up(Arc::new(plan)), Instant::now());
    let questions = ["play", "www", "news"].map(|name| format!("{name}.live.example.com."));
    let mut told = vec![render::render_diagnostics(&issues, render::DiagnosticFormat::Full)];
    let sources = ActiveGeoSources::new(geography);
    for client in [SINGAPORE, GERMANY, "11.0.1.128/25", "20.1.2.0/24", "2001:db8::/56"] {
        for name in &questions {
            let answer = Question::new(name, "A").subnet(client).ask(&snapshot, &mut Worker::default(), now);
            told.push(format!(
                "{name} {client} {:?} {} {:?}",
                answer.answers(),
                answer.status(),
                answer.scope
            ));
        }
        let address = client.split('/').next().unwrap().parse().unwrap();
        told.push(format!("{client} {:?}", sources.lookup_vicinity(address).unwrap()));
    }
    told
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]
    #[test]
    fn whatever_changes_a_reload_answers_as_a_fresh_start_does(changes in prop::collection::vec(some_change(), 12)) {
        let world = World::new();
        world.write("other.csv", "");
        make(&world, Change::OtherFeed(0));
        let life = Arc::<MapCache>::default();
        for change in changes {
            make(&world, change);
            let reloaded = ConfigLoader { map_cache: Some(&life), ..ConfigLoader::new(&world.config()) }.load().unwrap();
            prop_assert_eq!(told(reloaded), told(ConfigLoader::new(&world.config()).load().unwrap()), "after {:?}", change);
        }
    }
}

#[test]
fn a_reload_does_not_parse_a_geofeed_again_that_has_not_changed() {
    let (world, life) = (World::new(), Arc::<MapCache>::default());
    let feed = || {
        let loaded =
            ConfigLoader { map_cache: Some(&life), ..ConfigLoader::new(&world.config()) }.load().unwrap();
        Arc::clone(&loaded.geo_data.geofeeds[0])
    };
    let first = feed();
    make(&world, Change::Zone(1));
    assert!(Arc::ptr_eq(&first, &feed()));
    make(&world, Change::Feed(1));
    assert!(!Arc::ptr_eq(&first, &feed()));
}
