//! Tests zone files with typical typing and pasting errors. A file that loads keeps its records and gets a
//! note; a file that does not gets an error that names the cause.

use std::sync::Arc;

use steerdns_config::diagnostic::Severity::{self, Error, Note, Warning};
use steerdns_config::diagnostic::{SourceFile, render};
use steerdns_config::zonefile;
use steerdns_core::dns::wire::name::Name;

use crate::support::config_dir::{ConfigDir, ZONE_HEADER};

const IPV4_REVERSE_ZONE: &str = "2.0.192.in-addr.arpa";
const IPV6_REVERSE_ZONE: &str = "8.b.d.0.1.0.0.2.ip6.arpa";

/// Asserts that each case causes exactly one diagnostic. A case is the lines after the zone header, and text
/// that the diagnostic must contain.
#[track_caller]
fn assert_cases_in_zone(origin: &str, severity: Severity, cases: &[(&str, &str)]) {
    let config = ConfigDir::new("");
    for (lines, expected) in cases {
        config
            .write_file(&format!("zones/{origin}.zone"), format!("{ZONE_HEADER}{lines}\n"))
            .assert_diagnostic(severity, expected);
    }
}

#[track_caller]
fn assert_cases(severity: Severity, cases: &[(&str, &str)]) {
    assert_cases_in_zone("example.com", severity, cases);
}

/// Parses `lines` after the zone header, and returns their records as text.
fn parse_records(lines: &str) -> Vec<String> {
    let source = Arc::new(SourceFile { path: "a.zone".into(), text: format!("{ZONE_HEADER}{lines}\n") });
    let origin = Name::parse("example.com.", None).unwrap();
    let file = zonefile::parse_zone_file(&source, &origin, &mut |_, _| Err(String::new()), &mut Vec::new());
    let formatted = file.records[2..].iter().map(|record| (record, render::format_record(record)));
    formatted
        .map(|(record, (rtype, data))| format!("{} {} {rtype} {data}", record.owner, record.ttl_secs))
        .collect()
}

#[test]
fn a_target_without_its_final_dot_gets_the_name_of_the_zone_appended() {
    assert_cases(
        Note,
        &[
            ("_sip._tcp SRV 1 1 5060 sip.example.net", "(add a trailing dot: `sip.example.net.`)"),
            ("_sip._tcp SRV 1 1 5060 sip.example.com", "(add a trailing dot: `sip.example.com.`)"),
            (
                "_sip._tcp SRV 1 1 5060 sip.example.de",
                "outside this zone, add a trailing dot: `sip.example.de.`",
            ),
            ("_sip._tcp SRV 1 1 5060 sip", "`sip.example.com.` does not exist"),
            ("$ORIGIN lab\nx SRV 1 1 1 SIP.Example.NET", "`sip.example.net.`)"),
            ("@ HTTPS 1 cdn.example.net alpn=h2", "`cdn.example.net.`)"),
            ("old DNAME example.org", "`example.org.`)"),
            ("@ NAPTR 1 1 \"s\" \"SIP+D2T\" \"\" _sip._tcp.example.net", "`_sip._tcp.example.net.`)"),
            ("@ RP admin.example.net .", "RP mailbox"),
            ("@ IPSECKEY 1 3 0 gw.example.net", "`gw.example.net.`)"),
            ("* A 192.0.2.1\nwww CNAME cdn.example.net", "`cdn.example.net.`)"),
            ("* A 192.0.2.1\n@ MX 10 mail.example.com", "`mail.example.com.`)"),
        ],
    );
    assert_cases_in_zone(
        IPV4_REVERSE_ZONE,
        Note,
        &[
            ("10 PTR host.example.de", "trailing dot: `host.example.de.`"),
            ("10 PTR host", "with a trailing dot"),
        ],
    );
    assert_cases_in_zone(
        IPV6_REVERSE_ZONE,
        Note,
        &[(&format!("1{} PTR a.example.com", ".0".repeat(23)), "`a.example.com.`)")],
    );
    let soa = ZONE_HEADER.replace("SOA ns1.example.net.", "SOA ns1.example.net");
    ConfigDir::new("").write_file("zones/example.com.zone", soa).assert_diagnostic(Note, "SOA mname");
}

#[test]
fn origin_without_a_final_dot_gets_a_note() {
    assert_cases(
        Note,
        &[
            (
                "$ORIGIN lab.example.com",
                "expands to `lab.example.com.example.com.` (add a trailing dot: `lab.example.com.`)",
            ),
            ("$origin Example.COM", "add a trailing dot"),
            ("$ORIGIN example.org", "add a trailing dot"),
            ("$ORIGIN lab.example.de", "add a trailing dot"),
        ],
    );
    let included = ConfigDir::new("");
    included.write_file("zones/lab.inc", "www A 192.0.2.1\n");
    included
        .write_file("zones/example.com.zone", format!("{ZONE_HEADER}$INCLUDE lab.inc lab.example.com\n"))
        .assert_diagnostic(Note, "add a trailing dot");
}

#[test]
fn ptr_with_a_literal_address_as_its_owner_gets_a_note() {
    assert_cases_in_zone(
        IPV4_REVERSE_ZONE,
        Note,
        &[
            ("192.0.2.10 PTR a.example.", "did you mean `10.2.0.192.in-addr.arpa.`?"),
            ("10.2.0.192 PTR a.example.", "did you mean `10.2.0.192.in-addr.arpa.`?"),
        ],
    );
    assert_cases_in_zone(
        IPV6_REVERSE_ZONE,
        Note,
        &[
            (
                "2001:db8::1 PTR a.example.",
                &format!("did you mean `1{}.{IPV6_REVERSE_ZONE}.`?", ".0".repeat(23)),
            ),
            ("1.0.0 PTR a.example.", "has 11 labels"),
        ],
    );
}

#[test]
fn at_sign_within_a_name_is_literal() {
    assert_cases(
        Note,
        &[
            ("_sip._tls.@ SRV 1 1 1 sip.example.net.", "(did you mean `_sip._tls`?)"),
            ("@.example.com. TXT \"a\"", "use `@` on its own"),
            ("x SRV 1 1 1 sip.@", "(did you mean `sip`?)"),
        ],
    );
    assert_cases(Warning, &[("www CNAME web.@", "(did you mean `web`?)")]);
}

#[test]
fn address_or_url_as_a_target_name_is_reported() {
    assert_cases(
        Warning,
        &[
            ("www CNAME 192.0.2.80", "(use an A record instead: `www.example.com. A 192.0.2.80`)"),
            ("www CNAME 2001:db8::1", "use an AAAA record"),
            ("@ MX 10 192.0.2.25", "MX record must point to a name, but `192.0.2.25` is an IP address"),
            ("www CNAME https://cdn.example.net/", "without a scheme, port or path"),
        ],
    );
    assert_cases(
        Note,
        &[
            ("www CNAME 192.0.2.80.", "use an A record"),
            ("sub NS 192.0.2.53.", "is an IP address"),
            ("x SRV 1 1 1 192.0.2.1", "is an IP address"),
        ],
    );
}

#[test]
fn unquoted_text_ends_at_a_semicolon_and_loses_its_spaces() {
    assert_cases(
        Note,
        &[
            ("k TXT v=DKIM1; k=rsa; p=QUJD", "truncated after `v=DKIM1`"),
            ("_dmarc TXT v=DMARC1 ; p=none", "enclose the entire value in double quotes"),
            ("k TXT ( k=rsa;\n p=QUJD )", "truncated after `k=rsa`"),
            ("@ CAA 0 issue ca.example; account=1", "truncated after `ca.example`"),
            ("@ TXT v=spf1 mx -all", "concatenate the strings as `v=spf1mx`"),
            ("@ SPF v=spf1 -all", "concatenate the strings as `v=spf1-all`"),
            (
                "@ TXT \"v=spf1 mx\" \"include:a.example -all\"",
                "concatenate the strings as `mxinclude:a.example`",
            ),
            ("@ TXT 'v=spf1 -all'", "the quotes around this text are served as part of the value"),
        ],
    );
    assert_eq!(parse_records("k TXT v=DKIM1; k=rsa"), ["k.example.com. 3600 TXT \"v=DKIM1\""]);
}

#[test]
fn typographic_and_invisible_characters_are_reported() {
    assert_cases(
        Error,
        &[
            ("a A\u{a0}192.0.2.1", "non-breaking space (U+00A0) (replace the character with a regular space"),
            ("a\u{3000}A 192.0.2.1", "(U+3000)"),
            ("a A 192.0.2.1\u{200b}", "an invisible character (U+200B)"),
            ("$TTL\u{202f}60", "(U+202F)"),
            ("\u{feff}$TTL 60", "byte order mark"),
            ("\u{a0}", "(U+00A0)"),
            ("a A 192.0.2.1 ；web", "(replace the character with `;`)"),
            ("\u{1a}", "(U+001A)"),
        ],
    );
    assert_cases(
        Note,
        &[
            ("@ TXT “v=spf1 -all”", "the typographic quote `“` (U+201C) (use straight quotes"),
            ("@ TXT „a“", "(U+201E)"),
            ("@ CAA 0 issue «ca.example»", "(U+00AB)"),
            ("@ TXT \"v=spf1\u{a0}-all\"", "(U+00A0)"),
            ("@ TXT \"v=spf1 –all\"", "(replace the character with `-`)"),
            ("www CNAME cdn\u{ad}.example.net.", "(U+00AD)"),
        ],
    );
    assert_cases(Warning, &[("www\u{200b} A 192.0.2.1", "(U+200B)")]);
    let latin = ConfigDir::new("");
    latin.write_file("zones/example.com.zone", [ZONE_HEADER.as_bytes(), b"a A\xa0192.0.2.1\n"].concat());
    assert!(latin.load_diagnostics().1.contains("error: found a non-breaking space"));
    ConfigDir::new("watch\u{a0}= true\n")
        .assert_diagnostic(Error, "the line contains a non-breaking space (U+00A0)");
}

#[test]
fn hash_does_not_start_a_comment() {
    let expected = "does not start a comment in a zone file (use `;` to start a comment)";
    let lines = [
        "# web servers",
        "#",
        "  # файл",
        "a A 192.0.2.1 # old",
        "a A 192.0.2.1#old",
        "// 1) web",
        "/* \"web */",
        "$TTL 60 # short",
    ];
    assert_cases(Error, &lines.map(|line| (line, expected)));
    assert_cases(
        Note,
        &[
            ("#old A 192.0.2.1", "served with the owner name `#old`"),
            ("//old A 192.0.2.1", "served with the owner name"),
            ("a TXT \"b\" # c", "is part of the record"),
        ],
    );
}

#[test]
fn zone_saved_by_windows_dns_loads() {
    let stamped =
        "dc1 [AGE:3687212] 1200 A 192.0.2.9\n\t[AGE:3687213]\tAAAA 2001:db8::9\nb 60 [Aging:1] A 192.0.2.1";
    assert_cases(
        Note,
        &[(
            stamped,
            "ignoring Windows DNS timestamp; record aging is not supported (and 2 more lines like this)",
        )],
    );
    assert_eq!(
        parse_records(stamped),
        [
            "dc1.example.com. 1200 A 192.0.2.9",
            "dc1.example.com. 3600 AAAA 2001:db8::9",
            "b.example.com. 60 A 192.0.2.1"
        ]
    );
    assert_cases(
        Warning,
        &[
            ("@ 0 WINS L1 F5 C900 ( 192.0.2.1 )", "NetBIOS name lookups"),
            ("@ IN winsr L2 C900 (example.com. )", "`WINSR`"),
        ],
    );
}

#[test]
fn root_origin_in_an_exported_zone_is_diagnosed() {
    let config = ConfigDir::new("");
    let rest = "example.com. 60 NS ns1.example.net.\n";
    config.write_file("zones/example.com.zone", format!("$ORIGIN .\n@ 60 SOA a. b. 1 2 3 4 5\n{rest}"));
    config.assert_diagnostic(
        Error,
        "2:1: error: `@` refers to the DNS root because of `$ORIGIN .`, so the zone has no SOA record (use \
         `example.com.` instead)",
    );
    config
        .write_file("zones/example.com.zone", format!("example.org. 60 SOA a. b. 1 2 3 4 5\n{rest}"))
        .assert_diagnostic(Error, "use `@` for the zone apex");
    assert_cases(
        Warning,
        &[("$ORIGIN .\nwww A 192.0.2.1", "`www` expands to `www.` because of `$ORIGIN .`")],
    );
}

#[test]
fn many_notes_do_not_hide_an_error() {
    let config = ConfigDir::new("");
    config.write_file(
        &format!("zones/{IPV4_REVERSE_ZONE}.zone"),
        format!("{ZONE_HEADER}$GENERATE 1-200 $ PTR h$.example.com\n"),
    );
    let output = config.load_diagnostics().1;
    assert!(output.lines().count() == 10 && output.contains("(and 190 more lines like this)"), "{output}");
    let unquoted: String = (0..100).map(|number| format!("t{number} TXT a b\n")).collect();
    (0..11).for_each(|number| {
        _ = config.write_file(&format!("zones/a{number}.example.zone"), format!("{ZONE_HEADER}{unquoted}"))
    });
    assert!(
        config
            .write_file("zones/z.example.zone", format!("{ZONE_HEADER}a A b\n"))
            .load_diagnostics()
            .1
            .contains("z.example.zone:4:5: error")
    );
}

#[test]
fn unusual_but_intentional_records_cause_no_diagnostics() {
    let config = ConfigDir::new("");
    let forward = "sip A 192.0.2.1\n_sip._tcp SRV 1 1 1 sip\n_x._tcp SRV 0 0 0 .\nwww CNAME 192.0.2.1.sslip.io.\n@ HTTPS 1 . alpn=h2\n\
        @ TXT \"v=spf1 mx \" \"-all\" ; ttl=1\nt TXT token ; of the shop\nk TXT ( \"v=DKIM1; p=QU\"\n \"JD\" )\n\
        p TXT \"Grüße – „hier“\u{a0}#1\"\n@ CAA 0 issue \";\"\n*.us A 192.0.2.2\nc CNAME a.us\n@ RP first.last .\n\
        $ORIGIN lab\nx A 192.0.2.3\n$ORIGIN .\n$ORIGIN example.com\nexample.net A 192.0.2.4\nm CNAME example.net\n";
    config.write_file("zones/example.com.zone", format!("{ZONE_HEADER}{forward}"));
    let reverse = "1 PTR a.example.\n0/25 NS ns.example.\n2 CNAME 2.0/25\n128.25 NS ns.example.\n130 CNAME 130.128.25\nb._dns-sd._udp PTR @\n* PTR b.example.\n";
    config
        .write_file(&format!("zones/{IPV4_REVERSE_ZONE}.zone"), format!("{ZONE_HEADER}{reverse}"))
        .assert_no_diagnostics();
}
