//! `steerdns backup` and `steerdns restore`: a whole recovery, and forged archives.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use sha2::{Digest, Sha256};
use tar::{Archive, Builder, EntryType, Header};

use super::following::{commit, which, world as world_of_repository};
use crate::support::served::{steerdns, until};
use crate::support::signed;
use crate::support::site::{GERMANY, SERVER, SINGAPORE, World, played, status, until_held, verdicts};

fn words(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// The output of a successful command.
fn good(words_of: &[&str], config: &Path) -> String {
    let output = steerdns(words_of, config);
    assert!(output.status.success(), "{words_of:?}: {}", words(&output));
    words(&output)
}

/// The error of a command that fails and changes nothing in a directory.
fn refused(words_of: &[&str], config: &Path, directory: &Path) -> String {
    let before = everything(directory);
    let output = steerdns(words_of, config);
    assert_eq!(output.status.code(), Some(1), "{words_of:?}: {}", words(&output));
    assert_eq!(everything(directory), before, "{words_of:?}");
    words(&output)
}

/// All files and directories below a directory, with their contents.
fn everything(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let (mut found, mut open) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten() {
            let path = entry.unwrap().path();
            found.push((path.clone(), fs::read(&path).unwrap_or_default()));
            if path.is_dir() && !path.is_symlink() {
                open.push(path);
            }
        }
    }
    found.sort();
    found
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// A backup of this world in another directory.
fn backup(world: &World, elsewhere: &Path) -> PathBuf {
    let to = elsewhere.join("backup.tar");
    good(&["backup", to.to_str().unwrap()], &world.config());
    to
}

/// Most operators keep their files in a working tree.
#[test]
fn a_backup_is_made_in_a_working_tree_too() {
    let (world, elsewhere) = (World::new(), tempfile::tempdir().unwrap());
    let made = Command::new("git").args(["init", "--quiet"]).arg(world.path("")).status().unwrap();
    assert!(made.success());
    assert!(backup(&world, elsewhere.path()).exists());
}

#[test]
fn a_machine_that_is_lost_comes_back_with_its_answers_verdicts_and_overrides() {
    let mut world = World::new();
    let key = "[key.\"standby.example.com\"]\nsecret_file = \"standby.key\"\n[transfer]\nallow = [{ from = \"192.0.2.53\", key = \"standby.example.com\" }]\n";
    world.write("steerdns.toml", &format!("{SERVER}{key}"));
    world.write("standby.key", "c2VjcmV0IHNlY3JldCBzZWNyZXQgc2VjcmV0IHNlY3JldCE=\n");
    fs::set_permissions(world.path("standby.key"), fs::Permissions::from_mode(0o600)).unwrap();
    world.backends[1].close();
    let served = world.serve_warm();
    until_held(&served, "sin-2", "down");
    assert_eq!(served.stop().code(), Some(0));
    let served = world.serve();
    assert!(served.run(&["drain", "fra", "--why", "moved"]).status.success());
    let down = |served: &_| verdicts(served).into_iter().find(|(node, ..)| node == "sin-2").unwrap();
    until("it is down for a while", || down(&served).2 >= 2);
    let answers = [SINGAPORE, GERMANY].map(|network| played(&served, network));
    assert_eq!(answers, [["192.0.2.11"], ["192.0.2.11"]]);

    let elsewhere = tempfile::tempdir().unwrap();
    let to = backup(&world, elsewhere.path());
    assert_eq!(mode(&to), 0o600, "there are keys in it");
    let from = to.to_str().unwrap();
    let said = refused(&["backup", from], &world.config(), elsewhere.path());
    assert!(said.ends_with("exists already: a backup needs a new file\n"), "{said}");
    let said = steerdns(&["restore", from, "--replace"], &world.config());
    assert!(words(&said).contains("a server runs with `state = "), "{}", words(&said));
    let cookie = fs::read(world.path("state/cookie.secret")).unwrap();
    drop(served);
    for lost in ["steerdns.toml", "own.csv", "standby.key"] {
        fs::remove_file(world.path(lost)).unwrap();
    }
    for lost in ["zones", "state"] {
        fs::remove_dir_all(world.path(lost)).unwrap();
    }

    let said = good(&["restore", from, "--who", "ana", "--why", "the disk died"], &world.config());
    assert!(said.contains(" files are restored, saved by steerdns "), "{said}");
    let audit = good(&["audit", "--format", "json"], &world.config());
    let last: Value = serde_json::from_str(audit.lines().last().unwrap()).unwrap();
    assert_eq!((&last["who"], &last["what"]), (&"ana".into(), &"restore".into()));
    assert_eq!((&last["asked"]["why"], &last["done"]), (&"the disk died".into(), &true.into()));
    assert_eq!((mode(&world.path("standby.key")), mode(&world.path("state"))), (0o600, 0o700));
    let served = world.serve();
    let (_, verdict, age_s) = down(&served);
    assert!(verdict == "down" && age_s >= 2, "{verdict} for {age_s} s");
    assert_eq!([SINGAPORE, GERMANY].map(|network| played(&served, network)), answers);
    assert_eq!(status(&served)["overrides"][0]["why"], "moved");
    assert_eq!(fs::read(world.path("state/cookie.secret")).unwrap(), cookie);
}

#[test]
fn the_certificate_comes_back_with_its_key_but_not_over_another_one() {
    let (world, elsewhere) = (World::new(), tempfile::tempdir().unwrap());
    let https = |directory: &str| {
        let names = format!("certificate = \"{directory}/chain.pem\"\nkey = \"{directory}/key.pem\"\n");
        world.write("steerdns.toml", &format!("{SERVER}[https]\nlisten = [\"127.0.0.1:0\"]\n{names}"));
    };
    fs::create_dir(world.path("tls")).unwrap();
    let [chain, key] = ["tls/chain.pem", "tls/key.pem"].map(|name| world.path(name));
    https("tls");
    fs::write(&chain, "a chain").unwrap();
    let lacking = elsewhere.path().join("lacking.tar");
    let said = good(&["backup", lacking.to_str().unwrap()], &world.config());
    assert!(said.contains("the certificate of `[https]` and its key are not in it"), "{said}");
    fs::write(&key, "a key").unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    let from = backup(&world, elsewhere.path());
    let restore =
        |more: &[&str]| good(&[&["restore", from.to_str().unwrap()], more].concat(), &world.config());

    let lose = |lost: &[&str]| lost.iter().for_each(|name| fs::remove_file(world.path(name)).unwrap());
    fs::remove_dir_all(world.path("tls")).unwrap();
    restore(&["--replace"]);
    assert_eq!((fs::read(&chain).unwrap(), fs::read(&key).unwrap()), (b"a chain".into(), b"a key".into()));
    assert_eq!(mode(&key), 0o600);

    // A new machine has a certificate of its own already, and a script restores the rest.
    fs::write(&key, "a newer key").unwrap();
    lose(&["steerdns.toml", "own.csv"]);
    fs::remove_dir_all(world.path("zones")).unwrap();
    let said = restore(&[]);
    assert!(said.contains("key.pem` is not restored"), "{said}");
    assert_eq!(fs::read(&key).unwrap(), b"a newer key");
    restore(&["--replace"]);
    assert_eq!(fs::read(&key).unwrap(), b"a key");

    // One in another directory is no reason to refuse everything else.
    let other = elsewhere.path().join("tls");
    fs::rename(world.path("tls"), &other).unwrap();
    https(other.to_str().unwrap());
    fs::remove_file(&from).unwrap();
    let from = backup(&world, elsewhere.path());
    fs::remove_dir_all(&other).unwrap();
    let restore = |more: &[&str]| {
        good(&[&["restore", "--replace", from.to_str().unwrap()], more].concat(), &world.config())
    };
    let said = restore(&[]);
    assert!(said.contains(&format!("--into {}", other.display())) && !other.exists(), "{said}");
    restore(&["--into", other.to_str().unwrap()]);
    assert_eq!(fs::read(other.join("key.pem")).unwrap(), b"a key");
}

#[test]
fn zones_of_a_repository_come_back_without_it() {
    let (world, repository) = world_of_repository();
    let one = commit(&world, &repository, "one");
    let served = world.serve_warm();
    let elsewhere = tempfile::tempdir().unwrap();
    let to = backup(&world, elsewhere.path());
    drop(served);
    fs::remove_dir_all(world.path("state")).unwrap();
    fs::remove_dir_all(world.path("upstream")).unwrap();
    fs::remove_file(world.config()).unwrap();
    good(&["restore", to.to_str().unwrap()], &world.config());
    let served = world.serve();
    assert_eq!((super::commits::told(&served), which(&served)), (one, "one".into()));
}

#[test]
fn nothing_is_replaced_unless_that_is_wanted_and_then_nothing_is_lost() {
    let world = World::new();
    let elsewhere = tempfile::tempdir().unwrap();
    let to = backup(&world, elsewhere.path());
    let from = to.to_str().unwrap();
    world.write("zones/later.example.com.zone", "bad");
    let said = refused(&["restore", from], &world.config(), &world.path(""));
    assert!(said.contains(" exists already (and ") && said.contains("`--replace`"), "{said}");
    good(&["restore", from, "--replace"], &world.config());
    // Files that are not in the backup would be served, too.
    assert!(!world.path("zones/later.example.com.zone").exists());
    assert_eq!(fs::read_to_string(world.path("zones/later.example.com.zone.before-restore")).unwrap(), "bad");
    assert_eq!(
        fs::read(world.path("steerdns.toml.before-restore")).unwrap(),
        fs::read(world.config()).unwrap()
    );
    good(&["check"], &world.config());
    let said = good(&["restore", "--check", from], &world.config());
    assert!(said.contains(" is sound: "), "{said}");
}

#[test]
fn a_second_restore_keeps_what_the_first_put_aside() {
    let world = World::new();
    let elsewhere = tempfile::tempdir().unwrap();
    let to = backup(&world, elsewhere.path());
    let from = to.to_str().unwrap();
    let zone = "zones/live.example.com.zone";
    for text in ["; first\n", "; second\n", "; third\n"] {
        world.write(zone, text);
        good(&["restore", from, "--replace"], &world.config());
    }
    let aside = ["", "-2", "-3"].map(|number| world.path(&format!("{zone}.before-restore{number}")));
    assert_eq!(aside.map(|path| fs::read_to_string(path).unwrap()), ["; first\n", "; second\n", "; third\n"]);
}

/// Of a signed zone, whose keys are files of their own names.
#[test]
fn a_backup_from_after_a_restore_can_be_restored_too() {
    let world = World::new();
    world.write("zones/live.example.com.toml", &signed::toml("sign = true\nparent = [\"127.0.0.1:9\"]"));
    let elsewhere = tempfile::tempdir().unwrap();
    drop(world.serve());
    let keys = || steerdns(&["key", "ds"], &world.config()).stdout;
    let (before, first) = (keys(), backup(&world, elsewhere.path()));
    good(&["restore", first.to_str().unwrap(), "--replace"], &world.config());
    let second = elsewhere.path().join("second.tar");
    good(&["backup", second.to_str().unwrap()], &world.config());
    good(&["restore", second.to_str().unwrap(), "--replace"], &world.config());
    assert!(!before.is_empty() && keys() == before);
}

#[test]
fn what_is_not_the_servers_own_in_its_state_directory_is_neither_saved_nor_put_aside() {
    let world = World::new();
    let elsewhere = tempfile::tempdir().unwrap();
    drop(world.serve());
    world.write("state/thesis.txt", "mine");
    let to = backup(&world, elsewhere.path());
    good(&["restore", to.to_str().unwrap(), "--replace"], &world.config());
    assert!(world.path("state/cookie.secret.before-restore").exists());
    assert_eq!(fs::read_to_string(world.path("state/thesis.txt")).unwrap(), "mine");
}

#[test]
fn what_no_server_could_start_with_is_neither_saved_nor_restored() {
    let world = World::new();
    let elsewhere = tempfile::tempdir().unwrap();
    let to = backup(&world, elsewhere.path());
    // Absolute paths: on another machine they would refer to this one's files.
    world.write(
        "steerdns.toml",
        &SERVER.replace("[geoip]", &format!("zones = {:?}\n[geoip]", world.path("zones"))),
    );
    let absolute = elsewhere.path().join("absolute.tar");
    good(&["backup", absolute.to_str().unwrap()], &world.config());
    let new = elsewhere.path().join("new/steerdns.toml");
    let said = refused(&["restore", absolute.to_str().unwrap()], &new, elsewhere.path());
    let was = format!("it was `{}`: does it name files from the root on?", world.config().display());
    assert!(said.contains(&was), "{said}");
    let said = good(&["restore", to.to_str().unwrap()], &new);
    assert!(
        said.contains("countries.mmdb"),
        "databases are no part of a backup, and whoever restores it reads so: {said}"
    );
    fs::copy(world.path("countries.mmdb"), elsewhere.path().join("new/countries.mmdb")).unwrap();
    good(&["check"], &new);

    world.write("zones/live.example.com.zone", "bad");
    let bad = elsewhere.path().join("bad.tar");
    let said = refused(&["backup", bad.to_str().unwrap()], &world.config(), elsewhere.path());
    assert!(said.contains("live.example.com.zone:1") && said.contains("are not saved"), "{said}");
}

#[test]
fn files_come_to_no_other_directory_unless_that_is_allowed() {
    let (world, elsewhere) = (World::new(), tempfile::tempdir().unwrap());
    let feed = elsewhere.path().join("feeds/own.csv");
    fs::create_dir(feed.parent().unwrap()).unwrap();
    fs::rename(world.path("own.csv"), &feed).unwrap();
    world.write("steerdns.toml", &SERVER.replace("\"own.csv\"", &format!("{feed:?}")));
    let to = backup(&world, elsewhere.path());
    fs::remove_dir_all(feed.parent().unwrap()).unwrap();
    let from = to.to_str().unwrap();
    let said = refused(&["restore", from, "--replace"], &world.config(), elsewhere.path());
    let into = feed.parent().unwrap().to_str().unwrap();
    assert!(said.contains(&format!("add `--into {into}`")), "{said}");
    good(&["restore", from, "--replace", "--into", into], &world.config());
    assert!(feed.exists());
}

/// Writes an archive whose entries (name, kind, octets) `change` has modified, with a matching checksum in the manifest.
fn forged(from: &Path, to: &Path, change: impl Fn(&mut Vec<(String, EntryType, Vec<u8>)>)) {
    let mut entries = Vec::new();
    for entry in Archive::new(fs::File::open(from).unwrap()).entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = String::from_utf8(entry.path_bytes().into_owned()).unwrap();
        let mut octets = Vec::new();
        std::io::copy(&mut entry, &mut octets).unwrap();
        entries.push((name, EntryType::Regular, octets));
    }
    change(&mut entries);
    let sum = format!("{}  manifest.json\n", hex(&Sha256::digest(&entries[0].2)));
    entries
        .iter_mut()
        .filter(|(name, ..)| name == "manifest.sha256")
        .for_each(|entry| entry.2 = sum.clone().into());
    let mut builder = Builder::new(fs::File::create(to).unwrap());
    for (name, kind, octets) in entries {
        let mut header = Header::new_ustar();
        // The name is written unchanged, valid or not.
        header.as_ustar_mut().unwrap().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(kind);
        header.set_link_name_literal("/etc/passwd").unwrap();
        header.set_mode(0o4755);
        header.set_size(octets.len() as u64);
        header.set_cksum();
        builder.append(&header, &*octets).unwrap();
    }
    builder.into_inner().unwrap().flush().unwrap();
}

fn hex(octets: &[u8]) -> String {
    octets.iter().map(|octet| format!("{octet:02x}")).collect()
}

/// Renames a file in its entry and in the manifest.
fn renamed(entries: &mut [(String, EntryType, Vec<u8>)], from: &str, to: &str) {
    let manifest = String::from_utf8(entries[0].2.clone()).unwrap();
    assert!(manifest.contains(from), "{manifest}");
    entries[0].2 = manifest.replace(from, to).into_bytes();
    entries.iter_mut().filter(|(name, ..)| name == from).for_each(|(name, ..)| *name = to.into());
}

#[test]
fn an_archive_that_somebody_made_for_harm_or_that_is_damaged_changes_nothing() {
    let (world, elsewhere) = (World::new(), tempfile::tempdir().unwrap());
    let to = backup(&world, elsewhere.path());
    let target = elsewhere.path().join("new");
    fs::create_dir(&target).unwrap();
    symlink("/etc", target.join("link")).unwrap();
    let forged_path = elsewhere.path().join("forged.tar");
    let feed = "beside/own.csv";
    type Change = Box<dyn Fn(&mut Vec<(String, EntryType, Vec<u8>)>)>;
    let named = |name: &'static str| -> Change { Box::new(move |entries| renamed(entries, feed, name)) };
    let of_kind = |kind: EntryType| -> Change {
        Box::new(move |entries| {
            entries.iter_mut().filter(|(name, ..)| name == feed).for_each(|entry| entry.1 = kind)
        })
    };
    let cases: Vec<(Change, &str)> = vec![
        (named("beside/../../out"), "which no backup does"),
        (named("/etc/out"), "which no backup does"),
        (named("machine//etc/out"), "which no backup does"),
        (named("machine/etc/out"), "is of another directory"),
        (named("beside/.git/config"), "which no backup does"),
        (named("beside/.ssh/authorized_keys"), "is of another directory, or hidden"),
        (named("state/.ssh/authorized_keys"), "is of another directory, or hidden"),
        (named("state/authorized_keys"), "no server could start with it"),
        (named("beside/zones/other"), "no server could start with it"),
        (named("beside/steerdns.toml"), "come to the same place"),
        (
            Box::new(|entries| renamed(entries, "beside/zones/live.example.com.toml", "beside/zones/notes")),
            "which its steerdns.toml does not lead to",
        ),
        (of_kind(EntryType::Symlink), "is not what the manifest says"),
        (of_kind(EntryType::Link), "is not what the manifest says"),
        (of_kind(EntryType::Char), "is not what the manifest says"),
        (of_kind(EntryType::GNUSparse), "is not what the manifest says"),
        (of_kind(EntryType::GNULongName), "is not what the manifest says"),
        (Box::new(|entries| entries[2].2[0] ^= 1), "is not what the manifest says"),
        (Box::new(|entries| entries.swap(2, 3)), "is not what the manifest says"),
        (Box::new(|entries| _ = entries.pop()), "is missing"),
        (Box::new(|entries| entries.push(entries[2].clone())), "holds more than the manifest says"),
        (Box::new(|entries| _ = entries.remove(0)), "it is no backup of steerdns"),
        (
            Box::new(|entries| renamed(entries, "\"steerdns_backup\": 1", "\"steerdns_backup\": 2")),
            "of version 2, not 1",
        ),
        (
            Box::new(|entries| renamed(entries, "\"octets\": ", "\"octets\": 9999999999999")),
            "larger than any backup",
        ),
    ];
    for (change, why) in cases {
        forged(&to, &forged_path, change);
        let config = target.join("steerdns.toml");
        let said = refused(&["restore", forged_path.to_str().unwrap()], &config, &target);
        assert!(said.contains(why), "{why}: {said}");
    }
    // Truncates the archive anywhere, and changes any octet of a header.
    let whole = fs::read(&to).unwrap();
    for part in 0..20 {
        let at = whole.len() * part / 20;
        let mut changed = whole.clone();
        changed[at / 512 * 512 + part] ^= 0x40;
        for octets in [&whole[..at], &changed] {
            fs::write(&forged_path, octets).unwrap();
            let plan =
                steerdns::server::backup::plan_restore(&forged_path, &target.join("steerdns.toml"), &[]);
            // Trailing zeros, times and owners do not affect the contents.
            assert!(plan.is_err() || part > 15, "{part}");
        }
    }
    assert_eq!(everything(&target).len(), 1, "the link alone");
}
