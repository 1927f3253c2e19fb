//! Manual failback (`failback = "manual"`): clients of a cluster that failed stay elsewhere until an operator runs `steerdns clear`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use proptest::prelude::*;
use steerdns::health::quorum::{Quorum, QuorumPeer};
use steerdns::health::verdict::{DRILL_LAYER, FailureCause, ProbeResult};
use steerdns::insight::alert::condition::{AlertCondition, AlertKind, AlertSeverity};
use steerdns::insight::alert::evaluate::health_conditions;
use steerdns::serving::plan::{ClientMapping, Plan, ServiceRoute};
use steerdns::serving::publisher::PublisherEvent;
use steerdns::serving::publisher::changes::FailbackEvent;
use steerdns::steering::choose::PoolStatus;

use crate::support::world::{Files, World};

/// Three clusters, of which the first two have manual failback, and a service of each kind.
const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
fall = 2
rise = 2
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
failback = "manual"
node = { sin-1 = ["192.0.2.11"], sin-2 = ["192.0.2.12"] }
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
failback = "manual"
node = { fra-1 = ["198.51.100.21"] }
[cluster.gru]
place = [-23.55, -46.63]
check = "edge"
node = { gru-1 = ["203.0.113.41"] }
[policy.in-order]
"#;

fn files(clusters: &str) -> Files {
    let mut files = Files::default();
    files.put(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\ndatabases = [\"tests/data/maxmind/GeoLite2-ASN-Test.mmdb\"]\n",
    );
    files.put("zones/clusters.toml", clusters);
    files.put(
        "zones/live.example.com.toml",
        "[service.play]\npolicy = \"in-order\"\n[service.careful]\npolicy = \"in-order\"\nfailback = \"manual\"\n",
    );
    files.put(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files
}

fn world() -> World {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    world.all_up();
    world
}

fn down(world: &mut World, whose: &str) {
    world.targets(whose, None).iter().for_each(|target| world.down(target));
}

fn up(world: &mut World, whose: &str) {
    world.targets(whose, None).iter().for_each(|target| world.up(target));
}

/// The cluster that clients of a service get.
fn answers(world: &World, route: &ServiceRoute) -> String {
    let plan = &world.snapshot.plan;
    let list = &plan.maps[usize::from(route.map)].policy_map.lists[0];
    let placed = ClientMapping { list, list_index: 0, slot: 5, scope_len: 0, prefix_len: 0 };
    let choice = world.snapshot.choose_cluster(route, &placed).unwrap();
    plan.inventory.cluster(choice.cluster).key.to_string()
}

/// The clusters that clients of `play` and of `careful` get.
fn answering(world: &World) -> [String; 2] {
    ["play.live.example.com.", "careful.live.example.com."].map(|name| {
        let plan = &world.snapshot.plan;
        let is_it = |route: &&ServiceRoute| plan.services[route.service.0 as usize].owner.to_string() == name;
        answers(world, plan.routes.iter().find(is_it).unwrap())
    })
}

fn held_back(world: &World) -> Vec<AlertCondition> {
    let unix = Duration::from_secs(1_800_000_000);
    let all = health_conditions(&world.snapshot, world.now, unix).unwrap();
    all.into_iter().filter(|condition| condition.identity.kind == AlertKind::ClusterHeldBack).collect()
}

#[test]
fn an_alert_names_the_command_until_the_cluster_is_cleared() {
    let mut world = world();
    down(&mut world, "sin");
    assert!(held_back(&world).is_empty(), "it is down, which another alert says");
    world.after(Duration::from_secs(60));
    up(&mut world, "sin");
    assert_eq!(answering(&world), ["fra"; 2]);
    let alerts = held_back(&world);
    let summary =
        "sin is up again, but its clients stay elsewhere until an operator runs `steerdns clear sin`";
    assert_eq!((alerts.len(), &*alerts[0].summary), (1, summary));
    assert_eq!(alerts[0].identity.kind.severity(), AlertSeverity::Warning);
    assert_eq!(alerts[0].since, Duration::from_secs(1_800_000_000 - 60));
    world.order("clear", "sin", None).unwrap();
    assert_eq!((answering(&world), held_back(&world)), (["sin"; 2].map(String::from), Vec::new()));
    let news: Vec<FailbackEvent> = world.news.iter().flat_map(|news| news.failbacks.clone()).collect();
    let of = |is_held_back| FailbackEvent { cluster: "sin".into(), is_held_back };
    assert_eq!(news, [of(true), of(false)]);
}

#[test]
fn a_service_may_be_careful_where_its_clusters_are_not() {
    let mut world = World::start(&files(&CLUSTERS.replace("failback = \"manual\"\n", ""))).unwrap();
    world.all_up();
    down(&mut world, "sin");
    up(&mut world, "sin");
    assert_eq!(answering(&world), ["sin", "fra"]);
    assert!(held_back(&world)[0].summary.starts_with("sin is up again, but some of its clients stay"));
    world.order("clear", "region:*", None).unwrap();
    assert_eq!(answering(&world), ["sin", "fra"], "it has no region");
    world.order("clear", "s*", None).unwrap();
    assert_eq!(answering(&world), ["sin"; 2]);
}

#[test]
fn it_ends_with_the_files_that_say_it() {
    let mut world = world();
    down(&mut world, "sin");
    up(&mut world, "sin");
    world.reload(&files(&CLUSTERS.replace("place = [1.35, 103.82]", "place = [1.36, 103.82]"))).unwrap();
    assert_eq!(answering(&world), ["fra"; 2]);
    // The service `careful` says it, too, so only `play` goes back.
    world.reload(&files(&CLUSTERS.replace("failback = \"manual\"\n", ""))).unwrap();
    assert_eq!(answering(&world), ["sin", "fra"]);
}

#[test]
fn a_drill_leaves_nothing_held_back() {
    let mut world = world();
    for target in world.targets("sin", None) {
        let cause = FailureCause { layer: DRILL_LAYER, message: "a drill by ana".into() };
        for _ in 0..target.spec.check.fall {
            world.observe(&target, ProbeResult::Failed(cause.clone()), world.now + Duration::from_secs(3));
        }
    }
    assert_eq!(answering(&world), ["fra"; 2]);
    up(&mut world, "sin");
    assert_eq!(answering(&world), ["sin"; 2]);
    // A real failure during the drill is one.
    down(&mut world, "sin/sin-1");
    let sin_2 = world.targets("sin/sin-2", None);
    let cause = FailureCause { layer: DRILL_LAYER, message: "a drill by ana".into() };
    for _ in 0..2 {
        world.observe(&sin_2[0], ProbeResult::Failed(cause.clone()), world.now + Duration::from_secs(3));
    }
    assert_eq!(answering(&world), ["fra"; 2]);
    down(&mut world, "sin/sin-2");
    world.after(Duration::from_secs(1));
    up(&mut world, "sin");
    assert_eq!(answering(&world), ["fra"; 2]);
}

#[test]
fn a_cluster_that_an_operator_takes_out_and_puts_back_has_not_failed() {
    let mut world = world();
    world.order("drain", "sin", None).unwrap();
    down(&mut world, "sin");
    world.order("clear", "sin", None).unwrap();
    assert_eq!(answering(&world), ["fra"; 2]);
    up(&mut world, "sin");
    assert_eq!(answering(&world), ["sin"; 2]);
    // After a failure, `up` outranks the wait.
    down(&mut world, "sin");
    up(&mut world, "sin");
    world.order("hold-up", "sin", None).unwrap();
    assert_eq!(answering(&world), ["sin"; 2]);
}

/// Lets nameservers of a fleet hear what the others remember, once a second.
fn confer(fleet: &mut [World], seconds: u64) {
    for _ in 0..seconds {
        let told: Vec<_> = fleet.iter().map(|world| Arc::clone(&world.snapshot.failbacks)).collect();
        for (at, world) in fleet.iter_mut().enumerate() {
            let others = told.iter().enumerate().filter(|(other, _)| *other != at);
            let voices = others.map(|(other, failbacks)| QuorumPeer {
                name: format!("ns{other}").into(),
                region: "".into(),
                cluster_votes: Arc::default(),
                failbacks: Arc::clone(failbacks),
            });
            let council =
                Quorum { name: format!("ns{at}").into(), peers: voices.collect(), ..Quorum::default() };
            world.handle(PublisherEvent::QuorumChanged(Arc::new(council)));
            world.after(Duration::from_secs(1));
        }
    }
}

#[test]
fn a_clear_at_one_nameserver_holds_at_all_and_one_that_joins_waits_like_the_others() {
    let mut fleet = vec![world(), world()];
    confer(&mut fleet, 2);
    for world in &mut fleet {
        down(world, "sin");
        up(world, "sin");
    }
    fleet.push(world());
    assert_eq!(answering(&fleet[2]), ["sin"; 2], "it knows nothing yet");
    confer(&mut fleet, 2);
    assert!(fleet.iter().all(|world| answering(world) == ["fra"; 2]));
    fleet[2].order("clear", "sin", None).unwrap();
    confer(&mut fleet, 1);
    assert!(fleet.iter().all(|world| answering(world) == ["sin"; 2]));
}

#[derive(Clone, Debug)]
enum Happens {
    Down(&'static str),
    Up(&'static str),
    Clear(&'static str),
    Reload,
    After(u64),
}

fn happens() -> impl Strategy<Value = Happens> {
    let node = || prop::sample::select(vec!["sin", "sin/sin-1", "fra", "gru"]);
    prop_oneof![
        3 => node().prop_map(Happens::Down),
        3 => node().prop_map(Happens::Up),
        1 => prop::sample::select(vec!["sin", "fra", "*"]).prop_map(Happens::Clear),
        1 => Just(Happens::Reload),
        1 => (1..100_u64).prop_map(Happens::After),
    ]
}

proptest! {
    // While another cluster is up and open, one that is held back gets nobody; while none is, it answers. Never does a dead one instead.
    #[test]
    fn who_is_held_back_answers_only_as_the_last_one_that_is_up(life in prop::collection::vec(happens(), 1..25)) {
        static PLAN: LazyLock<Arc<Plan>> = LazyLock::new(|| Arc::new(files(CLUSTERS).load().unwrap().plan));
        let mut world = World::of(Arc::clone(&PLAN));
        world.all_up();
        for event in life {
            match event {
                Happens::Down(whose) => down(&mut world, whose),
                Happens::Up(whose) => up(&mut world, whose),
                Happens::Clear(whose) => world.order("clear", whose, None).unwrap(),
                Happens::Reload => world.handle(PublisherEvent::PlanLoaded(Arc::clone(&PLAN))),
                Happens::After(seconds) => world.after(Duration::from_secs(seconds)),
            }
            let snapshot = &world.snapshot;
            if snapshot.recovering.iter().any(|is| *is) {
                continue;
            }
            for route in &snapshot.plan.routes {
                let pools = snapshot.pools.iter().map(|pools| &pools.pools[usize::from(route.kind)]);
                let clusters = snapshot.plan.inventory.clusters.iter().zip(pools);
                let up: Vec<_> = clusters.filter(|(_, pool)| pool.pool.status == PoolStatus::Up).collect();
                let open = up.iter().find(|(_, pool)| pool.failback_pending.is_none());
                if let Some((cluster, _)) = open.or(up.first()) {
                    prop_assert_eq!(answers(&world, route), cluster.key.to_string());
                }
            }
        }
    }
}
