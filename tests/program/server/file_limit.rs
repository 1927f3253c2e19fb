//! Tests a server whose open file limit is too low for its configured connection limits.

use std::net::TcpStream;

use crate::support::dns_client::TestQuery;
use crate::support::encrypted::{EncryptedClient, HTTPS_TOML, query_over_stream, write_certificate};
use crate::support::fixture::{SERVER_TOML, ServerFixture, wait_for_verdict};
use crate::support::proxy_protocol::connect_tcp_from;
use crate::support::server_process::{ServerProcess, wait_until};

/// The number of idle connections to each of two listeners. Together they exceed the open file limit.
const IDLE_CONNECTIONS: u16 = 600;

#[test]
fn idle_connections_leave_descriptors_for_new_connections_probes_and_state_files() {
    rlimit::increase_nofile_limit(4096).unwrap();
    let mut fixture = ServerFixture::new();
    write_certificate(&fixture);
    let tables = "[udp]\nthreads = 1\n[tcp]\nidle = \"1h\"\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{HTTPS_TOML}{tables}"));
    let wrapper = ["sh", "-c", "ulimit -n 1024 && exec \"$@\"", "sh"];
    let server = ServerProcess::start_with_wrapper(&wrapper, &fixture.config_path(), &[]);
    server.wait_for_log(0, "the open file limit is 1024");
    wait_for_verdict(&server, "sin-1", "up");
    let encrypted = EncryptedClient::new(&server);

    // Each client has its own address, so that only the total limits apply.
    let sources = (0..IDLE_CONNECTIONS).map(u16::to_be_bytes).map(|[high, low]| [127, 5 + high, low, 1]);
    let _idle: Vec<[TcpStream; 2]> = sources
        .map(|source| [server.addresses[0], encrypted.dot].map(|listener| connect_tcp_from(source, listener)))
        .collect();
    wait_until("all idle connections are accepted", || {
        ["steerdns_tcp_accepted_total", "steerdns_tls_accepted_total"]
            .iter()
            .all(|metric| server.metric_sum(metric) >= f64::from(IDLE_CONNECTIONS))
    });

    let query = TestQuery::new("live.example.com.", "SOA").to_bytes();
    let mut stream = connect_tcp_from([127, 0, 0, 1], server.addresses[0]);
    assert_eq!(query_over_stream(&mut stream, &query)[3] & 15, 0);
    assert_eq!(encrypted.query_over_tls(&query)[3] & 15, 0);
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    server.cli_stdout(&["drain", "fra", "--why", "saved under pressure"]);
    wait_until("the override is saved", || {
        let saved = std::fs::read_to_string(fixture.path("state").join(steerdns_io::state::OVERRIDES_FILE));
        saved.is_ok_and(|text| text.contains("saved under pressure"))
    });
    for metric in ["steerdns_tcp_accept_errors_total", "steerdns_tls_accept_errors_total"] {
        assert_eq!(server.metric(metric), 0.0, "{metric}");
    }
}

#[test]
fn budget_leaves_room_for_all_descriptors_of_the_listening_sockets() {
    let fixture = ServerFixture::new();
    // Enough sockets that the fixed reserve for files cannot hide a miscount.
    let addresses = SERVER_TOML.replacen("\"]", "\", \"127.0.0.2:0\", \"127.0.0.3:0\"]", 1);
    fixture.write_file("steerdns.toml", &format!("{addresses}[udp]\nthreads = 64\n"));
    let wrapper = ["sh", "-c", "ulimit -n 2048 && exec \"$@\"", "sh"];
    // Otherwise, the server briefly copies every socket for systemd, with the descriptors that a handover needs.
    let server = ServerProcess::start_with_wrapper(&wrapper, &fixture.config_path(), &[("FDSTORE", "0")]);
    server.wait_for_log(0, "the open file limit is 2048");
    let entries = server.log_entries();
    let budget = entries.iter().find(|entry| entry["tcp_connections"].is_u64()).unwrap();
    let shares: u64 = ["probes", "tcp_connections"].iter().map(|user| budget[*user].as_u64().unwrap()).sum();
    let open = std::fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap().count() as u64;
    // A handover needs one more descriptor for each UDP socket.
    assert!(open + shares + 3 * 64 <= 2048, "{open} descriptors are open, and the budget is {budget}");
}
