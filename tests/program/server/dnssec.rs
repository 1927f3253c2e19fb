//! Tests that a signed zone stays signed for as long as its parent has a DS record for it.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use steerdns_core::dns::dnssec::key::{DnssecAlgorithm, DnssecKey, DsDigest, KSK, ZSK};
use steerdns_core::dns::dnssec::key_file::{KeyTiming, format_ds_record};
use steerdns_core::dns::wire::name::Name;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{read_cached_ds, read_zone_keys, write_key};

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::message::ParsedMessage;
use crate::support::server_process::{ServerProcess, connect_udp, run_steerdns, udp_exchange, wait_until};
use crate::support::signed_zone::{ORIGIN, ZONE_TEXT, zone_toml};

/// Writes the parent zone with the given serial and DS record.
fn write_parent_zone(parent_fixture: &ServerFixture, serial: u32, ds: &str) {
    let apex = format!("$TTL 3\n@ SOA ns1 hostmaster {serial} 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
    parent_fixture.write_file(
        "zones/example.com.zone",
        &format!("{apex}live NS ns1.live\nns1.live A 192.0.2.53\n{ds}\n"),
    );
}

#[test]
fn a_zone_stays_signed_while_its_parent_has_a_ds_record_even_after_a_restart() {
    let (fixture, parent_fixture) = (ServerFixture::new(), ServerFixture::new());
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    let write_dnssec_config =
        |dnssec: &str| fixture.write_file("zones/live.example.com.toml", &zone_toml(dnssec));
    let update_parent = |serial: u32, ds: &str| write_parent_zone(&parent_fixture, serial, ds);
    let is_signed = |server: &ServerProcess| {
        let query = TestQuery { edns: Some(4096), dnssec_ok: true, ..TestQuery::new(ORIGIN, "SOA") };
        server.query(&query).answers().len() == 2
    };
    let assert_reload_rejected = |server: &ServerProcess| {
        let reload = run_steerdns(&["reload"], &server.config);
        let message = [reload.stdout, reload.stderr].concat();
        let message = String::from_utf8_lossy(&message);
        assert!(!reload.status.success() && message.contains("still has a DS record"), "{message}");
    };
    update_parent(1, "");
    let parent_server = ServerProcess::start(&parent_fixture.config_path());
    let signing_config = format!("sign = true\nparent = [\"{}\"]\n", parent_server.addresses[0]);
    write_dnssec_config(&signing_config);
    let server = ServerProcess::start(&fixture.config_path());
    let ds = server.cli_stdout(&["key", "ds"]);
    assert!(server.query(&TestQuery::new(ORIGIN, "TYPE59")).answers().is_empty(), "the CDS record waits");
    update_parent(2, ds.lines().next().unwrap());
    parent_server.cli_stdout(&["reload"]);
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
    // The parent has only just published the record.
    write_dnssec_config("");
    assert_reload_rejected(&server);
    assert!(server.stop().success());
    let server = ServerProcess::start(&fixture.config_path());
    assert!(is_signed(&server));
    assert_reload_rejected(&server);
    update_parent(3, "");
    parent_server.cli_stdout(&["reload"]);
    let reload = || run_steerdns(&["reload"], &server.config);
    let message = String::from_utf8(reload().stderr).unwrap();
    assert!(message.contains("may have the DS record cached"), "{message}");
    wait_until("the DS record has expired from caches", || reload().status.success());
    assert!(!is_signed(&server));
    assert!(server.stop().success());
    assert!(!is_signed(&ServerProcess::start(&fixture.config_path())));
}

/// This happens when a signed zone is migrated without its keys, or a server loses its disk. With a new key,
/// validators would reject every response.
#[test]
fn no_key_is_generated_while_the_parent_has_a_ds_record_for_another_key() {
    let (old_fixture, fixture, parent_fixture) =
        (ServerFixture::new(), ServerFixture::new(), ServerFixture::new());
    let write_dnssec_config = |fixture: &ServerFixture, dnssec: &str| {
        fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
        fixture.write_file("zones/live.example.com.toml", &zone_toml(dnssec));
    };
    write_dnssec_config(&old_fixture, "sign = true\nparent = [\"127.0.0.1:9\"]");
    let generated = run_steerdns(&["key", "generate"], &old_fixture.config_path());
    let generated = String::from_utf8(generated.stdout).unwrap();
    let ds = generated.lines().last().unwrap();
    write_parent_zone(&parent_fixture, 1, ds);
    let parent_server = ServerProcess::start(&parent_fixture.config_path());
    let signing_config = format!("sign = true\nparent = [\"{}\"]\n", parent_server.addresses[0]);

    write_dnssec_config(&fixture, "");
    let server = ServerProcess::start(&fixture.config_path());
    write_dnssec_config(&fixture, &signing_config);
    for _ in 0..2 {
        let reload = run_steerdns(&["reload"], &server.config);
        let message = String::from_utf8_lossy(&reload.stderr).into_owned();
        assert!(message.contains("the parent zone has a DS record; import the matching key"), "{message}");
    }
    // The zone was not signed, so it may stay unsigned.
    write_dnssec_config(&fixture, "");
    server.cli_stdout(&["reload"]);

    // At startup the zone is served anyway, since not all resolvers validate.
    write_dnssec_config(&fixture, &signing_config);
    assert!(server.stop().success());
    let server = ServerProcess::start(&fixture.config_path());
    let keys = || {
        let query = TestQuery { edns: Some(4096), dnssec_ok: true, ..TestQuery::new(ORIGIN, "DNSKEY") };
        server.query(&query).answers().len()
    };
    assert_eq!(keys(), 0);
    wait_until("an alert is raised", || server.admin_get("/status").contains("import the matching key"));
    let mut files = fs::read_dir(old_fixture.path("state/keys")).unwrap().map(|file| file.unwrap().path());
    let private =
        files.find(|file| file.extension().is_some_and(|extension| extension == "private")).unwrap();
    server.cli_stdout(&["key", "import", private.to_str().unwrap(), "--why", "migration"]);
    let audit = server.cli_stdout(&["audit"]);
    assert!(audit.contains("why=migration") && audit.contains("imported key "), "{audit}");
    wait_until("the zone is signed with the imported key", || keys() == 2);
    assert!(server.cli_stdout(&["key", "ds"]).contains(ds.split_once(" DS ").unwrap().1));
}

/// Simulates `sudo steerdns key generate` on a new machine whose server drops privileges.
#[test]
fn a_server_signs_with_keys_generated_by_root() {
    let Some(fixture) = ServerFixture::with_user_nobody() else { return };
    fixture.write_file("zones/live.example.com.toml", &zone_toml("sign = true\nparent = [\"127.0.0.1:9\"]"));
    let generate = || run_steerdns(&["key", "generate"], &fixture.config_path()).status.success();
    assert!(generate());
    let server = fixture.start_server();
    assert_eq!(server.query(&TestQuery::new(ORIGIN, "DNSKEY")).answers().len(), 1);
    assert!(server.stop().success());

    // Root does not follow a symlink that the server's user could have planted.
    fs::create_dir(fixture.path("foreign")).unwrap();
    fs::remove_dir_all(fixture.path("state/keys")).unwrap();
    symlink(fixture.path("foreign"), fixture.path("state/keys")).unwrap();
    assert!(!generate());
    assert_eq!(fs::read_dir(fixture.path("foreign")).unwrap().count(), 0);
    assert_eq!(fs::metadata(fixture.path("foreign")).unwrap().uid(), 0);

    // The layout of systemd's `DynamicUser`: only root can traverse the parent directory.
    fixture.write_file("steerdns.toml", SERVER_TOML);
    fs::remove_dir_all(fixture.path("state")).unwrap();
    fs::create_dir_all(fixture.path("private/state")).unwrap();
    chown(fixture.path("private/state"), Some(65_534), Some(65_534)).unwrap();
    fs::set_permissions(fixture.path("private"), Permissions::from_mode(0o700)).unwrap();
    symlink(fixture.path("private/state"), fixture.path("state")).unwrap();
    assert!(generate());
    assert_eq!(fs::metadata(fixture.path("state/keys")).unwrap().uid(), 65_534);
}

/// This happens after `chmod -R` or a directory restore. Other changes must not wait for the keys to be
/// fixed.
#[test]
fn a_zone_stays_signed_and_accepts_changes_while_its_keys_cannot_be_loaded() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    fixture.write_file("zones/live.example.com.toml", &zone_toml("sign = true\nparent = [\"127.0.0.1:9\"]"));
    let server = fixture.start_warm_server();
    let keys = || fs::read_dir(fixture.path("state/keys")).unwrap().map(|key| key.unwrap().path());
    keys().for_each(|key| fs::set_permissions(key, Permissions::from_mode(0o644)).unwrap());
    fixture.write_file("zones/live.example.com.zone", &format!("{ZONE_TEXT}added TXT \"new\"\n"));
    server.cli_stdout(&["reload"]);
    let query = TestQuery::new("added.live.example.com.", "TXT");
    let answers = server.query(&TestQuery { edns: Some(4096), dnssec_ok: true, ..query }).answers();
    assert_eq!(answers.len(), 2, "{answers:?}");
    wait_until("an alert is raised", || server.admin_get("/status").contains("accessible to other users"));
    keys().for_each(|key| fs::set_permissions(key, Permissions::from_mode(0o600)).unwrap());
    wait_until("the keys load again", || server.run_cli(&["key", "ds"]).status.success());
}

/// This happens when the clock's battery fails. NTP may depend on the very names that this server signs.
#[test]
fn a_clock_behind_the_state_directory_alerts_and_signatures_are_valid_at_both_times() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.zone", ZONE_TEXT);
    fixture.write_file("zones/live.example.com.toml", &zone_toml("sign = true\nparent = [\"127.0.0.1:9\"]"));
    assert!(fixture.start_warm_server().stop().success());
    let (now, day) = (SystemTime::now(), Duration::from_secs(86_400));
    let clock = File::create(fixture.path("state/clock")).unwrap();
    clock.set_modified(now + 15 * day).unwrap();

    let server = fixture.start_warm_server();
    wait_until("an alert is raised", || {
        server.admin_get("/status").contains("clock is 15 days behind the timestamp")
    });
    let query = TestQuery { edns: Some(4096), dnssec_ok: true, ..TestQuery::new(ORIGIN, "SOA") };
    let validity = || {
        let response = ParsedMessage::parse(
            &udp_exchange(&connect_udp(server.addresses[0]), &query.to_bytes()).unwrap(),
        )
        .unwrap();
        let rrsig = response.answer.iter().find(|rr| rr.rtype == 46).unwrap().rdata.clone();
        let read_time = |offset: usize| {
            let unix_secs = u32::from_be_bytes(rrsig[offset..offset + 4].try_into().unwrap());
            UNIX_EPOCH + Duration::from_secs(unix_secs.into())
        };
        read_time(12)..read_time(8)
    };
    let validity = validity();
    assert!(validity.contains(&now) && validity.contains(&(now + 26 * day)), "{validity:?}");
    assert!(!validity.contains(&(now + 30 * day)), "{validity:?}");
    // The next run detects it too.
    assert!(server.stop().success());
    let server = fixture.start_warm_server();
    wait_until("the alert is raised again", || {
        server.admin_get("/status").contains("clock is 15 days behind the timestamp")
    });
}

/// The key files have the times that 9494e0b stores for a KSK rollover.
#[test]
fn stored_rollover_follows_the_parent_forward_and_back() {
    let (fixture, parent_fixture) = (ServerFixture::new(), ServerFixture::new());
    write_parent_zone(&parent_fixture, 1, "");
    let parent_server = parent_fixture.start_server();
    let dnssec = format!("sign = true\nkeys = 'two'\nparent = ['{}']\n", parent_server.addresses[0]);
    fixture.write_file("zones/live.example.com.toml", &zone_toml(&dnssec));

    let (origin, state) = (Name::parse(ORIGIN, None).unwrap(), fixture.path("state"));
    let first = KeyTiming { created: Some(1_700_000_000), ..KeyTiming::default() };
    let (started, awaiting_ds) = (Some(1_710_000_000), Some(4_102_444_800));
    let new = KeyTiming {
        created: started,
        sync_publish: started,
        publish: awaiting_ds,
        activate: awaiting_ds,
        ..first
    };
    let [old, _, new] = [(KSK, first), (ZSK, first), (KSK, new)].map(|(flags, times)| {
        let existing = read_zone_keys(&state, &origin).unwrap();
        let key = DnssecKey::generate(DnssecAlgorithm::EcdsaP256, flags, &existing).unwrap();
        write_key(&state, &origin, &key, &times).unwrap();
        key
    });

    for (serial, trusted, removals, text) in
        [(2, &new, 1, "scheduled for replacement"), (3, &old, 0, "does not trust the new key")]
    {
        write_parent_zone(
            &parent_fixture,
            serial,
            &format_ds_record(&origin, trusted.public_key(), DsDigest::Sha256),
        );
        parent_server.cli_stdout(&["reload"]);
        let server = fixture.start_server();
        wait_until("all keys are published, and the removal is decided", || {
            let keys = read_zone_keys(&state, &origin).unwrap();
            server.query(&TestQuery::new(ORIGIN, "DNSKEY")).answers().len() == 3
                && keys.iter().filter(|key| key.times.delete.is_some()).count() == removals
        });
        let listing = server.cli_stdout(&["key", "list"]);
        assert!(listing.contains(text), "{listing}");

        // The time of the removal passes while the server is stopped.
        assert!(server.stop().success());
        write_key(&state, &origin, &old, &KeyTiming { inactive: started, delete: started, ..first }).unwrap();
    }
}

#[test]
fn ttl_of_the_old_ds_record_survives_a_restart() {
    let fixture = ServerFixture::new();
    let parent_fixture = ServerFixture::new();
    let origin = Name::parse(ORIGIN, None).unwrap();
    let state = fixture.path("state");
    let [old, new] = [None, Some(1_710_000_000)].map(|started| {
        let existing = read_zone_keys(&state, &origin).unwrap();
        let key = DnssecKey::generate(DnssecAlgorithm::EcdsaP256, KSK, &existing).unwrap();
        let times = KeyTiming { created: started, sync_publish: started, ..KeyTiming::default() };
        write_key(&state, &origin, &key, &times).unwrap();
        format_ds_record(&origin, key.public_key(), DsDigest::Sha256)
    });

    write_parent_zone(&parent_fixture, 1, &format!("$TTL 5h\n{old}"));
    let parent_server = parent_fixture.start_server();
    let dnssec = format!("sign = true\nparent = ['{}']\n", parent_server.addresses[0]);
    fixture.write_file("zones/live.example.com.toml", &zone_toml(&dnssec));
    let server = fixture.start_server();
    wait_until("the TTL is stored", || read_cached_ds(&state).unwrap().contains_key(&origin));
    assert!(server.stop().success());

    write_parent_zone(&parent_fixture, 2, &new);
    parent_server.cli_stdout(&["reload"]);
    let changed_at = unix_now().as_secs();
    let _server = fixture.start_server();
    let removal = || read_zone_keys(&state, &origin).unwrap()[0].times.delete;
    wait_until("the removal is scheduled", || removal().is_some());
    // A resolver library may count the TTL down by a second.
    assert_eq!((removal().unwrap() + 60 - changed_at) / 3600, 6, "the old TTL plus an hour");
}
