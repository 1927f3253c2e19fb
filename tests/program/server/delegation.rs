//! Tests the queries of `check --delegation`. The parent zone's server also acts as the resolver.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Instant;

use steerdns_core::dns::delegation::{DelegationFinding, NameserverSet};
use steerdns_core::dns::wire::name::Name;
use steerdns_io::probe::delegation::survey_delegation;
use steerdns_io::probe::parent_ds::{ParentDiscovery, lookup_parent_ds};

use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::ports::free_port;
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, run_steerdns};

/// The parent is two labels above, so that the search for it passes a name without NS records.
const CHILD: &str = "child.sub.example.net.";

fn write_zone(fixture: &ServerFixture, origin: &str, nameserver: SocketAddr, records: &str) {
    let apex = format!("$TTL 1h\n@ SOA ns hostmaster 1 1h 15m 2w 5m\n@ NS ns\nns A {}\n", nameserver.ip());
    fixture.write_file(&format!("zones/{origin}zone"), &(apex + records));
}

fn start_at(fixture: &ServerFixture, address: SocketAddr) -> ServerProcess {
    fixture.write_file("steerdns.toml", &SERVER_TOML.replacen("127.0.0.1:0", &address.to_string(), 1));
    fixture.start_warm_server()
}

async fn check_child(parent: SocketAddr, nameserver: IpAddr) -> Vec<DelegationFinding> {
    let origin = Name::parse(CHILD, None).unwrap();
    let configured = NameserverSet::from([(origin.prepend_label(b"ns").unwrap(), [nameserver].into())]);
    let survey = survey_delegation(&origin, &configured, &[], &[parent], parent.port()).await.unwrap();
    let mut findings = survey.evaluate(&origin, &configured);
    assert!(findings.remove(&DelegationFinding::InternalParent));
    assert!(findings.remove(&DelegationFinding::SingleNameserver));
    Vec::from_iter(findings)
}

/// Only Linux has more than one IPv4 loopback address by default.
#[tokio::test]
async fn errors_in_the_parent_zone_are_found() {
    use DelegationFinding::{ExtraRecord, LameServer, MissingRecord, UntrustedKeys};

    let (parent, child, parent_address) = (ServerFixture::new(), ServerFixture::new(), free_port());
    let child_address = SocketAddr::from(([127, 0, 0, 2], parent_address.port()));
    write_zone(&child, CHILD, child_address, "");
    let (parent_server, _child_server) = (start_at(&parent, parent_address), start_at(&child, child_address));
    let check = |records: &str| {
        write_zone(&parent, "example.net.", parent_address, records);
        parent_server.cli_stdout(&["reload"]);
        check_child(parent_address, child_address.ip())
    };
    let correct = "child.sub NS ns.child.sub\nns.child.sub A 127.0.0.2\n";
    let findings = check(correct).await;
    assert!(findings.is_empty(), "{findings:?}");
    let findings = check("").await;
    assert!(matches!(findings[..], [MissingRecord(_), MissingRecord(_)]), "{findings:?}");
    let findings = check(&correct.replace("127.0.0.2", &parent_address.ip().to_string())).await;
    assert!(matches!(findings[..], [MissingRecord(_), ExtraRecord(_), LameServer(_)]), "{findings:?}");
    let findings = check(&format!("{correct}child.sub DS 1 13 2 {}\n", "ab".repeat(32))).await;
    assert_eq!(findings, [UntrustedKeys { server: child_address.ip(), is_ds_in_use: false }]);
}

#[tokio::test]
async fn parent_may_be_a_zone_of_the_same_server() {
    let (fixture, address) = (ServerFixture::new(), free_port());
    let records = format!("child.sub NS ns.child.sub\nns.child.sub A {}\n", address.ip());
    write_zone(&fixture, "example.net.", address, &records);
    write_zone(&fixture, CHILD, address, "");
    let _server = start_at(&fixture, address);
    let findings = check_child(address, address.ip()).await;
    assert!(findings.is_empty(), "{findings:?}");
}

#[test]
fn only_the_flag_sends_queries_and_a_silent_resolver_fails_the_check() {
    let (fixture, resolver) = (ServerFixture::new(), UdpSocket::bind("127.0.0.1:0").unwrap());
    resolver.set_nonblocking(true).unwrap();
    let health = format!("[health]\nresolvers = [\"{}\"]\n", resolver.local_addr().unwrap());
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{health}"));
    let check = |args: &[&str]| {
        let code = run_steerdns(args, &fixture.config_path()).status.code();
        (code, resolver.recv(&mut [0; 512]).is_ok())
    };
    assert_eq!(check(&["check"]), (Some(0), false));
    assert_eq!(check(&["check", "--delegation"]), (Some(1), true));
}

/// A server with an outdated copy of the parent zone acts as the resolver. The second nameserver is down.
#[tokio::test]
async fn ds_records_come_from_the_parents_nameservers_or_else_from_the_resolver() {
    let (resolver, parent, resolver_address) = (ServerFixture::new(), ServerFixture::new(), free_port());
    let parent_address = SocketAddr::from(([127, 0, 0, 2], resolver_address.port()));
    let records = "@ NS ns2\nns2 A 127.0.0.3\nchild.sub NS ns\n";
    write_zone(&resolver, "example.net.", parent_address, records);
    write_zone(
        &parent,
        "example.net.",
        parent_address,
        &format!("{records}child.sub 60 DS 1 13 2 {}\n", "ab".repeat(32)),
    );
    let _resolver_server = start_at(&resolver, resolver_address);
    let mut parent_server = Some(start_at(&parent, parent_address));

    let zone = Name::parse(CHILD, None).unwrap();
    for expected in [(1, 60), (0, 86_400)] {
        let discovery =
            ParentDiscovery { deadline: Instant::now() + TEST_TIMEOUT, port: parent_address.port() };
        let found = lookup_parent_ds(&zone, &[], &[resolver_address], discovery).await.unwrap();
        assert_eq!((found.on_all_servers.len(), found.ttl_secs), expected);

        let configured = lookup_parent_ds(&zone, &[resolver_address], &[resolver_address], discovery).await;
        assert!(configured.unwrap().on_any_server.is_empty());
        drop(parent_server.take());
    }
}

#[tokio::test]
async fn ds_ttl_is_the_one_that_the_parent_serves_even_above_a_day() {
    let (parent, address) = (ServerFixture::new(), free_port());
    write_zone(&parent, "example.net.", address, "");
    let server = start_at(&parent, address);

    let zone = Name::parse(CHILD, None).unwrap();
    for ttl_secs in [3600, 2 * 86_400, 14 * 86_400] {
        let records = format!("child.sub NS ns\nchild.sub {ttl_secs} DS 1 13 2 {}\n", "ab".repeat(32));
        write_zone(&parent, "example.net.", address, &records);
        server.cli_stdout(&["reload"]);

        let discovery = ParentDiscovery { deadline: Instant::now() + TEST_TIMEOUT, port: address.port() };
        let configured = lookup_parent_ds(&zone, &[address], &[address], discovery).await.unwrap();
        let discovered = lookup_parent_ds(&zone, &[], &[address], discovery).await.unwrap();
        assert_eq!((configured.ttl_secs, discovered.ttl_secs), (ttl_secs, ttl_secs));
    }
}
