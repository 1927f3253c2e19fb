//! Tests that requests that fail TSIG authentication are sampled for the log, within fixed limits.

use std::net::IpAddr;
use std::sync::Arc;

use steerdns_core::authority::answer::auth_failures::AuthFailureTracker;
use steerdns_core::authority::answer::worker::ReplyAction;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::tsig::{TsigAlgorithm, TsigKey, TsigSigner};

use crate::support::packet_server::{self, NOW_SECS, PacketServer, TSIG_SECRET, encode_query};
use crate::support::updates::{K8S_ORIGIN, K8S_ZONE, encode_update, keys_toml, sign_message};

/// Starts a server with a dynamic zone that the key `ci` may update. Also returns its record of
/// authentication failures.
fn start_server() -> (PacketServer, Arc<AuthFailureTracker>) {
    let mut files = packet_server::default_config();
    files.append("steerdns.toml", &keys_toml(&["ci"]));
    files.insert("zones/k8s.example.com.zone", K8S_ZONE);
    files.insert("zones/k8s.example.com.toml", "[dynamic]\nkeys = [\"ci\"]\n");
    let (mut server, failures) =
        (PacketServer::from_config(&files).over_tcp(), Arc::<AuthFailureTracker>::default());
    server.worker_mut().auth_failures = Some(Arc::clone(&failures));
    (server, failures)
}

/// Signs `message` under the key name `ci`, with the given algorithm and secret.
fn sign_as_ci(algorithm: TsigAlgorithm, secret: &[u8], message: &[u8]) -> Vec<u8> {
    let key = Arc::new(TsigKey::new(Name::parse("ci.", None).unwrap(), algorithm, secret));
    let mut buf = [message, &[0; 500]].concat();
    let len = TsigSigner::for_query(key, [message[0], message[1]]).sign(&mut buf, message.len(), NOW_SECS);
    buf.truncate(len);
    buf
}

/// Signs `message` and truncates its 32-byte MAC to `len` bytes.
fn sign_with_truncated_mac(message: &[u8], len: u8) -> Vec<u8> {
    let mut short = sign_message("ci", message, NOW_SECS);
    let mac_offset = short.len() - 6 - 32;
    short.drain(mac_offset + usize::from(len)..mac_offset + 32);
    short[mac_offset - 1] = len;
    // The low byte of RDLENGTH follows the key's name, the type, the class and the TTL.
    short[message.len() + 4 + 9] -= 32 - len;
    short
}

fn take_log_lines(failures: &AuthFailureTracker) -> Vec<String> {
    failures.take_samples().iter().map(ToString::to_string).collect()
}

#[test]
fn each_cause_is_reported_with_client_and_key() {
    let (mut server, failures) = start_server();
    let message = encode_update(&["add a 60 TXT a"]);
    for (packet, request, cause) in [
        (message.clone(), "UPDATE", "unsigned"),
        (message[..message.len() - 1].to_vec(), "UPDATE", "malformed"),
        (sign_message("typo", &message, NOW_SECS), "UPDATE", "unknown TSIG key `typo`"),
        (
            sign_as_ci(TsigAlgorithm::Sha512, TSIG_SECRET, &message),
            "UPDATE",
            "`ci` uses hmac-sha256, but the client used hmac-sha512",
        ),
        (sign_as_ci(TsigAlgorithm::Sha256, b"old", &message), "UPDATE", "`ci` (BADSIG)"),
        (sign_message("ci", &message, NOW_SECS - 900), "UPDATE", "`ci` has a timestamp 900s behind"),
        (sign_with_truncated_mac(&message, 16), "UPDATE", "`ci` (BADTRUNC)"),
        (sign_with_truncated_mac(&message, 4), "UPDATE", "malformed signature for TSIG key `ci`"),
        (
            sign_as_ci(TsigAlgorithm::Sha256, b"old", &encode_query(K8S_ORIGIN, "AXFR")),
            "transfer",
            "`ci` (BADSIG)",
        ),
        (sign_message("ci", &encode_query(K8S_ORIGIN, "SOA"), NOW_SECS + 900), "query", "900s ahead of"),
    ] {
        assert!(
            matches!(server.handle_packet(&packet).0, ReplyAction::Send(..)),
            "{cause}: should be answered without the slow path"
        );
        let (lines, start) = (take_log_lines(&failures), format!("{request} from {} rejected", server.peer));
        assert!(
            lines.len() == 1 && lines[0].starts_with(&start) && lines[0].contains(cause),
            "{cause}: {lines:?}"
        );
    }
    let before = failures.total();
    for packet in [
        encode_query(K8S_ORIGIN, "SOA"),
        sign_message("ci", &encode_query(K8S_ORIGIN, "SOA"), NOW_SECS),
        sign_message("ci", &message, NOW_SECS),
    ] {
        server.handle_packet(&packet);
    }
    assert_eq!(failures.total(), before);
}

#[test]
fn a_flood_gets_few_lines_and_does_not_hide_a_configured_key() {
    let (mut server, failures) = start_server();
    let message = encode_update(&["add a 60 TXT a"]);
    for number in 0..=255 {
        server.peer = IpAddr::from([192, 0, 2, number]);
        server.handle_packet(&message);
        server.handle_packet(&sign_message(&format!("key\\010{number}"), &message, NOW_SECS));
    }
    let flood = take_log_lines(&failures);
    assert_eq!((flood.len(), failures.total()), (8, 512));
    assert!(!flood.concat().contains('\n'));
    let stale = sign_as_ci(TsigAlgorithm::Sha256, b"old", &message);
    let mut lines_of_retry = || {
        server.handle_packet(&stale);
        take_log_lines(&failures).len()
    };
    assert_eq!([lines_of_retry(), lines_of_retry()], [1, 0]);
    failures.start_period();
    assert_eq!(lines_of_retry(), 1);
}
