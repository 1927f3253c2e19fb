//! Tests that DNS cookies interoperate with NSD, Knot and BIND servers behind the same name.

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, ServerFixture, ZONE_TEXT};
use crate::support::message::{ParsedMessage, parse_edns_options};
use crate::support::peers::{COOKIE_SECRET, PeerKind, PeerServer, ZoneText};
use crate::support::server_process::{connect_udp, udp_exchange};
use steerdns_core::authority::answer::worker::Transport;

const ORIGIN: &str = "live.example.com.";
const CLIENT_COOKIE: [u8; 8] = [1, 2, 3, 4, 5, 6, 7, 8];
const COOKIE_OPTION_CODE: u16 = 10;

/// Builds an SOA query with `cookie`.
fn build_cookie_query(cookie: &[u8]) -> Vec<u8> {
    let len = cookie.len() as u8;
    let opt = [&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, len + 4, 0, 10, 0, len], cookie].concat();
    let mut packet = [TestQuery::new(ORIGIN, "SOA").to_bytes(), opt].concat();
    packet[11] = 1;
    packet
}

/// Returns the RCODE and the cookie of a response.
fn parse_rcode_and_cookie(response: &[u8]) -> (u16, Vec<u8>) {
    let cookie = parse_edns_options(response).into_iter().find(|(code, _)| *code == COOKIE_OPTION_CODE);
    (ParsedMessage::parse(response).unwrap().rcode, cookie.unwrap().1)
}

/// RFC 9018 §1: all servers with the same secret accept each other's cookies.
#[test]
fn cookies_are_interchangeable_with_nsd_knot_and_bind() {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[cookies]\nsecret_file = \"cookies\"\n"));
    fixture.write_file("cookies", &format!("{COOKIE_SECRET}\n"));
    let server = fixture.start_server();
    // All queries come from the same address, since cookies depend on the client's address.
    let query_server = |packet: &[u8]| {
        parse_rcode_and_cookie(&udp_exchange(&connect_udp(server.addresses[0]), packet).unwrap())
    };
    let (_, ours) = query_server(&build_cookie_query(&CLIENT_COOKIE));
    assert_eq!((ours.len(), &ours[..8]), (24, &CLIENT_COOKIE[..]));
    for program in [PeerKind::Nsd, PeerKind::Knot, PeerKind::Bind] {
        let zone = ZoneText { origin: ORIGIN.into(), text: ZONE_TEXT.into() };
        let Some(peer) = PeerServer::start(program, &[zone]) else { continue };
        let query_peer =
            |cookie: &[u8]| parse_rcode_and_cookie(&peer.query(&build_cookie_query(cookie), Transport::Udp));
        let (_, theirs) = query_peer(&CLIENT_COOKIE);
        assert_eq!(
            query_server(&build_cookie_query(&theirs)),
            (0, theirs.clone()),
            "steerdns must accept and echo a cookie from {program:?}"
        );
        let (rcode, renewed) = query_peer(&ours);
        assert_eq!((rcode, renewed.len()), (0, 24), "{program:?} must accept a cookie from steerdns");
        let mut forged = ours.clone();
        forged[23] ^= 1;
        // NSD also answers without a valid cookie; it uses cookies only to exempt clients from rate limits.
        let expected = if program == PeerKind::Nsd { 0 } else { 23 };
        assert_eq!(query_peer(&forged).0, expected, "{program:?}: unexpected RCODE for a forged cookie");
    }
}
