//! Configurations that were copied from another machine, and name their files by its paths.

use super::*;

/// Imports a copy of `files`, in which `$OLD` is the directory that they had. This machine has that directory, too, with another zone.
fn copy(peer: ImportFormat, files: &[(&str, &str)], zone_at: &str) -> (String, String) {
    let directories = [laid(&[]), laid(&[])];
    let old = directories[0].path().to_str().unwrap();
    for (directory, address) in directories.iter().zip(["192.0.2.2", "192.0.2.1"]) {
        let zone = format!("{HEAD}www A {address}\n");
        for (path, text) in files.iter().chain(&[(zone_at, &*zone)]) {
            let path = directory.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text.replace("$OLD", old)).unwrap();
        }
    }
    let (world, remarks) = started(from_disk(peer, directories[1].path().join(files[0].0), &options()));
    (asked(&world, "www.example.com", "A", GERMAN), remarks)
}

/// The paths and texts of files.
type Texts<'t> = &'t [(&'t str, &'t str)];

#[test]
fn a_copied_configuration_does_not_take_this_machines_files() {
    let zone = "zone \"example.com\" { type master; file \"$OLD/zones/db\"; };";
    let copies: [(ImportFormat, Texts<'_>, &str); 6] = [
        (ImportFormat::Bind, &[("named.conf", "include \"$OLD/local\";"), ("local", zone)], "zones/db"),
        (
            ImportFormat::Bind,
            &[(
                "etc/bind/named.conf",
                "options { directory \"$OLD/var/bind\"; };\nzone \"example.com\" { file \"db\"; };",
            )],
            "var/bind/db",
        ),
        (
            ImportFormat::Pdns,
            &[("pdns.conf", "include-dir=$OLD/d"), ("d/a.conf", "bind-config=$OLD/named"), ("named", zone)],
            "zones/db",
        ),
        (
            ImportFormat::Knot,
            &[
                ("knot.conf", "include: $OLD/d/*.conf"),
                ("d/a.conf", "zone:\n  - domain: example.com\n    storage: $OLD/z"),
            ],
            "z/example.com.zone",
        ),
        (
            ImportFormat::Nsd,
            &[("nsd.conf", "server:\n zonesdir: $OLD/z\nzone:\n name: example.com\n zonefile: db")],
            "z/db",
        ),
        (
            ImportFormat::Gdnsd,
            &[
                ("config", "$include{$OLD/more}"),
                ("more", "options => {}"),
                ("zones/example.com", "$INCLUDE $OLD/parts/all\n"),
            ],
            "parts/all",
        ),
    ];
    for (peer, files, zone_at) in copies {
        let (address, remarks) = copy(peer, files, zone_at);
        assert_eq!(address, "192.0.2.1", "{files:?}\n{remarks}");
        tells(&remarks, &["beside it", "--root"]);
    }
}

#[test]
fn a_file_that_was_not_copied_is_this_machines_and_root_says_where_the_old_ones_are() {
    let zone = |address: &str| format!("{HEAD}www A {address}\n");
    let own = laid(&[("db", zone("192.0.2.2").as_bytes())]);
    let path = own.path().join("db").to_str().unwrap().to_owned();
    let config = format!("zone \"example.com\" {{ type master; file \"{path}\"; }};");
    let copy = laid(&[
        ("conf/named.conf", config.as_bytes()),
        (&format!("tree{path}"), zone("192.0.2.1").as_bytes()),
    ]);
    let with = |root: Option<PathBuf>| {
        let (world, remarks) = started(from_disk(
            ImportFormat::Bind,
            copy.path().join("conf/named.conf"),
            &ImportOptions { root, ..options() },
        ));
        (asked(&world, "www.example.com", "A", GERMAN), remarks)
    };
    let (address, remarks) = with(None);
    assert_eq!(address, "192.0.2.2");
    tells(&remarks, &["read from this machine"]);
    assert_eq!(with(Some(copy.path().join("tree"))), ("192.0.2.1".into(), String::new()));
    assert_eq!(with(Some("/".into())), ("192.0.2.2".into(), String::new()));
}
