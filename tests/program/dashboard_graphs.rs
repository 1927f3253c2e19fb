//! Tests the dashboard's graphs, health timelines and event list on a running server, without a browser.

use std::fs;
use std::time::UNIX_EPOCH;

use crate::support::fixture::{ServerFixture, wait_for_verdict};
use crate::support::server_process::{ServerProcess, wait_until};
use serde_json::json;

/// Returns the part of `page` from the first `start` to the next `end`.
fn text_between<'p>(page: &'p str, start: &str, end: &str) -> &'p str {
    let (_, rest) = page.split_once(start).unwrap_or_else(|| panic!("`{start}` is not in {page}"));
    rest.split_once(end).map_or(rest, |(text, _)| text)
}

/// Returns the HTML of the event list on the dashboard at `path`.
fn fetch_events(server: &ServerProcess, path: &str) -> String {
    text_between(&server.admin_get(path), "<ol class=\"events\">", "</section>").to_owned()
}

#[test]
fn events_timelines_and_marks_survive_a_restart() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    let node_timeline = |server: &ServerProcess, node: &str| {
        text_between(&server.admin_get("/?cluster=sin"), &format!("\"Health of {node}: "), "</svg>")
            .to_owned()
    };
    wait_until("the outage is in the history", || node_timeline(&server, "sin-1").starts_with("down from "));
    fixture.backends[0].open();
    wait_for_verdict(&server, "sin-1", "up");
    server.cli_stdout(&["drain", "sin/sin-2", "--reason", "new <disk>"]);
    server.cli_stdout(&["clear", "sin/sin-2"]);
    server.cli_stdout(&["reload"]);
    assert_eq!(
        fetch_events(&server, "/").matches("connect: refused").count(),
        1,
        "the outage is listed once"
    );
    assert!(server.stop().success());

    let server = fixture.start_warm_server();
    let events = fetch_events(&server, "/");
    for expected in
        ["&quot;edge&quot;) is down", "&quot;edge&quot;) is up", "new &lt;disk&gt;", "override cleared"]
    {
        assert_eq!(events.matches(expected).count(), 1, "`{expected}` in {events}");
    }
    assert_eq!(events.matches(" started: ").count(), 2, "{events}");
    let other_events = fetch_events(&server, "/?cluster=fra");
    assert!(other_events.contains("reloaded") && !other_events.contains("sin/"), "{other_events}");

    let (failed, drained) = (node_timeline(&server, "sin-1"), node_timeline(&server, "sin-2"));
    assert!(failed.starts_with("down from ") && !drained.contains("down from "), "{failed}\n{drained}");
    assert!(drained.contains("graph-override") && !failed.contains("graph-override"), "{failed}\n{drained}");
    for (range, period, steps) in
        [("15m", "15 min", 90), ("hour", "hour", 360), ("day", "day", 288), ("week", "week", 336)]
    {
        let page = server.admin_get(&format!("/?range={range}"));
        assert!(page.contains(&format!("Last {period} ")), "{page}");
        assert!(page.contains(&format!("viewBox=\"0 0 {steps} 16\"")), "the timelines cover {range}: {page}");
        for mark in ["reload", "override", "start"] {
            assert!(page.contains(&format!("graph-mark graph-{mark}")), "no {mark} in the last {range}");
        }
    }
}

#[test]
fn graphs_of_a_new_server_span_two_minutes() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    for path in ["/", "/?cluster=sin", "/?range=year"] {
        let page = server.admin_get(path);
        assert!(page.contains("Last 2 min in ") && page.contains("viewBox=\"0 0 12 500\""), "{page}");
        assert!(page.contains("aria-current=\"true\">Auto<"), "{page}");
    }
}

#[test]
fn event_list_pages_through_a_week_of_history() {
    let fixture = ServerFixture::new();
    assert!(fixture.start_warm_server().stop().success());
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000;
    // One event every four hours, of which the oldest two have expired.
    let lines = (0..44_u64).rev().map(|age| {
        let ms = now_ms - (4 * age + 1) * 3_600_000;
        format!("{}\n", json!({ "ms": ms, "kind": "event", "of": "drill", "what": format!("drill #{age}.") }))
    });
    let history = fixture.path("state/history");
    fs::remove_dir_all(&history).unwrap();
    fs::create_dir(&history).unwrap();
    fs::write(history.join("00000001.jsonl"), lines.collect::<Vec<_>>().concat() + "corrupt\n").unwrap();

    let server = fixture.start_warm_server();
    let (first, second) = (fetch_events(&server, "/"), fetch_events(&server, "/?events=2"));
    assert!(first.contains("Older events") && !second.contains("Older events"), "{second}");
    for age in 0..44 {
        let count = format!("{first}{second}").matches(&format!("drill #{age}.")).count();
        assert_eq!(count, usize::from(age < 42), "event {age}");
    }
    assert!(fetch_events(&server, "/?events=999").contains("drill #41."), "the last page is shown");
    assert!(fetch_events(&server, "/?events=-1&range=year").contains("drill #0."), "the first page is shown");
}
