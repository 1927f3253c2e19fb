//! BIND and NSD: views, raw files, journals, and what signing leaves in a zone.

use super::*;

const SOA_TAIL: [u8; 16] = [0, 0, 14, 16, 0, 0, 14, 16, 0, 9, 58, 128, 0, 0, 0, 60];

fn wire(name: &str) -> Vec<u8> {
    name.split('.').flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat()).collect()
}

fn soa(serial: u32) -> Vec<u8> {
    [&wire("ns1.example.com.")[..], &wire("h.example.com."), &serial.to_be_bytes(), &SOA_TAIL].concat()
}

fn counted(octets: &[u8]) -> Vec<u8> {
    [&(octets.len() as u16).to_be_bytes(), octets].concat()
}

fn numbers(numbers: &[usize]) -> Vec<u8> {
    numbers.iter().flat_map(|number| (*number as u32).to_be_bytes()).collect()
}

/// A file in the raw format with one record in each RRset.
fn raw(records: &[(&str, u8, &[u8])]) -> Vec<u8> {
    let mut file = numbers(&[2, 1, 0, 0, 0, 0]);
    for (owner, rtype, rdata) in records {
        let set =
            [vec![0, 1, 0, *rtype, 0, 0], numbers(&[60, 1]), counted(&wire(owner)), counted(rdata)].concat();
        file.extend([numbers(&[set.len() + 4]), set].concat());
    }
    file
}

/// A journal in which each step, from the serial 1 on, gives `www` the next address.
fn journal(steps: u8) -> Vec<u8> {
    let record = |owner: &str, rtype: u8, rdata: &[u8]| {
        let record = [wire(owner), vec![0, rtype, 0, 1], numbers(&[60]), counted(rdata)].concat();
        [numbers(&[record.len()]), record].concat()
    };
    let state = |step: u8| {
        [record("example.com.", 6, &soa(step.into())), record("www.example.com.", 1, &[192, 0, 2, step])]
            .concat()
    };
    let change = |step: u8| {
        let records = [state(step), state(step + 1)].concat();
        [numbers(&[records.len(), 4, step.into(), usize::from(step) + 1]), records].concat()
    };
    let changes: Vec<u8> = (1..=steps).flat_map(change).collect();
    let ends = numbers(&[1, 64, usize::from(steps) + 1, 64 + changes.len()]);
    [&b";BIND LOG V9.2\n\0"[..], &ends, &[0; 32], &changes].concat()
}

const ONE_ZONE: &[u8] = b"zone \"example.com\" { type primary; file \"db\"; };";

fn of_bind(files: &[(&str, &[u8])], view: Option<&str>) -> Result<ImportOutput, Vec<Diagnostic>> {
    let directory = laid(files);
    from_disk(
        ImportFormat::Bind,
        directory.path().join("named.conf"),
        &ImportOptions { view: view.map(Into::into), ..options() },
    )
}

#[test]
fn a_secondarys_zone_in_the_raw_format_is_read_and_a_cut_one_is_named() {
    let file = raw(&[
        ("example.com.", 6, &soa(1)),
        ("example.com.", 2, &wire("ns1.example.net.")),
        ("www.example.com.", 1, &[192, 0, 2, 80]),
        ("www.example.com.", 16, b"\x05a; \"b"),
    ]);
    let (world, _) = started(of_bind(&[("named.conf", ONE_ZONE), ("db", &file)], None));
    gets(&world, &[("www.example.com", "A", GERMAN, "192.0.2.80")]);
    assert!(answers(&world, "www.example.com", "TXT")[0].contains("a; "));
    let cut = of_bind(&[("named.conf", ONE_ZONE), ("db", &file[..file.len() - 1])], None);
    tells(&shown(&cut.unwrap_err(), DiagnosticFormat::Short), &["raw format", "named-compilezone"]);
}

#[test]
fn changes_that_are_in_the_journal_alone_are_imported() {
    let with = |serial: u8| {
        let zone = format!(
            "$TTL 60\n@ SOA ns1 h {serial} 1h 1h 1w 60\n@ NS ns1.example.net.\nwww A 192.0.2.{serial}\n"
        );
        let (world, remarks) = started(of_bind(
            &[("named.conf", ONE_ZONE), ("db", zone.as_bytes()), ("db.jnl", &journal(3))],
            None,
        ));
        (asked(&world, "www.example.com", "A", GERMAN), remarks)
    };
    let (address, remarks) = with(2);
    assert_eq!(address, "192.0.2.4");
    tells(&remarks, &["lacks 2 changes"]);
    assert_eq!(with(4), ("192.0.2.4".into(), String::new()), "the file is up to date");
    let (address, remarks) = with(9);
    assert_eq!(address, "192.0.2.9", "the file was edited since");
    tells(&remarks, &["rndc sync"]);
}

#[test]
fn two_views_of_a_zone_refuse_nothing_and_the_inner_one_is_not_published() {
    let config = b"acl all { !10.0.0.0/8; any; };\n\
        view inside { match-clients { 10.0.0.0/8; }; include \"inside.conf\"; };\n\
        view \"outside\" IN { match-clients { all; };\n\
          zone \"example.com\" { type primary; file \"out\"; allow-transfer { 192.0.2.9; }; };\n\
          zone \"example.org\" { in-view inside; }; zone \".\" { type hint; file \"in\"; }; };\n\
        view last { zone \"example.com\" { type primary; file \"in\"; }; };";
    let inside = ["example.com", "example.org", "corp.example"]
        .map(|zone| format!("zone \"{zone}\" {{ type primary; file \"in\"; }};"));
    let (inner, outer, inside) =
        (format!("{HEAD}www A 10.0.0.80\n"), format!("{HEAD}www A 192.0.2.80\n"), inside.concat());
    let files = [
        ("named.conf", &config[..]),
        ("inside.conf", inside.as_bytes()),
        ("in", inner.as_bytes()),
        ("out", outer.as_bytes()),
    ];
    let (world, remarks) = started(of_bind(&files, None));
    gets(
        &world,
        &[("www.example.com", "A", GERMAN, "192.0.2.80"), ("www.example.org", "A", GERMAN, "10.0.0.80")],
    );
    assert!(asked(&world, "www.corp.example", "A", GERMAN).starts_with("REFUSED"));
    tells(
        &remarks,
        &[
            "the view `inside` is left out",
            "`corp.example`",
            "--view inside",
            "`allow-transfer` of `example.com.`",
            "`hint`",
        ],
    );
    gets(&started(of_bind(&files, Some("inside"))).0, &[("www.example.com", "A", GERMAN, "10.0.0.80")]);
    tells(
        &shown(&of_bind(&files, Some("in")).unwrap_err(), DiagnosticFormat::Short),
        &["no view is called `in`"],
    );
}

#[test]
fn the_digest_and_the_keys_of_a_signed_zone_do_not_stay() {
    let (digest, key) = ("6A".repeat(48), "QUJD".repeat(21) + "QQ==");
    let zone = format!(
        "{HEAD}@ ZONEMD 1 1 1 (\n {digest} )\n@ DNSKEY 257 3 13 {key}\n@ CDS 0 0 0 00\n@ TYPE65534 \\# 1 00\n"
    );
    let imported = of_bind(&[("named.conf", ONE_ZONE), ("db", zone.as_bytes())], None);
    let (world, remarks) = started(imported);
    for kind in ["DNSKEY", "CDS"] {
        assert_eq!(answers(&world, "example.com", kind), [""; 0]);
    }
    tells(
        &remarks,
        &["the ZONEMD of `example.com.` is left out", "the DNSKEY of", "the CDS of", "the TYPE65534 of"],
    );
}

#[test]
fn an_origin_without_a_dot_means_to_bind_what_it_means_there_and_includes_begin_at_its_directory() {
    let config =
        b"options\n{ directory \"data\"; };\nzone \"example.com\" { type primary; file \"zones/db\"; };";
    let zone = format!("{HEAD}$ORIGIN lab\n$INCLUDE parts/lab\n");
    let files = [
        ("named.conf", &config[..]),
        ("data/zones/db", zone.as_bytes()),
        ("data/parts/lab", b"www A 192.0.2.7\na.example.net. A 192.0.2.8\n"),
    ];
    let (world, remarks) = started(of_bind(&files, None));
    gets(&world, &[("www.lab.example.com", "A", GERMAN, "192.0.2.7")]);
    tells(&remarks, &["`a.example.net.` lies outside the zone"]);
}

#[test]
fn nsds_zones_are_found_by_patterns_includes_and_its_list() {
    let config = b"server:\n  zonesdir: \"zones\"  # here\n  zonelistfile: \"list\"\n\
        pattern:\n  name: usual\n  zonefile: \"%z/%s.zone\"\n  notify: 192.0.2.9 NOKEY\ninclude: \"more/*.conf\"\n";
    let zone = format!("{HEAD}www A 192.0.2.80\n");
    let directory = laid(&[
        ("nsd.conf", config),
        (
            "more/a.conf",
            b"zone:\n\tname: \"example.com\"\n\tinclude-pattern: usual\nzone: name: example.net\n",
        ),
        ("zones/list", b"# NSD zone list\nadd example.org usual\ndel example.edu usual\n"),
        ("zones/com/example.com.zone", zone.as_bytes()),
        ("zones/org/example.org.zone", zone.as_bytes()),
    ]);
    let (world, remarks) =
        started(from_disk(ImportFormat::Nsd, directory.path().join("nsd.conf"), &options()));
    gets(
        &world,
        &[("www.example.com", "A", GERMAN, "192.0.2.80"), ("www.example.org", "A", GERMAN, "192.0.2.80")],
    );
    tells(&remarks, &["`notify` of `example.com.` and `example.org.`", "the zone `example.net` is left out"]);
}

#[test]
fn a_reverse_zone_that_is_named_after_its_network_is_one_that_clients_ask_for() {
    let zone = "$TTL 60\n@ SOA ns.example.net. h.example.net. 1 1h 1h 1w 1h\n@ NS ns.example.net.\n1 PTR a.example.net.\n";
    let (world, remarks) = started(written(ImportFormat::Bind, &[("db.192.0.2", zone)]));
    tells(&answers(&world, "1.2.0.192.in-addr.arpa", "PTR").concat(), &["a.example.net"]);
    tells(&remarks, &["the reverse zone of 192.0.2.0/24"]);
}
