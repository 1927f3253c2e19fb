//! Helpers that query a server continuously while its configuration changes.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::Instant;

use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::fixture::{SERVICES_TOML, ServerFixture, ZONE_TEXT};
use crate::support::retry_interrupted;
use crate::support::server_process::{ServerProcess, connect_udp, wait_until};

/// Number of queries in flight. Both sockets' buffers hold more than this, so no query may be lost.
const MAX_IN_FLIGHT: u16 = 64;

/// Writes configuration `variant` (`'a'` or `'b'`). The variants share no records, so each record identifies
/// its variant.
pub(crate) fn write_config_variant(fixture: &ServerFixture, variant: char) {
    let marker = format!("side-{variant}");
    let services = SERVICES_TOML.replace("service.play", &format!("service.play-{variant}"));
    let node = if variant == 'a' { "sin-1" } else { "sin-2" };
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&[node], ""));
    let zone = ZONE_TEXT.replace("CNAME play", &format!("CNAME play-{variant}"));
    let many: String = (0..9).map(|index| format!("many TXT \"{marker}\" \"{index}\"\n")).collect();
    fixture.write_file("zones/live.example.com.zone", &(zone + &many));
    fixture.write_file("zones/live.example.com.toml", &services);
}

/// Returns the configuration variant that produced a response. Panics if the response mixes both variants or
/// matches neither.
fn detect_variant(response: &TestResponse) -> char {
    assert_eq!(response.status(), "NOERROR aa");
    let variant_for_record = |line: &String| match line {
        line if line.contains("side-a") || line.contains("play-a") && !line.ends_with(" 192.0.2.12") => 'a',
        line if line.contains("side-b") || line.contains("play-b") && !line.ends_with(" 192.0.2.11") => 'b',
        line => panic!("{line} in {:?}", response.answers()),
    };
    let variants: Vec<_> = response.answers().iter().map(variant_for_record).collect();
    assert!(
        !variants.is_empty() && variants.iter().all(|variant| *variant == variants[0]),
        "{:?}",
        response.answers()
    );
    variants[0]
}

/// Runs `work` while querying the server continuously, with [`MAX_IN_FLIGHT`] queries in flight. Returns the
/// number of variant changes observed.
///
/// After each configuration change, `work` calls its argument with the new variant, which waits until the
/// responses match. Panics if a query is lost or a response mixes variants.
pub(crate) fn with_query_load(server: &ServerProcess, work: impl FnOnce(&dyn Fn(char))) -> usize {
    let (done, latest) = (AtomicBool::new(false), AtomicU32::new(0));
    thread::scope(|scope| {
        let query_thread = scope.spawn(|| run_query_loop(server, &done, &latest));
        let wait = |next| {
            wait_until("the new configuration is served", || {
                latest.load(Ordering::Relaxed) == u32::from(next) || query_thread.is_finished()
            });
        };
        // The scope waits for the query thread, so a failed assertion must end it too.
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(&wait)));
        done.store(true, Ordering::Relaxed);
        if let Err(panic) = outcome {
            std::panic::resume_unwind(panic);
        }
        query_thread.join().unwrap()
    })
}

/// Sends queries until `done` is set, storing the most recently seen variant in `latest`. Returns the number
/// of variant changes.
fn run_query_loop(server: &ServerProcess, done: &AtomicBool, latest: &AtomicU32) -> usize {
    let mut queries = [
        TestQuery::new("many.live.example.com.", "TXT"),
        TestQuery::new("www.live.example.com.", "A"),
        TestQuery { edns: Some(1232), ..TestQuery::new("www.live.example.com.", "A") },
    ]
    .map(|query| query.to_bytes());
    let (socket, started) = (connect_udp(server.addresses[0]), Instant::now());
    // Responses repeat, so each distinct one is parsed only once.
    let mut seen_responses: HashMap<Vec<u8>, char> = HashMap::new();
    let (mut sent, mut answered, mut changes, mut last) = (0_u32, 0_u32, 0, None);
    let mut buf = [0; 4096];
    while answered < sent || !done.load(Ordering::Relaxed) {
        while sent - answered < u32::from(MAX_IN_FLIGHT) && !done.load(Ordering::Relaxed) {
            let query = &mut queries[sent as usize % 3];
            query[..2].copy_from_slice(&(sent as u16).to_be_bytes());
            socket.send(query).unwrap();
            sent += 1;
        }
        let len = retry_interrupted(|| socket.recv(&mut buf)).expect("no query is lost");
        assert_eq!(buf[..2], (answered as u16).to_be_bytes(), "one socket's queries are answered in order");
        answered += 1;
        let current = match seen_responses.get(&buf[2..len]) {
            Some(variant) => *variant,
            None => {
                let variant = detect_variant(&TestResponse::parse(&buf[..len], None));
                seen_responses.insert(buf[2..len].to_vec(), variant);
                variant
            }
        };
        if last != Some(current) {
            changes += usize::from(last.is_some());
            last = Some(current);
            latest.store(current.into(), Ordering::Relaxed);
        }
    }
    let rate = f64::from(answered) / started.elapsed().as_secs_f64();
    println!("{answered} responses ({rate:.0} per second), {changes} configuration changes");
    changes
}
