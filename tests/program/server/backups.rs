//! Tests `steerdns backup` and `steerdns restore`: full recovery, and tampered archives.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use sha2::{Digest, Sha256};
use steerdns_config::diagnostic::SourceFile;
use steerdns_config::read::list_server_paths;
use steerdns_config::schema::{FILES, ValueType};
use tar::{Archive, Builder, EntryType, Header};

use super::git_sync::{commit_marker, git_fixture, query_marker};
use crate::support::fixture::{
    GERMANY, SERVER_TOML, SINGAPORE, ServerFixture, fetch_status, fetch_verdicts, resolve_play,
    wait_for_verdict,
};
use crate::support::server_process::{combined_output, run_steerdns, wait_until};
use crate::support::signed_zone;

/// Runs a command, asserts that it succeeds, and returns its stdout and stderr.
fn run_ok(args: &[&str], config: &Path) -> String {
    let output = run_steerdns(args, config);
    assert!(output.status.success(), "{args:?}: {}", combined_output(&output));
    combined_output(&output)
}

/// Runs a command, asserts that it fails without changing `directory`, and returns its stdout and stderr.
fn run_rejected(args: &[&str], config: &Path, directory: &Path) -> String {
    let before = read_tree(directory);
    let output = run_steerdns(args, config);
    assert_eq!(output.status.code(), Some(1), "{args:?}: {}", combined_output(&output));
    assert_eq!(read_tree(directory), before, "{args:?}");
    combined_output(&output)
}

/// Returns all files and directories under `directory`, sorted, with their contents.
fn read_tree(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let (mut found, mut pending) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten() {
            let path = entry.unwrap().path();
            found.push((path.clone(), fs::read(&path).unwrap_or_default()));
            if path.is_dir() && !path.is_symlink() {
                pending.push(path);
            }
        }
    }
    found.sort();
    found
}

fn file_mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Backs up the fixture to `backup.tar` in `backup_dir` and returns the archive's path.
fn create_backup(fixture: &ServerFixture, backup_dir: &Path) -> PathBuf {
    let archive = backup_dir.join("backup.tar");
    run_ok(&["backup", archive.to_str().unwrap()], &fixture.config_path());
    archive
}

/// Most operators keep their configuration in a Git working tree.
#[test]
fn backup_works_in_a_git_working_tree() {
    let (fixture, backup_dir) = (ServerFixture::new(), tempfile::tempdir().unwrap());
    let git_status = Command::new("git").args(["init", "--quiet"]).arg(fixture.path("")).status().unwrap();
    assert!(git_status.success());
    assert!(create_backup(&fixture, backup_dir.path()).exists());
}

#[test]
fn restore_is_rejected_while_a_server_runs_without_its_control_socket() {
    let (fixture, backup_dir) = (ServerFixture::new(), tempfile::tempdir().unwrap());
    let server = fixture.start_server();
    let archive = create_backup(&fixture, backup_dir.path());
    let restore = ["restore", archive.to_str().unwrap(), "--replace"];
    fs::remove_file(fixture.path("state/control.sock")).unwrap();
    let message = run_rejected(&restore, &fixture.config_path(), &fixture.path("zones"));
    assert!(message.contains("stop the server"), "{message}");
    assert!(server.stop().success());
    run_ok(&restore, &fixture.config_path());
}

#[test]
fn restore_recovers_answers_verdicts_and_overrides_of_a_lost_machine() {
    let mut fixture = ServerFixture::new();
    let key = "[key.\"standby.example.com\"]\nsecret_file = \"standby.key\"\n[transfer]\nallow = [{ from = \"192.0.2.53\", key = \"standby.example.com\" }]\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{key}"));
    fixture.write_file("standby.key", "c2VjcmV0IHNlY3JldCBzZWNyZXQgc2VjcmV0IHNlY3JldCE=\n");
    fs::set_permissions(fixture.path("standby.key"), fs::Permissions::from_mode(0o600)).unwrap();
    fixture.backends[1].close();
    let server = fixture.start_warm_server();
    wait_for_verdict(&server, "sin-2", "down");
    assert_eq!(server.stop().code(), Some(0));
    let server = fixture.start_server();
    assert!(server.run_cli(&["drain", "fra", "--why", "moved"]).status.success());
    let sin_2_verdict =
        |server: &_| fetch_verdicts(server).into_iter().find(|(node, ..)| node == "sin-2").unwrap();
    wait_until("sin-2 has been down for 2s", || sin_2_verdict(&server).2 >= 2);
    let answers = [SINGAPORE, GERMANY].map(|network| resolve_play(&server, network));
    assert_eq!(answers, [["192.0.2.11"], ["192.0.2.11"]]);

    let backup_dir = tempfile::tempdir().unwrap();
    let archive = create_backup(&fixture, backup_dir.path());
    assert_eq!(file_mode(&archive), 0o600, "the backup contains keys");
    let archive_path = archive.to_str().unwrap();
    let message = run_rejected(&["backup", archive_path], &fixture.config_path(), backup_dir.path());
    assert!(message.ends_with("already exists; choose a new file name for the backup\n"), "{message}");
    let output = run_steerdns(&["restore", archive_path, "--replace"], &fixture.config_path());
    assert!(combined_output(&output).contains("stop the server"), "{}", combined_output(&output));
    let cookie = fs::read(fixture.path("state/cookie.secret")).unwrap();
    drop(server);
    for lost in ["steerdns.toml", "own.csv", "standby.key"] {
        fs::remove_file(fixture.path(lost)).unwrap();
    }
    for lost in ["zones", "state"] {
        fs::remove_dir_all(fixture.path(lost)).unwrap();
    }

    let message =
        run_ok(&["restore", archive_path, "--who", "ana", "--why", "the disk died"], &fixture.config_path());
    assert!(message.contains(" files from a backup created by steerdns "), "{message}");
    let audit = run_ok(&["audit", "--format", "json"], &fixture.config_path());
    let last: Value = serde_json::from_str(audit.lines().last().unwrap()).unwrap();
    assert_eq!((&last["who"], &last["what"]), (&"ana".into(), &"restore".into()));
    assert_eq!((&last["asked"]["why"], &last["done"]), (&"the disk died".into(), &true.into()));
    assert_eq!((file_mode(&fixture.path("standby.key")), file_mode(&fixture.path("state"))), (0o600, 0o700));
    let server = fixture.start_server();
    let (_, verdict, age_secs) = sin_2_verdict(&server);
    assert!(verdict == "down" && age_secs >= 2, "{verdict} for {age_secs} s");
    assert_eq!([SINGAPORE, GERMANY].map(|network| resolve_play(&server, network)), answers);
    assert_eq!(fetch_status(&server)["overrides"][0]["why"], "moved");
    assert_eq!(fs::read(fixture.path("state/cookie.secret")).unwrap(), cookie);
}

#[test]
fn the_certificate_and_key_are_restored_but_do_not_overwrite_existing_ones() {
    let (fixture, backup_dir) = (ServerFixture::new(), tempfile::tempdir().unwrap());
    let configure_https = |directory: &str| {
        let names = format!("certificate = \"{directory}/chain.pem\"\nkey = \"{directory}/key.pem\"\n");
        fixture.write_file(
            "steerdns.toml",
            &format!("{SERVER_TOML}[https]\nlisten = [\"127.0.0.1:0\"]\n{names}"),
        );
    };
    fs::create_dir(fixture.path("tls")).unwrap();
    let [chain, key] = ["tls/chain.pem", "tls/key.pem"].map(|name| fixture.path(name));
    configure_https("tls");
    fs::write(&chain, "a chain").unwrap();
    let incomplete = backup_dir.path().join("lacking.tar");
    let message = run_ok(&["backup", incomplete.to_str().unwrap()], &fixture.config_path());
    assert!(message.contains("skipped the TLS certificate and key"), "{message}");
    fs::write(&key, "a key").unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    let archive_path = create_backup(&fixture, backup_dir.path());
    let restore = |extra: &[&str]| {
        run_ok(&[&["restore", archive_path.to_str().unwrap()], extra].concat(), &fixture.config_path())
    };

    let remove_files =
        |lost: &[&str]| lost.iter().for_each(|name| fs::remove_file(fixture.path(name)).unwrap());
    fs::remove_dir_all(fixture.path("tls")).unwrap();
    restore(&["--replace"]);
    assert_eq!((fs::read(&chain).unwrap(), fs::read(&key).unwrap()), (b"a chain".into(), b"a key".into()));
    assert_eq!(file_mode(&key), 0o600);

    // A new machine already has its own certificate, and a script restores the rest.
    fs::write(&key, "a newer key").unwrap();
    remove_files(&["steerdns.toml", "own.csv"]);
    fs::remove_dir_all(fixture.path("zones")).unwrap();
    let message = restore(&[]);
    assert!(message.contains("key.pem`: either the certificate or key already exists"), "{message}");
    assert_eq!(fs::read(&key).unwrap(), b"a newer key");
    restore(&["--replace"]);
    assert_eq!(fs::read(&key).unwrap(), b"a key");

    // A certificate in another directory does not prevent restoring everything else.
    let other = backup_dir.path().join("tls");
    fs::rename(fixture.path("tls"), &other).unwrap();
    configure_https(other.to_str().unwrap());
    fs::remove_file(&archive_path).unwrap();
    let archive_path = create_backup(&fixture, backup_dir.path());
    fs::remove_dir_all(&other).unwrap();
    let restore = |extra: &[&str]| {
        run_ok(
            &[&["restore", "--replace", archive_path.to_str().unwrap()], extra].concat(),
            &fixture.config_path(),
        )
    };
    let message = restore(&[]);
    assert!(message.contains(&format!("--into {}", other.display())) && !other.exists(), "{message}");
    restore(&["--into", other.to_str().unwrap()]);
    assert_eq!(fs::read(other.join("key.pem")).unwrap(), b"a key");
}

#[test]
fn zones_from_git_are_restored_without_the_repository() {
    let (fixture, repository) = git_fixture();
    let one = commit_marker(&fixture, &repository, "one");
    let server = fixture.start_warm_server();
    let backup_dir = tempfile::tempdir().unwrap();
    let archive = create_backup(&fixture, backup_dir.path());
    drop(server);
    fs::remove_dir_all(fixture.path("state")).unwrap();
    fs::remove_dir_all(fixture.path("upstream")).unwrap();
    fs::remove_file(fixture.config_path()).unwrap();
    run_ok(&["restore", archive.to_str().unwrap()], &fixture.config_path());
    let server = fixture.start_server();
    assert_eq!((super::commits::query_commit(&server), query_marker(&server)), (one, "one".into()));
}

#[test]
fn restore_overwrites_only_with_replace_and_preserves_the_old_files() {
    let fixture = ServerFixture::new();
    let backup_dir = tempfile::tempdir().unwrap();
    let archive = create_backup(&fixture, backup_dir.path());
    let archive_path = archive.to_str().unwrap();
    fixture.write_file("zones/later.example.com.zone", "bad");
    let message = run_rejected(&["restore", archive_path], &fixture.config_path(), &fixture.path(""));
    assert!(message.contains(" already exists (and ") && message.contains("`--replace`"), "{message}");
    run_ok(&["restore", archive_path, "--replace"], &fixture.config_path());
    // Files that are not in the backup are moved aside, or they would be served too.
    assert!(!fixture.path("zones/later.example.com.zone").exists());
    assert_eq!(
        fs::read_to_string(fixture.path("zones/later.example.com.zone.before-restore")).unwrap(),
        "bad"
    );
    assert_eq!(
        fs::read(fixture.path("steerdns.toml.before-restore")).unwrap(),
        fs::read(fixture.config_path()).unwrap()
    );
    run_ok(&["check"], &fixture.config_path());
    let message = run_ok(&["restore", "--check", archive_path], &fixture.config_path());
    assert!(message.contains(" is valid: "), "{message}");
}

#[test]
fn a_second_restore_preserves_the_files_that_the_first_moved_aside() {
    let fixture = ServerFixture::new();
    let backup_dir = tempfile::tempdir().unwrap();
    let archive = create_backup(&fixture, backup_dir.path());
    let archive_path = archive.to_str().unwrap();
    let zone = "zones/live.example.com.zone";
    for text in ["; first\n", "; second\n", "; third\n"] {
        fixture.write_file(zone, text);
        run_ok(&["restore", archive_path, "--replace"], &fixture.config_path());
    }
    let renamed_files =
        ["", "-2", "-3"].map(|number| fixture.path(&format!("{zone}.before-restore{number}")));
    assert_eq!(
        renamed_files.map(|path| fs::read_to_string(path).unwrap()),
        ["; first\n", "; second\n", "; third\n"]
    );
}

/// Uses a signed zone, whose key files have individual names.
#[test]
fn a_backup_made_after_a_restore_can_be_restored() {
    let fixture = ServerFixture::new();
    fixture.write_file(
        "zones/live.example.com.toml",
        &signed_zone::zone_toml("sign = true\nparent = [\"127.0.0.1:9\"]"),
    );
    let backup_dir = tempfile::tempdir().unwrap();
    drop(fixture.start_server());
    let keys = || run_steerdns(&["key", "ds"], &fixture.config_path()).stdout;
    let (before, first) = (keys(), create_backup(&fixture, backup_dir.path()));
    run_ok(&["restore", first.to_str().unwrap(), "--replace"], &fixture.config_path());
    let second = backup_dir.path().join("second.tar");
    run_ok(&["backup", second.to_str().unwrap()], &fixture.config_path());
    run_ok(&["restore", second.to_str().unwrap(), "--replace"], &fixture.config_path());
    assert!(!before.is_empty() && keys() == before);
}

#[test]
fn unrelated_files_in_the_state_directory_are_neither_saved_nor_moved() {
    let fixture = ServerFixture::new();
    let backup_dir = tempfile::tempdir().unwrap();
    drop(fixture.start_server());
    fixture.write_file("state/thesis.txt", "mine");
    let archive = create_backup(&fixture, backup_dir.path());
    run_ok(&["restore", archive.to_str().unwrap(), "--replace"], &fixture.config_path());
    assert!(fixture.path("state/cookie.secret.before-restore").exists());
    assert_eq!(fs::read_to_string(fixture.path("state/thesis.txt")).unwrap(), "mine");
}

#[test]
fn an_unusable_configuration_is_neither_saved_nor_restored() {
    let fixture = ServerFixture::new();
    let backup_dir = tempfile::tempdir().unwrap();
    let archive = create_backup(&fixture, backup_dir.path());
    // On another machine, absolute paths would still refer to this machine's files.
    fixture.write_file(
        "steerdns.toml",
        &SERVER_TOML.replace("[geoip]", &format!("zones = {:?}\n[geoip]", fixture.path("zones"))),
    );
    let absolute = backup_dir.path().join("absolute.tar");
    run_ok(&["backup", absolute.to_str().unwrap()], &fixture.config_path());
    let new_config = backup_dir.path().join("new/steerdns.toml");
    let message = run_rejected(&["restore", absolute.to_str().unwrap()], &new_config, backup_dir.path());
    let expected = format!("backed up from `{}`; check for absolute paths", fixture.config_path().display());
    assert!(message.contains(&expected), "{message}");
    let message = run_ok(&["restore", archive.to_str().unwrap()], &new_config);
    assert!(
        message.contains("countries.mmdb"),
        "the restore reports that the database is not in the backup: {message}"
    );
    fs::copy(fixture.path("countries.mmdb"), backup_dir.path().join("new/countries.mmdb")).unwrap();
    run_ok(&["check"], &new_config);

    fixture.write_file("zones/live.example.com.zone", "bad");
    let bad = backup_dir.path().join("bad.tar");
    let message = run_rejected(&["backup", bad.to_str().unwrap()], &fixture.config_path(), backup_dir.path());
    assert!(message.contains("live.example.com.zone:1") && message.contains("cannot back up"), "{message}");
}

#[test]
fn restoring_to_another_directory_requires_into() {
    let (fixture, backup_dir) = (ServerFixture::new(), tempfile::tempdir().unwrap());
    let feed = backup_dir.path().join("feeds/own.csv");
    fs::create_dir(feed.parent().unwrap()).unwrap();
    fs::rename(fixture.path("own.csv"), &feed).unwrap();
    fixture.write_file("steerdns.toml", &SERVER_TOML.replace("\"own.csv\"", &format!("{feed:?}")));
    let archive = create_backup(&fixture, backup_dir.path());
    fs::remove_dir_all(feed.parent().unwrap()).unwrap();
    let archive_path = archive.to_str().unwrap();
    let message =
        run_rejected(&["restore", archive_path, "--replace"], &fixture.config_path(), backup_dir.path());
    let into = feed.parent().unwrap().to_str().unwrap();
    assert!(message.contains(&format!("add `--into {into}`")), "{message}");
    run_ok(&["restore", archive_path, "--replace", "--into", into], &fixture.config_path());
    assert!(feed.exists());
}

/// Copies an archive after `tamper` has modified its entries (name, type, contents), and recomputes the
/// manifest's checksum.
fn write_tampered_archive(
    source: &Path,
    destination: &Path,
    tamper: impl Fn(&mut Vec<(String, EntryType, Vec<u8>)>),
) {
    let mut entries = Vec::new();
    for entry in Archive::new(fs::File::open(source).unwrap()).entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = String::from_utf8(entry.path_bytes().into_owned()).unwrap();
        let mut bytes = Vec::new();
        std::io::copy(&mut entry, &mut bytes).unwrap();
        entries.push((name, EntryType::Regular, bytes));
    }
    tamper(&mut entries);
    let checksum = format!("{}  manifest.json\n", encode_hex(&Sha256::digest(&entries[0].2)));
    entries
        .iter_mut()
        .filter(|(name, ..)| name == "manifest.sha256")
        .for_each(|entry| entry.2 = checksum.clone().into());
    let mut builder = Builder::new(fs::File::create(destination).unwrap());
    for (name, kind, bytes) in entries {
        let mut header = Header::new_ustar();
        // Write the name verbatim, even if it is invalid.
        header.as_ustar_mut().unwrap().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(kind);
        header.set_link_name_literal("/etc/passwd").unwrap();
        header.set_mode(0o4755);
        header.set_size(bytes.len() as u64);
        header.set_cksum();
        builder.append(&header, &*bytes).unwrap();
    }
    builder.into_inner().unwrap().flush().unwrap();
}

fn encode_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Renames a file in both its archive entry and the manifest.
fn rename_entry(entries: &mut [(String, EntryType, Vec<u8>)], old_name: &str, new_name: &str) {
    let manifest = String::from_utf8(entries[0].2.clone()).unwrap();
    assert!(manifest.contains(old_name), "{manifest}");
    entries[0].2 = manifest.replace(old_name, new_name).into_bytes();
    entries.iter_mut().filter(|(name, ..)| name == old_name).for_each(|(name, ..)| *name = new_name.into());
}

#[test]
fn a_malicious_or_corrupt_archive_changes_nothing() {
    let (fixture, backup_dir) = (ServerFixture::new(), tempfile::tempdir().unwrap());
    let archive = create_backup(&fixture, backup_dir.path());
    let target = backup_dir.path().join("new");
    fs::create_dir(&target).unwrap();
    symlink("/etc", target.join("link")).unwrap();
    let tampered_path = backup_dir.path().join("forged.tar");
    let feed = "beside/own.csv";
    type TamperFn = Box<dyn Fn(&mut Vec<(String, EntryType, Vec<u8>)>)>;
    let rename_feed =
        |name: &'static str| -> TamperFn { Box::new(move |entries| rename_entry(entries, feed, name)) };
    let set_feed_type = |kind: EntryType| -> TamperFn {
        Box::new(move |entries| {
            entries.iter_mut().filter(|(name, ..)| name == feed).for_each(|entry| entry.1 = kind)
        })
    };
    let cases: Vec<(TamperFn, &str)> = vec![
        (rename_feed("beside/../../out"), "invalid path"),
        (rename_feed("/etc/out"), "invalid path"),
        (rename_feed("machine//etc/out"), "invalid path"),
        (rename_feed("machine/etc/out"), "outside the allowed directories"),
        (rename_feed("beside/.git/config"), "invalid path"),
        (rename_feed("beside/.ssh/authorized_keys"), "is hidden or outside"),
        (rename_feed("state/.ssh/authorized_keys"), "is hidden or outside"),
        (rename_feed("state/authorized_keys"), "configuration is invalid"),
        (rename_feed("beside/zones/other"), "configuration is invalid"),
        (rename_feed("beside/steerdns.toml"), "same destination"),
        (
            Box::new(|entries| {
                rename_entry(entries, "beside/zones/live.example.com.toml", "beside/zones/notes")
            }),
            "unexpected file",
        ),
        (set_feed_type(EntryType::Symlink), "does not match the manifest"),
        (set_feed_type(EntryType::Link), "does not match the manifest"),
        (set_feed_type(EntryType::Char), "does not match the manifest"),
        (set_feed_type(EntryType::GNUSparse), "does not match the manifest"),
        (set_feed_type(EntryType::GNULongName), "does not match the manifest"),
        (Box::new(|entries| entries[2].2[0] ^= 1), "does not match the manifest"),
        (Box::new(|entries| entries.swap(2, 3)), "does not match the manifest"),
        (Box::new(|entries| _ = entries.pop()), "is missing"),
        (Box::new(|entries| entries.push(entries[2].clone())), "not in the manifest"),
        (Box::new(|entries| _ = entries.remove(0)), "not a steerdns backup"),
        (
            Box::new(|entries| rename_entry(entries, "\"steerdns_backup\": 1", "\"steerdns_backup\": 2")),
            "version 2 (expected 1)",
        ),
        (
            Box::new(|entries| rename_entry(entries, "\"octets\": ", "\"octets\": 9999999999999")),
            "backup size limit",
        ),
    ];
    for (tamper, reason) in cases {
        write_tampered_archive(&archive, &tampered_path, tamper);
        let config = target.join("steerdns.toml");
        let message = run_rejected(&["restore", tampered_path.to_str().unwrap()], &config, &target);
        assert!(message.contains(reason), "{reason}: {message}");
    }
    // Truncate the archive at various points, and corrupt various header bytes.
    let intact = fs::read(&archive).unwrap();
    for part in 0..20 {
        let offset = intact.len() * part / 20;
        let mut corrupted = intact.clone();
        corrupted[offset / 512 * 512 + part] ^= 0x40;
        for bytes in [&intact[..offset], &corrupted] {
            fs::write(&tampered_path, bytes).unwrap();
            let plan =
                steerdns_server::backup::plan_restore(&tampered_path, &target.join("steerdns.toml"), &[]);
            // Trailing zeros, timestamps and owners do not affect the contents.
            assert!(plan.is_err() || part > 15, "{part}");
        }
    }
    assert_eq!(read_tree(&target).len(), 1, "only the symlink exists");
}

#[test]
fn file_that_is_not_a_backup_is_identified() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup.tar");
    for (bytes, advice) in [
        (&b"version https://git-lfs.github.com/spec/v1\n"[..], "`git lfs pull`"),
        (b"\x1f\x8b\x08\0", "decompress it first"),
    ] {
        fs::write(&path, bytes).unwrap();
        let message =
            run_rejected(&["restore", path.to_str().unwrap()], &dir.path().join("steerdns.toml"), dir.path());
        assert!(message.contains(advice), "{message}");
    }
}

fn list_path_keys(prefix: &str, value_type: &'static ValueType, keys: &mut Vec<String>) {
    match value_type {
        ValueType::Text("path", _) | ValueType::Secret("path", _) => keys.push(prefix[1..].to_owned()),
        ValueType::Table(table) => {
            table
                .all_keys()
                .for_each(|key| list_path_keys(&format!("{prefix}.{}", key.name), &key.value_type, keys));
        }
        ValueType::Map(_, element) => list_path_keys(&format!("{prefix}.a"), element, keys),
        ValueType::List(element) | ValueType::NonEmptyList(element) => list_path_keys(prefix, element, keys),
        ValueType::AnyOf(forms) => forms.iter().for_each(|form| list_path_keys(prefix, form, keys)),
        _ => assert!(!prefix.ends_with("file"), "{prefix} must have the type of a path"),
    }
}

#[test]
fn backup_finds_every_key_that_names_a_file() {
    let mut keys = Vec::new();
    FILES[0]
        .root
        .all_keys()
        .for_each(|key| list_path_keys(&format!(".{}", key.name), &key.value_type, &mut keys));
    assert!(keys.len() > 15, "{keys:?}");

    // The loader reads geofeeds, and `--databases` adds the databases.
    for key in keys.iter().filter(|key| !key.starts_with("geoip.")) {
        let source = SourceFile { path: "/etc/steerdns.toml".into(), text: format!("{key} = 'file'") };
        assert!(list_server_paths(&source).contains(&(key.clone(), "/etc/file".into())), "{key}");
    }
}

#[test]
fn backup_makes_a_redirected_file_private() {
    let fixture = ServerFixture::new();
    let script = "umask 022; \"$0\" backup - >backup.tar && stat -c %a backup.tar";
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", script, env!("CARGO_BIN_EXE_steerdns")]).current_dir(fixture.path(""));
    let output = shell.output().unwrap();
    assert_eq!(output.stdout, b"600\n", "{output:?}");
}

#[test]
fn backup_contains_the_shared_ca_key_or_says_that_it_does_not() {
    let fixture = ServerFixture::new();
    let fleet =
        "[fleet]\nname = 'ns1'\nca_key_file = 'ca.pem'\nlisten = '127.0.0.1:9'\npeers = ['127.0.0.1:9']\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{fleet}[dnstap]\nsocket = 'tap'\n"));
    let output = run_steerdns(&["backup", "-"], &fixture.config_path());
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && stderr.contains("ca.pem`, which") && stderr.lines().count() == 1,
        "{stderr}"
    );

    fixture.write_file("ca.pem", "a key");
    let backup_dir = tempfile::tempdir().unwrap();
    let archive = create_backup(&fixture, backup_dir.path());
    fs::remove_file(fixture.path("ca.pem")).unwrap();
    run_ok(&["restore", archive.to_str().unwrap(), "--replace"], &fixture.config_path());
    assert_eq!(fs::read(fixture.path("ca.pem")).unwrap(), b"a key");
}

/// As in a container, whose user does not own the mounted configuration.
#[test]
fn state_is_restored_without_write_access_to_an_unchanged_configuration() {
    let fixture = ServerFixture::new();
    let set_modes = |names: &[&str], mode: u32| {
        for name in names {
            fs::set_permissions(fixture.path(name), fs::Permissions::from_mode(mode)).unwrap();
        }
    };
    let run = |args: &[&str]| {
        // Another user may have no access to the binary's directory.
        let mut command = Command::new("/proc/self/fd/0");
        command.stdin(fs::File::open(env!("CARGO_BIN_EXE_steerdns")).unwrap());
        if nix::unistd::Uid::effective().is_root() {
            command.uid(65532).gid(65532);
        }
        command
            .args(args)
            .arg("--config")
            .arg(fixture.config_path())
            .current_dir(fixture.path(""))
            .output()
            .unwrap()
    };
    fs::create_dir(fixture.path("state")).unwrap();
    fs::create_dir(fixture.path("backups")).unwrap();
    fixture.write_file("state/audit.jsonl", "{\"saved\": 1}\n");
    set_modes(&["state", "backups"], 0o777);
    // Only the group may write, so the mode alone does not show that this user may not.
    set_modes(&["", "zones"], 0o575);
    let backup = run(&["backup", "backups/a.tar"]);
    assert!(backup.status.success(), "{backup:?}");
    fs::remove_file(fixture.path("state/audit.jsonl")).unwrap();

    let zone = fixture.path("zones/live.example.com.zone");
    let original = fs::read_to_string(&zone).unwrap();
    fs::write(&zone, format!("{original}; edited\n")).unwrap();
    let rejected = run(&["restore", "--replace", "backups/a.tar"]);
    assert!(combined_output(&rejected).contains("zone` differs from the backup"), "{rejected:?}");
    assert!(!rejected.status.success() && !fixture.path("state/audit.jsonl").exists());

    fs::write(&zone, original).unwrap();
    let restored = run(&["restore", "--replace", "backups/a.tar"]);
    set_modes(&["", "zones"], 0o755);
    assert!(restored.status.success(), "{restored:?}");
    assert!(fs::read_to_string(fixture.path("state/audit.jsonl")).unwrap().contains("saved"));
}
