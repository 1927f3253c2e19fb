//! A CDN takes what the near clusters cannot, and little more.

mod platform;

use self::platform::{Cdn, Layout, Outcome, Platform, SINGAPORE};
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;

fn draw_layout(rng: &mut SeededRng) -> Layout {
    Layout {
        nodes: [6, 5, 3, 2, 2, 9, 7],
        base_load: 0.5,
        countries: &["ID"],
        cdn: Cdn::Unlimited,
        has_rule: rng.next_bool(30),
        has_ecs: rng.next_bool(30),
        is_canary: false,
        connection_secs: 60.0,
    }
}

/// Jakarta's audience grows from the first size to the second, both in nodes.
fn grow_audience(
    layout: Layout,
    [from, to]: [f64; 2],
    growth_secs: f64,
    total_secs: u32,
    rng: &mut SeededRng,
) -> Outcome {
    Platform::start(layout, from, rng)
        .run_for(total_secs, |secs| from + (to - from) * (secs / growth_secs).min(1.0))
}

fn kill_singapore(layout: Layout, audience: f64, total_secs: u32, rng: &mut SeededRng) -> Outcome {
    let mut platform = Platform::start(Layout { countries: &["TH", "TH", "ID"], ..layout }, audience, rng);
    platform.crash(SINGAPORE);
    platform.run_for(total_secs, |_| audience)
}

/// Asia has too little capacity without Singapore.
fn with_large_singapore(layout: Layout) -> Layout {
    Layout { nodes: [10, 4, 3, 2, 2, 12, 9], base_load: 0.35, ..layout }
}

fn for_each_seed(check: impl Fn(Layout, &mut SeededRng) -> (Outcome, bool)) {
    for seed in 0..quick_or_full(4, 20) {
        let rng = &mut SeededRng::new(seed);
        let layout = draw_layout(rng);
        let (outcome, is_right) = check(layout.clone(), rng);
        assert!(is_right, "seed {seed}: {outcome:.3?} on {layout:?}");
    }
}

#[test]
fn failover_overloads_nothing_and_costs_at_most_twice_the_excess() {
    for_each_seed(|layout, rng| {
        let outcome = kill_singapore(with_large_singapore(layout), 7.5, 260, rng);
        let is_cheap = outcome.mean_cdn_share <= 2.0 * outcome.mean_excess && outcome.last_cdn_share <= 0.42;
        (outcome, outcome.peak_load <= 1.05 && outcome.peak_share_abroad <= 0.01 && is_cheap)
    });
}

#[test]
fn kickoff_hardly_overloads_and_costs_little_more_than_twice_the_excess() {
    for_each_seed(|layout, rng| {
        // Without ECS, a large resolver's new viewers can arrive together.
        let max_load = if layout.has_ecs { 1.05 } else { 1.12 };
        let outcome = grow_audience(layout, [2.4, 12.0], 60.0, 260, rng);
        let is_cheap = outcome.mean_cdn_share <= 2.5 * outcome.mean_excess && outcome.last_cdn_share <= 0.33;
        (outcome, outcome.peak_load <= max_load && outcome.peak_share_abroad <= 0.01 && is_cheap)
    });
}

#[test]
fn cdn_gets_nothing_in_an_ordinary_peak() {
    for_each_seed(|layout, rng| {
        let outcome = grow_audience(layout, [2.6, 4.25], 70.0, 100, rng);
        (outcome, outcome.mean_cdn_share == 0.0)
    });
}

#[test]
fn cdn_gets_almost_nothing_while_neighbors_have_spare_capacity() {
    for_each_seed(|layout, rng| {
        let outcome = grow_audience(layout, [3.7, 5.2], 80.0, 100, rng);
        (outcome, outcome.peak_load <= 1.0 && outcome.mean_cdn_share <= 0.01)
    });
    for_each_seed(|layout, rng| {
        let outcome =
            kill_singapore(Layout { nodes: [4, 4, 4, 2, 2, 9, 7], base_load: 0.3, ..layout }, 3.0, 80, rng);
        (outcome, outcome.peak_load <= 1.05 && outcome.mean_cdn_share <= 0.03)
    });
}

#[test]
fn distant_clusters_take_what_a_dead_small_or_canary_cdn_cannot() {
    // A canary ranks last for the other clients, so it gets few of them. An overflow CDN would get over a quarter.
    for (cdn, is_canary, max_share) in
        [(Cdn::Dead, false, 0.0), (Cdn::Limited(1), false, 0.15), (Cdn::Unlimited, true, 0.1)]
    {
        for_each_seed(|layout, rng| {
            let layout =
                Layout { cdn, is_canary, has_rule: false, has_ecs: true, ..with_large_singapore(layout) };
            let outcome = kill_singapore(layout, 7.5, 120, rng);
            let is_abroad = outcome.peak_share_abroad >= 0.15;
            (outcome, is_abroad && outcome.last_load <= 1.0 && outcome.last_cdn_share <= max_share)
        });
    }
}
