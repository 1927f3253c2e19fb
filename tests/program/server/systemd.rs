//! Tests the notifications that the server sends to systemd, as described in sd_notify(3).

use std::os::unix::net::UnixDatagram;
use std::time::Instant;

use crate::support::fixture::{SINGAPORE, ServerFixture, ZONE_TEXT, resolve_play};
use crate::support::retry_interrupted;
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT};

/// Returns the next notification that has a line starting with `prefix`.
fn wait_for_notification(socket: &UnixDatagram, prefix: &str) -> String {
    let (mut seen, mut buf, started) = (Vec::new(), [0; 4096], Instant::now());
    loop {
        assert!(started.elapsed() < TEST_TIMEOUT, "`{prefix}` is not in {seen:#?}");
        let len = retry_interrupted(|| socket.recv(&mut buf))
            .unwrap_or_else(|error| panic!("{error}: `{prefix}` is not in {seen:#?}"));
        let text = String::from_utf8(buf[..len].to_vec()).unwrap();
        if text.lines().any(|line| line.starts_with(prefix)) {
            return text;
        }
        seen.push(text);
    }
}

#[test]
fn systemd_is_notified_of_readiness_status_reloads_and_shutdown() {
    let fixture = ServerFixture::new();
    let path = fixture.path("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    // The watchdog interval is 200 ms.
    let variables = [("NOTIFY_SOCKET", path.to_str().unwrap()), ("WATCHDOG_USEC", "200000")];
    let mut server = ServerProcess::start_with_env(&fixture.config_path(), &variables);
    assert!(wait_for_notification(&socket, "READY=1").contains("STATUS=serving 1 zone"));
    assert_ne!(resolve_play(&server, SINGAPORE), [""; 0]);
    let healthy = wait_for_notification(&socket, "STATUS=serving 1 zone; 3 of 3 targets up");
    assert!(healthy.starts_with("WATCHDOG=1\n"), "{healthy}");

    for (zone, status) in [
        (format!("{ZONE_TEXT}new TXT \"\"\n"), "serving 1 zone"),
        (
            "bad".into(),
            "reload failed; still running the last known good configuration (run `steerdns check` for details)",
        ),
    ] {
        fixture.write_file("zones/live.example.com.zone", &zone);
        server.send_signal("HUP");
        let reloading = wait_for_notification(&socket, "RELOADING=1");
        // systemd uses this line to match the notification to the reload it requested.
        assert!(reloading.lines().any(|line| line.starts_with("MONOTONIC_USEC=")), "{reloading}");
        let ready = wait_for_notification(&socket, "READY=1");
        assert!(ready.contains(&format!("STATUS={status}")), "{ready}");
    }
    server.wait_for_log(0, "reload failed");
    // systemd sends this signal after `systemctl reload`. It must not cause the invalid file to be read
    // again.
    let log_start = server.log_line_count();
    server.send_signal("CONT");
    wait_for_notification(&socket, "RELOADING=1");
    assert!(wait_for_notification(&socket, "READY=1").contains("STATUS=serving 1 zone"));
    assert!(!server.log_messages()[log_start..].iter().any(|message| message.contains("reload")));
    server.send_signal("TERM");
    wait_for_notification(&socket, "STOPPING=1");
    assert_eq!(server.wait_for_exit().code(), Some(0));
}
