//! Tests who is paged for an outage, and what the title says.

use std::time::Duration;

use steerdns_core::authority::impact::removals::RemovalBaseline;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::{AlertKind, AlertSeverity};
use steerdns_core::observability::alert::delivery::filter::AlertFilter;
use steerdns_core::observability::alert::manager::AlertManager;
use steerdns_core::observability::alert::notification::{AlertEvent, Notification};
use steerdns_core::observability::alert::summary::ProblemSummary;

use super::alert_conditions::{NOW, config_files};
use crate::support::sim_server::{MemoryFiles, SimServer, mark_down, mark_up};

const CLUSTERS: &str = "
check.edge = { kind = 'tcp', port = 80, hold_down = '0s' }
cluster.sin = { place = 'Singapore', check = 'edge', node.a = ['192.0.2.11'] }
cluster.fra = { place = 'Frankfurt', check = 'edge', node.a = ['192.0.2.21'] }
cluster.stg = { place = 'Frankfurt', check = 'edge', node.a = ['192.0.2.31'] }
";
const PLAY: &str = "service.play.clusters = ['sin', 'fra']\n";

struct PagedServer {
    sim: SimServer,
    manager: AlertManager,
}

impl PagedServer {
    fn start(files: &MemoryFiles) -> PagedServer {
        let mut sim = SimServer::start(files).unwrap();
        sim.bring_all_up();
        PagedServer { sim, manager: AlertManager::default() }
    }

    fn fail(&mut self, clusters: &[&str]) {
        clusters.iter().for_each(|cluster| mark_down(&mut self.sim, cluster));
    }

    /// Returns the notifications of the next two minutes: those that a pager gets, and the others.
    fn collect_notifications(&mut self) -> (Vec<Notification>, Vec<Notification>) {
        let mut all = Vec::new();
        for _ in 0..24 {
            self.sim.advance(Duration::from_secs(5));
            let now = NOW + self.sim.uptime();
            let conditions = health_conditions(&self.sim.snapshot, self.sim.now, now).unwrap();
            self.manager.update_conditions(conditions, now);
            all.extend(self.manager.tick(now));
        }

        let pager = AlertFilter { min_severity: AlertSeverity::Critical, ..AlertFilter::default() };
        all.retain(|notification| notification.kind != AlertKind::VantageInDoubt);
        all.into_iter().partition(|notification| notification.alerts.iter().any(|alert| pager.matches(alert)))
    }

    fn is_critical(&self) -> bool {
        let conditions = health_conditions(&self.sim.snapshot, self.sim.now, NOW).unwrap();
        ProblemSummary::new(&self.sim.snapshot, &conditions, &Default::default()).is_critical()
    }
}

fn files_with(services: &str) -> MemoryFiles {
    let mut files = config_files(CLUSTERS);
    files.insert("zones/live.example.com.toml", services);
    files
}

fn files_with_staging(clusters: &[&str], is_critical: bool) -> MemoryFiles {
    files_with(&format!("service.canary = {{ clusters = {clusters:?}, critical = {is_critical} }}\n{PLAY}"))
}

#[test]
fn noncritical_service_neither_causes_nor_hides_a_page() {
    let failures: [&[&str]; 5] =
        [&["stg"], &["sin"], &["sin", "stg"], &["sin", "fra"], &["stg", "sin", "fra"]];
    let stagings: [&[&str]; 4] = [&["stg"], &["sin"], &["sin", "stg"], &["sin", "fra"]];
    for failed in failures {
        let observe = |files: &MemoryFiles| {
            let mut server = PagedServer::start(files);
            server.fail(failed);
            let (pages, _) = server.collect_notifications();
            let keys = pages.iter().flat_map(|page| &page.alerts).map(|alert| alert.identity.clone());
            (keys.collect::<Vec<_>>(), server.is_critical())
        };

        let expected = observe(&files_with(PLAY));
        assert_eq!(expected.0.is_empty(), *failed == ["stg"]);
        for staging in stagings {
            assert_eq!(observe(&files_with_staging(staging, false)), expected, "{failed:?} of {staging:?}");
        }
    }
}

#[test]
fn outage_pages_once_its_service_is_critical_and_the_pager_gets_its_end() {
    let mut server = PagedServer::start(&files_with_staging(&["stg"], false));
    server.fail(&["stg"]);
    let (pages, others) = server.collect_notifications();
    assert_eq!((pages.len(), others.len()), (0, 1));
    assert_eq!((others[0].kind, others[0].severity()), (AlertKind::AllDown, AlertSeverity::Warning));

    server.sim.reload(&files_with_staging(&["stg"], true)).unwrap();
    let (pages, _) = server.collect_notifications();
    assert_eq!((pages.len(), pages[0].severity()), (1, AlertSeverity::Critical));

    server.sim.reload(&files_with_staging(&["stg"], false)).unwrap();
    assert_eq!(server.collect_notifications().0, []);
    mark_up(&mut server.sim, "stg");
    let (pages, _) = server.collect_notifications();
    assert_eq!((pages.len(), pages[0].event), (1, AlertEvent::Resolved));
}

#[test]
fn title_of_a_total_outage_names_production_first() {
    let many: String = (0..200).map(|number| format!("service.a{number}.clusters = ['stg']\n")).collect();
    for (files, expected) in [
        (
            files_with_staging(&["stg"], true),
            "services play.live.example.com, canary.live.example.com are down",
        ),
        (files_with_staging(&["stg"], false), "service play.live.example.com is down"),
        (
            files_with_staging(&["sin", "fra"], false),
            "services play.live.example.com, canary.live.example.com are down",
        ),
        (files_with(&format!("{many}{PLAY}")), " and 198 more are down"),
    ] {
        let mut server = PagedServer::start(&files);
        server.fail(&["stg", "sin", "fra"]);

        let (pages, _) = server.collect_notifications();
        let [Notification { summary, .. }] = &pages[..] else { panic!("{pages:#?}") };
        assert!(summary.contains(expected), "{summary}");
        assert_eq!(summary.split([' ', ',']).nth(1), Some("play.live.example.com"), "{summary}");
    }
}

#[test]
fn new_site_pages_only_after_it_has_been_up() {
    let mut files = files_with("service.play.check = 'edge'\n");
    let mut server = PagedServer::start(&files);
    files.append(
        "zones/clusters.toml",
        "cluster.iad = { place = 'Ashburn', check = 'edge', node.a = ['192.0.2.41'] }\n",
    );
    server.sim.reload(&files).unwrap();
    server.fail(&["iad"]);

    let (pages, others) = server.collect_notifications();
    assert_eq!((pages.len(), others.len(), others[0].kind), (0, 1, AlertKind::ClusterDown));
    assert!(!others[0].summary.contains("failed over"), "{}", others[0].summary);

    mark_up(&mut server.sim, "iad");
    assert_eq!(server.collect_notifications().0, []);
    server.fail(&["iad"]);
    assert_eq!(server.collect_notifications().0.len(), 1);
}

#[test]
fn site_that_is_renumbered_to_dead_addresses_pages() {
    let renumber = |address: &str| {
        let mut files = files_with(PLAY);
        files.insert("zones/clusters.toml", &CLUSTERS.replace("192.0.2.11", address));
        files
    };
    for needs_restart in [false, true] {
        let mut server = PagedServer::start(&files_with(PLAY));
        if needs_restart {
            let stored = server.sim.publisher().health_table().to_stored(server.sim.now);
            server.sim = SimServer::start(&renumber("192.0.2.13")).unwrap().restart_with_verdicts(&stored);
            mark_up(&mut server.sim, "fra");
        } else {
            server.sim.reload(&renumber("192.0.2.12")).unwrap();
            server.sim.reload(&renumber("192.0.2.13")).unwrap();
        }
        server.fail(&["sin"]);

        let (pages, _) = server.collect_notifications();
        let kinds: Vec<AlertKind> = pages.iter().map(|page| page.kind).collect();
        assert_eq!(kinds, [AlertKind::ClusterDown], "restart: {needs_restart}");
    }
}

#[test]
fn removal_is_noncritical_only_if_all_removed_services_were() {
    for (was_critical, remaining, expected) in [
        (false, PLAY, true),
        (true, PLAY, false),
        (false, "service.other = { clusters = ['sin', 'fra'], critical = false }\n", false),
    ] {
        let before = files_with_staging(&["stg"], was_critical).load().unwrap().plan;
        let after = files_with(remaining).load().unwrap().plan;
        let removals =
            RemovalBaseline::from_plan(&before).find_removals(&RemovalBaseline::from_plan(&after), &after);

        assert!(removals.destructive_summary().is_some());
        assert_eq!(removals.is_noncritical(), expected, "{removals:?}");
    }
}
