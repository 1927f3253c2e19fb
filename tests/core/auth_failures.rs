//! Requests that fail TSIG authentication are sampled for the log, within fixed bounds.

use std::net::IpAddr;
use std::sync::Arc;

use steerdns::dns::wire::name::Name;
use steerdns::dns::wire::tsig::{TsigAlgorithm, TsigKey, TsigSigner};
use steerdns::serving::answer::auth_failures::AuthFailureTracker;
use steerdns::serving::answer::worker::ReplyAction;

use crate::support::desk::{self, Desk, NOW_S, SECRET, query};
use crate::support::updates::{K8S, K8S_ZONE, keys, signed, update};

fn server() -> (Desk, Arc<AuthFailureTracker>) {
    let mut files = desk::files();
    files.append("steerdns.toml", &keys(&["ci"]));
    files.put("zones/k8s.example.com.zone", K8S_ZONE);
    files.put("zones/k8s.example.com.toml", "[dynamic]\nkeys = [\"ci\"]\n");
    let (mut desk, failures) = (Desk::of(&files).tcp(), Arc::<AuthFailureTracker>::default());
    desk.worker().auth_failures = Some(Arc::clone(&failures));
    (desk, failures)
}

fn signed_by_ci(algorithm: TsigAlgorithm, secret: &[u8], message: &[u8]) -> Vec<u8> {
    let key = Arc::new(TsigKey::new(Name::parse("ci.", None).unwrap(), algorithm, secret));
    let mut buf = [message, &[0; 500]].concat();
    let len = TsigSigner::for_query(key, [message[0], message[1]]).sign(&mut buf, message.len(), NOW_S);
    buf.truncate(len);
    buf
}

/// A message with only the first `len` bytes of its 32-byte MAC.
fn with_short_mac(message: &[u8], len: u8) -> Vec<u8> {
    let mut short = signed("ci", message, NOW_S);
    let mac_at = short.len() - 6 - 32;
    short.drain(mac_at + usize::from(len)..mac_at + 32);
    short[mac_at - 1] = len;
    // The low byte of RDLENGTH follows the key's name, the type, the class and the TTL.
    short[message.len() + 4 + 9] -= 32 - len;
    short
}

fn lines(failures: &AuthFailureTracker) -> Vec<String> {
    failures.take_samples().iter().map(ToString::to_string).collect()
}

#[test]
fn each_cause_is_reported_with_client_and_key() {
    let (mut desk, failures) = server();
    let message = update(&["add a 60 TXT a"]);
    for (packet, request, cause) in [
        (message.clone(), "UPDATE", "unsigned"),
        (message[..message.len() - 1].to_vec(), "UPDATE", "malformed"),
        (signed("typo", &message, NOW_S), "UPDATE", "unknown TSIG key `typo`"),
        (
            signed_by_ci(TsigAlgorithm::Sha512, SECRET, &message),
            "UPDATE",
            "`ci` uses hmac-sha256, but the client used hmac-sha512",
        ),
        (signed_by_ci(TsigAlgorithm::Sha256, b"old", &message), "UPDATE", "`ci` (BADSIG)"),
        (signed("ci", &message, NOW_S - 900), "UPDATE", "`ci` is 900 s behind"),
        (with_short_mac(&message, 16), "UPDATE", "`ci` (BADTRUNC)"),
        (with_short_mac(&message, 4), "UPDATE", "malformed signature for TSIG key `ci`"),
        (signed_by_ci(TsigAlgorithm::Sha256, b"old", &query(K8S, "AXFR")), "transfer", "`ci` (BADSIG)"),
        (signed("ci", &query(K8S, "SOA"), NOW_S + 900), "query", "900 s ahead of"),
    ] {
        assert!(matches!(desk.reply(&packet).0, ReplyAction::Send(..)), "{cause}: it needs no slow path");
        let (lines, start) = (lines(&failures), format!("{request} from {} rejected", desk.peer));
        assert!(
            lines.len() == 1 && lines[0].starts_with(&start) && lines[0].contains(cause),
            "{cause}: {lines:?}"
        );
    }
    let before = failures.total();
    for packet in [query(K8S, "SOA"), signed("ci", &query(K8S, "SOA"), NOW_S), signed("ci", &message, NOW_S)]
    {
        desk.reply(&packet);
    }
    assert_eq!(failures.total(), before);
}

#[test]
fn a_flood_gets_few_lines_and_does_not_hide_a_configured_key() {
    let (mut desk, failures) = server();
    let message = update(&["add a 60 TXT a"]);
    for number in 0..=255 {
        desk.peer = IpAddr::from([192, 0, 2, number]);
        desk.reply(&message);
        desk.reply(&signed(&format!("key\\010{number}"), &message, NOW_S));
    }
    let flood = lines(&failures);
    assert_eq!((flood.len(), failures.total()), (8, 512));
    assert!(!flood.concat().contains('\n'));
    let stale = signed_by_ci(TsigAlgorithm::Sha256, b"old", &message);
    let mut lines_of_retry = || {
        desk.reply(&stale);
        lines(&failures).len()
    };
    assert_eq!([lines_of_retry(), lines_of_retry()], [1, 0]);
    failures.start_period();
    assert_eq!(lines_of_retry(), 1);
}
