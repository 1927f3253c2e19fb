//! Tests imports of configurations that were copied from another machine and still use its absolute paths.

use super::*;

/// Imports a copy of `files`, in which `$OLD` is their original directory. That directory also exists
/// locally, with a different zone at `zone_path`. Returns the address of `www` and the diagnostics.
fn import_copy(source: ImportFormat, files: &[(&str, &str)], zone_path: &str) -> (String, String) {
    let directories = [write_temp_dir(&[]), write_temp_dir(&[])];
    let old = directories[0].path().to_str().unwrap();
    for (directory, address) in directories.iter().zip(["192.0.2.2", "192.0.2.1"]) {
        let zone = format!("{ZONE_HEADER}www A {address}\n");
        for (path, text) in files.iter().chain(&[(zone_path, &*zone)]) {
            let path = directory.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text.replace("$OLD", old)).unwrap();
        }
    }
    let (sim, diagnostics) =
        serve_imported(import_from_disk(source, directories[1].path().join(files[0].0), &default_options()));
    (resolve_name(&sim, "www.example.com", "A", CLIENT_DE), diagnostics)
}

/// Files as (path, content).
type FileContents<'t> = &'t [(&'t str, &'t str)];

#[test]
fn copied_config_prefers_copied_files_to_local_ones() {
    let zone = "zone \"example.com\" { type master; file \"$OLD/zones/db\"; };";
    let copies: [(ImportFormat, FileContents<'_>, &str); 6] = [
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
    for (source, files, zone_path) in copies {
        let (address, diagnostics) = import_copy(source, files, zone_path);
        assert_eq!(address, "192.0.2.1", "{files:?}\n{diagnostics}");
        assert_contains_all(&diagnostics, &["instead of the configured directory", "--root"]);
    }
}

#[test]
fn file_that_was_not_copied_is_read_locally_unless_root_is_given() {
    let zone = |address: &str| format!("{ZONE_HEADER}www A {address}\n");
    let local = write_temp_dir(&[("db", zone("192.0.2.2").as_bytes())]);
    let path = local.path().join("db").to_str().unwrap().to_owned();
    let config = format!("zone \"example.com\" {{ type master; file \"{path}\"; }};");
    let copy = write_temp_dir(&[
        ("conf/named.conf", config.as_bytes()),
        (&format!("tree{path}"), zone("192.0.2.1").as_bytes()),
    ]);
    let import_with_root = |root: Option<PathBuf>| {
        let (sim, diagnostics) = serve_imported(import_from_disk(
            ImportFormat::Bind,
            copy.path().join("conf/named.conf"),
            &ImportOptions { root, ..default_options() },
        ));
        (resolve_name(&sim, "www.example.com", "A", CLIENT_DE), diagnostics)
    };
    let (address, diagnostics) = import_with_root(None);
    assert_eq!(address, "192.0.2.2");
    assert_contains_all(&diagnostics, &["on this machine, because no copy"]);
    assert_eq!(import_with_root(Some(copy.path().join("tree"))), ("192.0.2.1".into(), String::new()));
    assert_eq!(import_with_root(Some("/".into())), ("192.0.2.2".into(), String::new()));
}
