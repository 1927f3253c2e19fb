//! Tests imports from BIND and NSD: views, raw-format zones, journals, and records left by DNSSEC signing.

use super::*;

/// The refresh, retry, expire and minimum fields of an SOA record.
const SOA_TIMERS: [u8; 16] = [0, 0, 14, 16, 0, 0, 14, 16, 0, 9, 58, 128, 0, 0, 0, 60];

fn encode_name(name: &str) -> Vec<u8> {
    name.split('.').flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat()).collect()
}

fn soa_rdata(serial: u32) -> Vec<u8> {
    [&encode_name("ns1.example.com.")[..], &encode_name("h.example.com."), &serial.to_be_bytes(), &SOA_TIMERS]
        .concat()
}

fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

fn encode_u32s(numbers: &[usize]) -> Vec<u8> {
    numbers.iter().flat_map(|number| (*number as u32).to_be_bytes()).collect()
}

/// Builds a zone file in BIND's raw format from (owner, type, RDATA), with one record per RRset.
fn build_raw_zone(records: &[(&str, u8, &[u8])]) -> Vec<u8> {
    let mut file = encode_u32s(&[2, 1, 0, 0, 0, 0]);
    for (owner, rtype, rdata) in records {
        let set = [
            vec![0, 1, 0, *rtype, 0, 0],
            encode_u32s(&[60, 1]),
            length_prefixed(&encode_name(owner)),
            length_prefixed(rdata),
        ]
        .concat();
        file.extend([encode_u32s(&[set.len() + 4]), set].concat());
    }
    file
}

/// Builds a BIND journal that starts at serial 1. Each step gives `www` the next address.
fn build_journal(steps: u8) -> Vec<u8> {
    let record = |owner: &str, rtype: u8, rdata: &[u8]| {
        let record =
            [encode_name(owner), vec![0, rtype, 0, 1], encode_u32s(&[60]), length_prefixed(rdata)].concat();
        [encode_u32s(&[record.len()]), record].concat()
    };
    let state = |step: u8| {
        [
            record("example.com.", 6, &soa_rdata(step.into())),
            record("www.example.com.", 1, &[192, 0, 2, step]),
        ]
        .concat()
    };
    let change = |step: u8| {
        let records = [state(step), state(step + 1)].concat();
        [encode_u32s(&[records.len(), 4, step.into(), usize::from(step) + 1]), records].concat()
    };
    let changes: Vec<u8> = (1..=steps).flat_map(change).collect();
    let positions = encode_u32s(&[1, 64, usize::from(steps) + 1, 64 + changes.len()]);
    [&b";BIND LOG V9.2\n\0"[..], &positions, &[0; 32], &changes].concat()
}

const ONE_ZONE_CONF: &[u8] = b"zone \"example.com\" { type primary; file \"db\"; };";

/// Writes `files` to a temporary directory and imports its named.conf, selecting `view` if given.
fn import_bind(files: &[(&str, &[u8])], view: Option<&str>) -> Result<ImportOutput, Vec<Diagnostic>> {
    let directory = write_temp_dir(files);
    import_from_disk(
        ImportFormat::Bind,
        directory.path().join("named.conf"),
        &ImportOptions { view: view.map(Into::into), ..default_options() },
    )
}

#[test]
fn raw_format_zone_is_imported_and_a_truncated_one_is_reported() {
    let file = build_raw_zone(&[
        ("example.com.", 6, &soa_rdata(1)),
        ("example.com.", 2, &encode_name("ns1.example.net.")),
        ("www.example.com.", 1, &[192, 0, 2, 80]),
        ("www.example.com.", 16, b"\x05a; \"b"),
    ]);
    let (sim, _) = serve_imported(import_bind(&[("named.conf", ONE_ZONE_CONF), ("db", &file)], None));
    assert_answers(&sim, &[("www.example.com", "A", CLIENT_DE, "192.0.2.80")]);
    assert!(query_records(&sim, "www.example.com", "TXT")[0].contains("a; "));
    let truncated = import_bind(&[("named.conf", ONE_ZONE_CONF), ("db", &file[..file.len() - 1])], None);
    assert_contains_all(
        &render_diagnostics(&truncated.unwrap_err(), DiagnosticFormat::Short),
        &["raw format", "named-compilezone"],
    );
}

#[test]
fn changes_only_in_the_journal_are_imported() {
    let import_at_serial = |serial: u8| {
        let zone = format!(
            "$TTL 60\n@ SOA ns1 h {serial} 1h 1h 1w 60\n@ NS ns1.example.net.\nwww A 192.0.2.{serial}\n"
        );
        let (sim, diagnostics) = serve_imported(import_bind(
            &[("named.conf", ONE_ZONE_CONF), ("db", zone.as_bytes()), ("db.jnl", &build_journal(3))],
            None,
        ));
        (resolve_name(&sim, "www.example.com", "A", CLIENT_DE), diagnostics)
    };
    let (address, diagnostics) = import_at_serial(2);
    assert_eq!(address, "192.0.2.4");
    assert_contains_all(&diagnostics, &["contains 2 changes"]);
    assert_eq!(import_at_serial(4), ("192.0.2.4".into(), String::new()), "the file is up to date");
    let (address, diagnostics) = import_at_serial(9);
    assert_eq!(address, "192.0.2.9", "the file was edited since");
    assert_contains_all(&diagnostics, &["rndc sync"]);
}

#[test]
fn zone_in_two_views_is_imported_without_the_internal_view() {
    let config = b"acl all { !10.0.0.0/8; any; };\n\
        view inside { match-clients { 10.0.0.0/8; }; include \"inside.conf\"; };\n\
        view \"outside\" IN { match-clients { all; };\n\
          zone \"example.com\" { type primary; file \"out\"; allow-transfer { 192.0.2.9; }; };\n\
          zone \"example.org\" { in-view inside; }; zone \".\" { type hint; file \"in\"; }; };\n\
        view last { zone \"example.com\" { type primary; file \"in\"; }; };";
    let inside = ["example.com", "example.org", "corp.example"]
        .map(|zone| format!("zone \"{zone}\" {{ type primary; file \"in\"; }};"));
    let (inner, outer, inside) = (
        format!("{ZONE_HEADER}www A 10.0.0.80\n"),
        format!("{ZONE_HEADER}www A 192.0.2.80\n"),
        inside.concat(),
    );
    let files = [
        ("named.conf", &config[..]),
        ("inside.conf", inside.as_bytes()),
        ("in", inner.as_bytes()),
        ("out", outer.as_bytes()),
    ];
    let (sim, diagnostics) = serve_imported(import_bind(&files, None));
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "192.0.2.80"),
            ("www.example.org", "A", CLIENT_DE, "10.0.0.80"),
        ],
    );
    assert!(resolve_name(&sim, "www.corp.example", "A", CLIENT_DE).starts_with("REFUSED"));
    assert_contains_all(
        &diagnostics,
        &[
            "view `inside`, which defines",
            "`corp.example`",
            "--view inside",
            "`allow-transfer` is not imported for `example.com.`",
            "`hint`",
        ],
    );
    assert_answers(
        &serve_imported(import_bind(&files, Some("inside"))).0,
        &[("www.example.com", "A", CLIENT_DE, "10.0.0.80")],
    );
    assert_contains_all(
        &render_diagnostics(&import_bind(&files, Some("in")).unwrap_err(), DiagnosticFormat::Short),
        &["unknown view `in`"],
    );
}

#[test]
fn zonemd_and_keys_of_a_signed_zone_are_omitted() {
    let (digest, key) = ("6A".repeat(48), "QUJD".repeat(21) + "QQ==");
    let zone = format!(
        "{ZONE_HEADER}@ ZONEMD 1 1 1 (\n {digest} )\n@ DNSKEY 257 3 13 {key}\n@ CDS 0 0 0 00\n@ TYPE65534 \\# 1 00\n"
    );
    let imported = import_bind(&[("named.conf", ONE_ZONE_CONF), ("db", zone.as_bytes())], None);
    let (sim, diagnostics) = serve_imported(imported);
    for kind in ["DNSKEY", "CDS"] {
        assert_eq!(query_records(&sim, "example.com", kind), [""; 0]);
    }
    assert_contains_all(
        &diagnostics,
        &[
            "ZONEMD record for `example.com.` is not imported",
            "the DNSKEY record for",
            "the CDS record for",
            "the TYPE65534 record for",
        ],
    );
}

#[test]
fn relative_origin_and_include_paths_follow_bind_semantics() {
    let config =
        b"options\n{ directory \"data\"; };\nzone \"example.com\" { type primary; file \"zones/db\"; };";
    let zone = format!("{ZONE_HEADER}$ORIGIN lab\n$INCLUDE parts/lab\n");
    let files = [
        ("named.conf", &config[..]),
        ("data/zones/db", zone.as_bytes()),
        ("data/parts/lab", b"www A 192.0.2.7\na.example.net. A 192.0.2.8\n"),
    ];
    let (sim, diagnostics) = serve_imported(import_bind(&files, None));
    assert_answers(&sim, &[("www.lab.example.com", "A", CLIENT_DE, "192.0.2.7")]);
    assert_contains_all(&diagnostics, &["`a.example.net.` is outside zone"]);
}

#[test]
fn nsd_zones_are_found_through_patterns_includes_and_the_zone_list() {
    let config = b"server:\n  zonesdir: \"zones\"  # here\n  zonelistfile: \"list\"\n\
        pattern:\n  name: usual\n  zonefile: \"%z/%s.zone\"\n  notify: 192.0.2.9 NOKEY\ninclude: \"more/[!.]*.con[f]\"\n";
    let zone = format!("{ZONE_HEADER}www A 192.0.2.80\n");
    let directory = write_temp_dir(&[
        ("nsd.conf", config),
        (
            "more/a.conf",
            b"zone:\n\tname: \"example.com\"\n\tinclude-pattern: usual\nzone: name: example.net\n",
        ),
        ("zones/list", b"# NSD zone list\nadd example.org usual\ndel example.edu usual\n"),
        ("zones/com/example.com.zone", zone.as_bytes()),
        ("zones/org/example.org.zone", zone.as_bytes()),
    ]);
    let (sim, diagnostics) = serve_imported(import_from_disk(
        ImportFormat::Nsd,
        directory.path().join("nsd.conf"),
        &default_options(),
    ));
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "192.0.2.80"),
            ("www.example.org", "A", CLIENT_DE, "192.0.2.80"),
        ],
    );
    assert_contains_all(
        &diagnostics,
        &[
            "`notify` is not imported for `example.com.` and `example.org.`",
            "zone `example.net` is not imported",
        ],
    );
}

#[test]
fn zone_file_named_after_a_network_becomes_its_reverse_zone() {
    let zone = "$TTL 60\n@ SOA ns.example.net. h.example.net. 1 1h 1h 1w 1h\n@ NS ns.example.net.\n1 PTR a.example.net.\n";
    let (sim, diagnostics) = serve_imported(import_in_memory(ImportFormat::Bind, &[("db.192.0.2", zone)]));
    assert_contains_all(&query_records(&sim, "1.2.0.192.in-addr.arpa", "PTR").concat(), &["a.example.net"]);
    assert_contains_all(&diagnostics, &["reverse zone for 192.0.2.0/24"]);
}

#[test]
fn doubtful_zone_name_from_a_file_name_is_reported() {
    let records = "$TTL 60\n@ SOA ns.example.net. h.example.net. 1 1h 1h 1w 1h\n@ NS ns.example.net.\n";
    let named = format!("$ORIGIN example.com.\n{records}");
    for (file, zone, guess) in [
        ("db.cosi", records, Some("`cosi.`")),
        ("zone.txt", records, Some("`zone.txt.`")),
        ("example.com.bind", records, Some("`example.com.bind.`")),
        ("db.example.com", records, None),
        ("example.de.zone", records, None),
        ("db.cosi", named.as_str(), None),
    ] {
        let imported = import_in_memory(ImportFormat::Bind, &[(file, zone)]).unwrap();
        let diagnostics = render_diagnostics(&imported.diagnostics, DiagnosticFormat::Short);
        match guess {
            Some(guess) => assert_contains_all(&diagnostics, &[guess, "`$ORIGIN`"]),
            None => assert!(imported.diagnostics.is_empty(), "{file}: {diagnostics}"),
        }
    }
}

#[test]
fn zone_file_without_an_soa_record_is_not_mistaken_for_powerdns_settings() {
    let errors =
        import_in_memory(ImportFormat::Bind, &[("example.com.zone", "www 60 A 192.0.2.1\n")]).unwrap_err();
    let text = render_diagnostics(&errors, DiagnosticFormat::Short);
    assert!(text.contains("SOA record") && !text.contains("pdnsutil"), "{text}");

    let errors = import_in_memory(ImportFormat::Pdns, &[("pdns.conf", "local-port=53\n")]).unwrap_err();
    assert_contains_all(&render_diagnostics(&errors, DiagnosticFormat::Short), &["pdnsutil"]);
}
