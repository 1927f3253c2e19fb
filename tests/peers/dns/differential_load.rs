//! Loads the same zone files with NSD, Knot, BIND and steerdns, and checks that all accept or reject them and
//! parse them identically. Requires nsd-checkzone, kzonecheck and named-compilezone.

use crate::support::report_missing;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::seeded_rng::SeededRng;
use steerdns_config::diagnostic::Severity;
use steerdns_config::zonefile;
use steerdns_config::zonefile::encoding::decode_zone_file;
use steerdns_core::dns::wire::name::Name;

const ORIGIN: &str = "example.com.";

/// The first lines of every short case.
const ZONE_HEADER: &str = "$TTL 3600\n@ SOA ns1 host 1 2 3 4 5\n@ NS ns1\nns1 A 192.0.2.1\n";

/// Which programs accept a zone file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AcceptedBy {
    steerdns: bool,
    nsd: bool,
    knot: bool,
    bind: bool,
}

const ALL: AcceptedBy = AcceptedBy { steerdns: true, nsd: true, knot: true, bind: true };
const NONE: AcceptedBy = AcceptedBy { steerdns: false, nsd: false, knot: false, bind: false };

/// Lines that all programs accept after the zone header.
const ACCEPTED_BY_ALL: &[&str] = &[
    "a CAA 0 issue ca.example",
    "a IN 60 A 192.0.2.1",
    "a 60 IN A 192.0.2.1",
    "a 1h30m A 192.0.2.1",
    "a 1W2D3H4M5S A 192.0.2.1",
    "$ttl 1d",
    "$ORIGIN sub.example.com.\na A 192.0.2.1\n@ TXT x",
    "$origin sub.example.com.\na MX 1 b",
    "a TYPE1 192.0.2.1",
    "a TYPE1 \\# 4 01020304",
    "a A \\# 4 01020304",
    "a TYPE999 \\# 2 01 02",
    "a TYPE999 \\# 0",
    "a MX \\# 3 000a00",
    "a SRV \\# 7 00000000000000",
    "a AAAA ::ffff:1.2.3.4",
    "a AAAA 1:2:3:4:5:6:7::",
    "a TXT \"\"",
    "a TXT \"a\" \"b\" c",
    "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx A 192.0.2.1",
    "a CNAME b\na CNAME b",
    "a CNAME b\na CNAME B",
    "a DNAME b\na A 192.0.2.1",
    "*.a DNAME b",
    "a KEY 256 3 5 AQPSKmynfzW4kyBv015MUG2DeIQ3",
    "a HINFO x y",
    "a SRV 0 0 0 .",
    "a NAPTR 1 1 \"\" \"\" \"\" .",
    "a NAPTR 1 1 \"U\" \"x\" \"!^.*$!y!\" .",
    "a NS ns1\na DS 1 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118",
    "a DNSKEY 256 3 RSASHA256 AwEAAQ==",
    "@ CDS 0 0 0 00",
    "@ CDNSKEY 0 3 0 AA==",
    "a CAA 0 issue \"\"",
    "a HTTPS 0 . alpn=h2",
    "a HTTPS 1 . key65535=a",
    "a HTTPS 1 . key9=abc",
    "a HTTPS 1 . key667=\"a b\"",
    "a HTTPS 1 . key667",
    "a HTTPS 1 . key3=80",
    "a SVCB 0 b",
    "a LOC 42 N 71 W 0",
    "a URI 1 1 \"foo\"",
    "a URI 1 1 \"\"",
    "a SPF v=spf1",
    "a RP . .",
    "a AFSDB 1 b",
    "a APL 1:192.0.2.0/24",
    "a CSYNC 1 3 A NS",
    "a CERT PKIX 1 1 abcd",
    "a DHCID AAIBY2/AuCccgoJbsaxcQc9TUapptP69lOjxfNuVAA2kjEA=",
    "a OPENPGPKEY AA==",
    "a IPSECKEY 10 1 2 192.0.2.38 AQNRU3mG7TVTO2BkR47usntb102uFJtugbo6BSGvgqt4AQ==",
    "a IPSECKEY 10 0 2 . AQNRU3mG7TVTO2BkR47usntb102uFJtugbo6BSGvgqt4AQ==",
    "a EUI48 00-00-5e-00-53-2a",
    "a NID 10 0014:4fff:ff20:ee64",
    "a L64 10 2001:0DB8:1140:1000",
    "a TYPE65535 \\# 0",
    "d NS ns.d\nns.d A 192.0.2.1\nx.d TXT hidden",
    "d NS ns1\nd TXT x",
    "a TXT \\; x",
    "a TXT (;\n\"a\"\n)",
    "a TXT \"\\\"\\\\ \\;\" \\\"x",
    "a TXT caf\\195\\169",
    "\\065 A 192.0.2.1",
    "\\000 A 192.0.2.1",
    "a\\.b A 192.0.2.1",
    "\\@ TXT x",
    "@ TXT x",
    "* A 192.0.2.1",
    "*.*.a A 192.0.2.1",
    "a.*.b A 192.0.2.1",
    "a_b A 192.0.2.1",
    "a CNAME @",
    "a CNAME .",
    "a CNAME a",
    "a a 192.0.2.1",
    "a in a 192.0.2.1",
    "A A 192.0.2.1\na A 192.0.2.1",
    "a ( A\n192.0.2.1\n)",
    "a A 192.0.2.1 ; c ( \" ",
    "a 0 A 192.0.2.1",
    "a 2147483647 A 192.0.2.1",
    "a 60 A 192.0.2.1\na 30 A 192.0.2.2",
    "1 A 192.0.2.1",
    "IN A 192.0.2.1",
    "a IN TXT IN",
    "TXT TXT TXT",
    "60 60 IN A 192.0.2.1",
    "a TXT x\n\tTXT y\n  TXT z",
    "\tA 192.0.2.9",
    "a MX 10 b.\na PTR c",
    "a SRV 1 2 3 B.Example.COM.",
    "a HTTPS \\# 3 000100",
    "a HTTPS \\# 9 000100000300020050",
    "a LOC \\# 16 00121613804000008040000000989680",
    "a TYPE731 \\# 4 dead beef",
    "a TXT \\# 3 02 61 62",
];

/// Lines that all programs reject after the zone header.
const REJECTED_BY_ALL: &[&str] = &[
    "a 60 60 A 192.0.2.1",
    "a IN IN A 192.0.2.1",
    "a CH A 192.0.2.1",
    "a CLASS3 TXT x",
    "a 1x A 192.0.2.1",
    "$TTL",
    "$TTL 1 2",
    "$ORIGIN",
    "$FOO x",
    "a TYPE999 foo",
    "a TYPE999 \\#",
    "a A 192.0.2.1 extra",
    "a A",
    "a",
    "a IN",
    "a MX 10",
    "a MX ten b",
    "a AAAA 1::2::3",
    "a AAAA fe80::1%eth0",
    "a A 192.0.2.010",
    "a A 192.0.2",
    "a A 192.0.2.256",
    "a TXT",
    "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx A 192.0.2.1",
    "a..b A 192.0.2.1",
    ".a A 192.0.2.1",
    "a CNAME b\na A 192.0.2.1",
    "a A 192.0.2.1\na CNAME b",
    "a CNAME b\na CNAME c",
    "a CNAME b\na TXT x",
    "a CNAME b\na DNSKEY 257 3 13 AwEAAQ==",
    "a DNAME b\na CNAME c",
    "a DNAME b\na DNAME c",
    "@ DNAME example.net.",
    "a HINFO x",
    "a HINFO x y z",
    "a SRV 0 0 0",
    "a TLSA 3 1 1 abc",
    "a TLSA 3 1 1",
    "a TLSA 3 1 1 xyz",
    "a TLSA PKIX-TA SPKI SHA2-256 abcd",
    "a SSHFP 1 1",
    "a DS 1 5 1",
    "a DNSKEY 256 3 8 AwEAAQ",
    "a DNSKEY 256 3 8",
    "a CAA 0 issue",
    "a HTTPS 1 . alpn=h2 alpn=h3",
    "a HTTPS 1 . foo=bar",
    "a HTTPS 1 . mandatory=alpn",
    "a HTTPS 1 . mandatory=mandatory",
    "a HTTPS 1 . mandatory=alpn,alpn alpn=h2",
    "a HTTPS 1 . no-default-alpn=x alpn=h2",
    "a HTTPS 1 . port=99999",
    "a HTTPS 1 . port",
    "a HTTPS 1 . alpn",
    "a HTTPS 1 . alpn=\"\"",
    "a HTTPS 1 . ipv4hint=1.2.3",
    "a HTTPS 1 . ipv4hint=::1",
    "a HTTPS 1 . ipv6hint=1.2.3.4",
    "a HTTPS 1 . key65536=a",
    "a HTTPS 1 . ech=x",
    "a HTTPS 1 . ALPN=h2",
    "a HTTPS 1",
    "a LOC 42 N 71 W",
    "a LOC 42.5 N 71 W 0",
    "a LOC 42 21 43.9525 N 71 W 0",
    "a URI 1 1",
    "a RP a",
    "a APL 1:192.0.2.0/33",
    "a APL 3:192.0.2.0/24",
    "a EUI48 00-00-5e-00-53",
    "a AXFR \\# 0",
    "a ANY \\# 0",
    "a TXT ; x",
    "a TXT a )",
    "a TXT \"a",
    "$INCLUDE /nonexistent",
];

/// Lines on which the four programs differ: the reason for our behavior, and the programs that accept each
/// line.
const KNOWN_DIFFERENCES: &[(&str, &[(&str, &str)])] = &[
    (
        "RFC 1035 §5.1 quotes only character-strings; like NSD, steerdns also accepts quoted numbers and addresses",
        &[("nsd", "a MX 10 \"mail\""), ("us nsd", "a A \"192.0.2.1\""), ("us nsd", "a MX \"10\" b")],
    ),
    ("an owner may be quoted; Knot rejects that", &[("us nsd bind", "\"b\" A 192.0.2.1")]),
    (
        "a quote ends a token and starts another string; RFC 1035 needs no space in between, but Knot does",
        &[
            ("us nsd bind", "a TXT ab\"cd\""),
            ("us nsd bind", "a TXT \"ab\"\"cd\""),
            ("us nsd bind", "a TXT google-site-verification=\"abc def\""),
            ("us nsd bind", "a TXT v=DKIM1\\;p=\"AAAA\" x"),
        ],
    ),
    (
        "RFC 3597 §5 allows numeric classes; Knot supports only mnemonics",
        &[("us nsd bind", "a CLASS1 A 192.0.2.1")],
    ),
    (
        "NSD treats a trailing number without a unit as seconds; Knot and BIND reject it",
        &[("us nsd", "a 1h30 A 192.0.2.1")],
    ),
    ("RFC 1035 allows a relative $ORIGIN; NSD and Knot do not", &[("us bind", "$ORIGIN sub")]),
    (
        "data of a known type must be well formed (RFC 3597 §5), or clients would receive malformed records",
        &[
            ("knot", "a A \\# 3 010203"),
            ("knot", "a A \\# 5 0102030405"),
            ("nsd", "a TYPE999 \\# 3 0102"),
            ("nsd", "a MX \\# 4 000ac000"),
            ("nsd", "a TXT \\# 0"),
            ("nsd knot", "a TXT \\# 2 0561"),
            ("nsd", "a DS \\# 4 00010501"),
            ("knot", "a AAAA \\# 15 000000000000000000000000000000"),
            ("nsd knot", "a HTTPS \\# 8 0001000003000150"),
            ("nsd knot", "a LOC \\# 15 001216138040000080400000009896"),
            ("nsd", "a TYPE65280 \\# 1 0"),
            ("knot", "a SOA \\# 22 0000 00000001 00000001 00000001 00000001 00000001"),
        ],
    ),
    (
        "a number that overflows its field is an error; NSD truncates it",
        &[
            ("nsd", "a MX 65536 b"),
            ("nsd", "a TLSA +3 1 1 abcd"),
            ("nsd", "a MX -1 b"),
            ("nsd", "a CAA 256 issue x"),
            ("nsd", "a SVCB 65536 b"),
            ("nsd", "a 4294967296 A 192.0.2.1"),
            ("nsd", "a LOC 42 N 71 W -100000.01m"),
        ],
    ),
    (
        "a string longer than 255 bytes is an error (RFC 1035 §3.3); Knot splits it",
        &[(
            "knot",
            "a TXT xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
        )],
    ),
    (
        "an out-of-zone record is skipped with a warning, as in Knot and BIND; NSD rejects it",
        &[
            ("us knot bind", "x.example.org. A 192.0.2.1"),
            ("us knot bind", "ns.example.net. A 192.0.2.1\n  A 192.0.2.2\na A 192.0.2.3"),
            ("us knot bind", "www. A 192.0.2.1"),
        ],
    ),
    ("RFC 6672 §2.4 forbids names below a DNAME; BIND hides them", &[("bind", "a DNAME b\nx.a A 192.0.2.1")]),
    (
        "RFC 6672 §2.3 forbids DNAME together with NS below the apex; in NSD, BIND and steerdns the delegation wins",
        &[("us nsd bind", "a DNAME b\na NS ns1")],
    ),
    (
        "a zone has one SOA, at its apex; an identical copy is an ordinary duplicate",
        &[
            ("knot", "@ SOA ns1 host 2 2 3 4 5"),
            ("us knot bind", "@ SOA ns1 host 1 2 3 4 5"),
            ("knot", "a SOA ns1 host 1 2 3 4 5"),
        ],
    ),
    (
        "precomputed signatures cannot be valid for steered answers",
        &[
            (
                "nsd knot bind",
                "a RRSIG A 5 3 86400 20300322173103 20030220173103 2642 example.com. oJB1W6WNGv+ldvQ3WDG0MQkg5IEhjRip8WTr",
            ),
            ("nsd knot bind", "a NSEC b A"),
            ("nsd knot bind", "@ NSEC3PARAM 1 0 12 aabbccdd"),
            ("nsd bind", "a NXT b A MX"),
        ],
    ),
    (
        "BIND checks what NSD and Knot leave to the client: NAPTR regexps, fingerprint and digest lengths, unquoted URIs",
        &[
            ("us nsd knot", "a NAPTR 1 1 U x y ."),
            ("us nsd knot", "a SSHFP 1 1 ab cd"),
            ("us nsd knot", "a URI 1 1 foo"),
            ("us nsd knot", "a ZONEMD 1 1 1 abcd"),
        ],
    ),
    ("Knot and BIND validate the length of DS digests", &[("us nsd", "a NS ns1\na DS 1 5 1 abcd")]),
    ("only BIND supports mnemonics for DNSKEY flags", &[("bind", "a DNSKEY ZONE 3 8 AwEAAQ==")]),
    (
        "a CAA tag is alphanumeric (RFC 8659 §4.1); like Knot, steerdns accepts an empty tag",
        &[("knot", "a CAA 0 is-sue x"), ("us knot", "a CAA 0 \"\" x")],
    ),
    (
        "the peers only partly support RFC 9460: ohttp (RFC 9540), dohpath (RFC 9461), numeric keys and quoted values",
        &[
            ("us nsd knot", "a HTTPS 1 . no-default-alpn"),
            ("us nsd knot", "a HTTPS 1 . key01=a"),
            ("us nsd bind", "a HTTPS 1 . dohpath=/dns-query{?dns}"),
            ("nsd", "a HTTPS 1 . dohpath=/x"),
            ("us", "a HTTPS 1 . ohttp"),
            ("us knot bind", "a HTTPS 1 . key3=\\001\\187"),
            ("us bind", "a HTTPS 1 . alpn=\"h2\"port=1"),
        ],
    ),
    (
        "an empty protocol and a quoted key are not valid SvcParams (RFC 9460 §2.1, §7.1.1)",
        &[("nsd", "a HTTPS 1 . alpn=h2,,h3"), ("nsd", "a HTTPS 1 . \"alpn=h2\"")],
    ),
    (
        "latitude is at most 90 degrees, and minutes and seconds are below 60; NSD does not check this, and Knot checks only whole degrees",
        &[
            ("nsd", "a LOC 91 N 1 E 0"),
            ("nsd knot", "a LOC 90 0 1 N 1 E 0"),
            ("nsd", "a LOC 42 60 N 1 E 0"),
            ("nsd", "a LOC 42 N 71 W 0m 1m 1m 1m 1m"),
        ],
    ),
    ("hemispheres are case-insensitive, as in NSD", &[("us nsd", "a LOC 42 n 71 w 0")]),
    (
        "RFC 6742 §2.1.3 allows omitting leading zeros; Knot does not",
        &[("us nsd bind", "a NID 10 14:4fff:ff20:ee64")],
    ),
    (
        "an IPSECKEY with algorithm 0 has no key (RFC 4025 §2.6); BIND requires one",
        &[("us nsd knot", "a IPSECKEY 10 0 0 .")],
    ),
    ("NULL is a type that Knot does not store", &[("us nsd bind", "a NULL \\# 1 00")]),
    (
        "meta types cannot appear in a zone (RFC 6895 §3.1)",
        &[("nsd", "a OPT \\# 0"), ("knot", "a TYPE0 \\# 0"), ("nsd knot", "a TYPE200 \\# 0")],
    ),
    (
        "obsolete types, which Knot does not parse",
        &[
            ("us nsd bind", "a NSAP 0x47.0005.80.005a00.0000.0001.e133.ffffff000161.00"),
            ("us nsd bind", "a WKS 1.2.3.4 6 80"),
            ("us nsd bind", "a WKS 1.2.3.4 TCP ( smtp domain )"),
            ("us nsd bind", "a DLV 1 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118"),
            ("us nsd bind", "a MB b"),
        ],
    ),
    (
        "missing glue is a warning in steerdns and an error in kzonecheck",
        &[("us nsd bind", "b NS b"), ("us nsd bind", "d NS ns.d")],
    ),
    (
        "parentheses must be closed, and quotes on the same line; an escape is one character or three digits up to 255 (RFC 1035 §5.1)",
        &[("nsd", "a TXT ( \"a\""), ("nsd", "a TXT \"a\nb\""), ("nsd", "a TXT \\256"), ("nsd", "a TXT \\1x")],
    ),
    ("only BIND supports nested parentheses", &[("bind", "a TXT ( \"a\" ( \"b\" ) )")]),
    (
        "non-ASCII bytes are literal; Knot requires escapes",
        &[("us nsd bind", "a TXT café"), ("us nsd bind", "café A 192.0.2.1")],
    ),
    ("a parenthesis may open before the owner in BIND", &[("us bind", "( a A 192.0.2.1 )")]),
    (
        "a TTL above 2^31 - 1 is an error (RFC 2181 §8); the peers silently replace it, each differently",
        &[("nsd knot bind", "a 2147483648 A 192.0.2.1")],
    ),
    ("$GENERATE is a BIND extension", &[("us bind", "$GENERATE 1-3 h$ A 192.0.2.$")]),
    (
        "Windows line endings are accepted; Knot rejects carriage returns",
        &[("us nsd bind", "a A 192.0.2.1\r")],
    ),
];

/// Lines that a peer accepts but parses differently: the line, the peer, and the reason.
const PARSED_DIFFERENTLY: &[(&str, &str, &str)] = &[(
    "a HTTPS 1 . key3=80",
    "NSD",
    "`key3` is the generic form of `port`, so its value is raw bytes (RFC 9460 §2.1); NSD parses a number",
)];

/// Returns whether the peers' zone checkers are installed, and reports those that are missing.
fn are_checkers_installed() -> bool {
    let absent: Vec<&str> = ["nsd-checkzone", "kzonecheck", "named-compilezone"]
        .into_iter()
        .filter(|program| Command::new(program).arg("-V").output().is_err())
        .collect();
    if absent.is_empty() {
        return true;
    }
    report_missing(&format!("{} (Debian: nsd, knot-dnssecutils, bind9-utils)", absent.join(", ")));
    false
}

/// A record in a comparable form: owner, type, TTL, data.
type RecordRow = (String, u16, u32, Vec<u8>);

/// Parses a zone file with steerdns. Returns whether it is accepted, its sorted records, and the diagnostic
/// messages.
fn load_with_steerdns(path: &str, bytes: &[u8]) -> (bool, Vec<RecordRow>, String) {
    let source = |path: &str, bytes: &[u8]| Ok(decode_zone_file(path, bytes.to_vec())?.0);
    let (source, mut diagnostics) =
        (source(path, bytes).unwrap_or_else(|message: String| panic!("{message}")), Vec::new());
    let mut include = |included: &str, including_file: &str| {
        let path = Path::new(including_file).parent().expect("a file has a parent directory").join(included);
        let bytes = std::fs::read(&path).map_err(|error| error.to_string())?;
        Ok(decode_zone_file(&path.to_string_lossy(), bytes)?.0)
    };
    let zone = zonefile::parse_zone_file(
        &source,
        &Name::parse(ORIGIN, None).unwrap(),
        &mut include,
        &mut diagnostics,
    );
    assert_eq!(zone.records.len(), zone.spans.len());
    let accepted = !diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Error);
    let mut rows: Vec<RecordRow> = zone
        .records
        .iter()
        // The peers print names in RDATA in the case of their first occurrence.
        .map(|record| {
            (record.owner.to_string(), record.rtype, record.ttl_secs, record.rdata.to_ascii_lowercase())
        })
        .collect();
    rows.sort();
    let messages =
        diagnostics.iter().map(|diagnostic| diagnostic.message.clone()).collect::<Vec<_>>().join("\n  ");
    (accepted, rows, messages)
}

/// Runs the zone checkers of NSD, Knot and BIND.
struct ZoneCheckers {
    dir: tempfile::TempDir,
}

impl ZoneCheckers {
    fn new() -> Option<ZoneCheckers> {
        are_checkers_installed().then(|| ZoneCheckers { dir: tempfile::tempdir().unwrap() })
    }

    fn write_zone_file(&self, text: impl AsRef<[u8]>) -> PathBuf {
        let path = self.dir.path().join("example.com.zone");
        std::fs::write(&path, text.as_ref()).unwrap();
        path
    }

    /// Returns NSD's dump of the zone, or `None` if NSD rejects it.
    fn load_with_nsd(&self, path: &Path) -> Option<String> {
        run_checker(Command::new("nsd-checkzone").arg("-p").arg(ORIGIN).arg(path))
    }

    fn is_accepted_by_knot(&self, path: &Path) -> bool {
        run_checker(Command::new("kzonecheck").args(["-d", "off", "-o", ORIGIN]).arg(path)).is_some()
    }

    /// Returns BIND's dump of the zone, or `None` if BIND rejects it.
    fn load_with_bind(&self, path: &Path) -> Option<String> {
        let mut bind = Command::new("named-compilezone");
        run_checker(bind.args(["-q", "-i", "local", "-k", "ignore", "-o", "-", ORIGIN]).arg(path))
    }

    /// Returns which peers accept the file, and the zone dumps of NSD and BIND if they accept it.
    fn load_with_peers(&self, path: &Path) -> (AcceptedBy, Vec<(&'static str, String)>) {
        let (nsd, bind) = (self.load_with_nsd(path), self.load_with_bind(path));
        let accepted = AcceptedBy {
            steerdns: false,
            nsd: nsd.is_some(),
            knot: self.is_accepted_by_knot(path),
            bind: bind.is_some(),
        };
        let dumps = [("NSD", nsd), ("BIND", bind)];
        (accepted, dumps.into_iter().filter_map(|(program, dump)| Some((program, dump?))).collect())
    }

    /// Loads `path` with all programs and returns which of them accept it. Adds each deviation from
    /// `expected` and each difference in records to `errors`.
    fn load_and_compare(
        &self,
        path: &Path,
        text: &str,
        expected: Option<AcceptedBy>,
        errors: &mut Vec<String>,
    ) -> AcceptedBy {
        let (steerdns, rows, messages) =
            load_with_steerdns(&path.to_string_lossy(), &std::fs::read(path).unwrap());
        let our_messages = messages.clone();
        let has_default_ttl = text.lines().any(|line| line.to_lowercase().starts_with("$ttl"));
        let (accepted, dumps) = self.load_with_peers(path);
        let accepted = AcceptedBy { steerdns, ..accepted };
        let snippet = text.strip_prefix(ZONE_HEADER).unwrap_or(text).trim_end();
        if expected.is_some_and(|expected| expected != accepted) {
            errors.push(format!("{accepted:?}: {snippet}\n  {messages}"));
        }
        for (program, dump) in dumps.into_iter().filter(|_| steerdns) {
            // If an RRset has several TTLs, we use the lowest, NSD keeps all, and BIND picks one. Without
            // `$TTL`, BIND and steerdns follow RFC 1035 and the SOA, while NSD uses one hour.
            let compare_ttls = !our_messages.contains("different TTLs")
                && !our_messages.contains("duplicate ")
                && (program == "BIND" || has_default_ttl);
            let (is_parsed, theirs, messages) = load_with_steerdns("dump.zone", dump.as_bytes());
            if !is_parsed {
                errors.push(format!("cannot parse {program}'s dump of: {snippet}\n  {messages}"));
            } else if !are_records_equal(&rows, &theirs, compare_ttls)
                && !PARSED_DIFFERENTLY.iter().any(|(case, peer, _)| *case == snippet && *peer == program)
            {
                let (ours, theirs) = (subtract_records(&rows, &theirs), subtract_records(&theirs, &rows));
                errors.push(format!(
                    "{program} parses this differently: {snippet}\n  ours   {ours:?}\n  theirs {theirs:?}"
                ));
            }
        }
        accepted
    }
}

/// Returns whether both lists have the same records. TTLs are ignored unless `compare_ttls` is set.
fn are_records_equal(ours: &[RecordRow], theirs: &[RecordRow], compare_ttls: bool) -> bool {
    let row = |(owner, rtype, ttl_secs, rdata): &RecordRow| {
        (owner.clone(), *rtype, compare_ttls.then_some(*ttl_secs), rdata.clone())
    };
    let sorted = |rows: &[RecordRow]| {
        let mut rows: Vec<_> = rows.iter().map(row).collect();
        rows.sort();
        rows
    };
    sorted(ours) == sorted(theirs)
}

fn subtract_records(from: &[RecordRow], excluded: &[RecordRow]) -> Vec<RecordRow> {
    from.iter().filter(|row| !excluded.contains(row)).cloned().collect()
}

/// Runs a checker and returns its standard output, or `None` if it fails.
///
/// The checker runs in the directory of the zone file, its last argument, because NSD and BIND look for
/// included files there.
fn run_checker(command: &mut Command) -> Option<String> {
    let path = command.get_args().last().map(|path| Path::new(path).to_path_buf())?;
    let output = command.current_dir(path.parent()?).output().expect("the checker is installed");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn prepend_header(case: &str) -> String {
    format!("{ZONE_HEADER}{case}\n")
}

fn assert_no_differences(errors: &[String]) {
    assert!(errors.is_empty(), "{} differences:\n{}", errors.len(), errors.join("\n"));
}

#[test]
fn steerdns_accepts_and_rejects_the_same_lines_as_all_peers() {
    let Some(checkers) = ZoneCheckers::new() else { return };
    let mut errors = Vec::new();
    for (cases, expected) in [(ACCEPTED_BY_ALL, ALL), (REJECTED_BY_ALL, NONE)] {
        for case in cases {
            let text = prepend_header(case);
            checkers.load_and_compare(&checkers.write_zone_file(&text), &text, Some(expected), &mut errors);
        }
    }
    assert_no_differences(&errors);
}

#[test]
fn differences_between_parsers_match_the_known_list() {
    let Some(checkers) = ZoneCheckers::new() else { return };
    let mut errors = Vec::new();
    for (reason, cases) in KNOWN_DIFFERENCES {
        assert!(!reason.is_empty());
        for (acceptors, case) in *cases {
            let accepts = |name: &str| acceptors.split(' ').any(|acceptor| acceptor == name);
            let expected = AcceptedBy {
                steerdns: accepts("us"),
                nsd: accepts("nsd"),
                knot: accepts("knot"),
                bind: accepts("bind"),
            };
            let text = prepend_header(case);
            checkers.load_and_compare(&checkers.write_zone_file(&text), &text, Some(expected), &mut errors);
        }
    }
    assert_no_differences(&errors);
}

/// steerdns loads everything that two of NSD, Knot and BIND load, except signatures and values that are
/// invalid for their type.
#[test]
fn lines_accepted_by_two_peers_are_accepted_with_few_exceptions() {
    let exceptions: Vec<&str> = KNOWN_DIFFERENCES
        .iter()
        .flat_map(|(_, cases)| *cases)
        .filter(|(acceptors, _)| !acceptors.starts_with("us") && acceptors.contains(' '))
        .map(|(_, case)| case.split(' ').nth(1).unwrap())
        .collect();
    assert_eq!(
        exceptions,
        ["TXT", "HTTPS", "LOC", "RRSIG", "NSEC", "NSEC3PARAM", "NXT", "LOC", "TYPE200", "2147483648"]
    );
}

#[test]
fn sample_zone_files_parse_as_in_bind_and_nsd() {
    let Some(checkers) = ZoneCheckers::new() else { return };
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/zones");
    let mut errors = Vec::new();
    for entry in std::fs::read_dir(&folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "zone") {
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        let accepted = checkers.load_and_compare(&path, &text, None, &mut errors);
        // The first line of a file lists the peers that accept it.
        let others =
            text.lines().next().and_then(|line| line.strip_prefix("; taken by ")).unwrap_or("nsd knot bind");
        let accepts = |name: &str| others.split(' ').any(|acceptor| acceptor == name);
        let expected =
            AcceptedBy { steerdns: true, nsd: accepts("nsd"), knot: accepts("knot"), bind: accepts("bind") };
        if accepted != expected {
            errors.push(format!("{}: {accepted:?}, expected {expected:?}", path.display()));
        }
    }
    assert_no_differences(&errors);
}

/// Generates a random zone with frequent conflicts: few names, and all types that exclude other types.
fn random_conflicting_zone(rng: &mut SeededRng) -> String {
    let mut zone = ZONE_HEADER.to_string();
    for _ in 0..rng.next_below(8) {
        let owner = rng.choose(&["a", "b", "x.a", "y.x.a", "*.b", "B", "@", "c.example.com.", "\\097", " "]);
        let ttl = rng.choose(&["", "60", "1h", "IN", "1d IN", "in 7"]);
        let target = rng.choose(&["a", "b", "ns1", "x.a", "example.net."]);
        let data = match rng.next_below(9) {
            0 | 1 => "A 192.0.2.7".to_string(),
            2 => "AAAA 2001:db8::7".to_string(),
            3 => format!("CNAME {target}"),
            4 => format!("NS {target}\nx.a A 192.0.2.9\na A 192.0.2.9\nb A 192.0.2.9"),
            5 => format!("DNAME {target}"),
            6 => format!("MX {} {target}", rng.next_below(100)),
            7 => format!("TXT ( \"{}\"\n  word )", rng.choose(&["", "x", "\\\"", "\\200", ";("])),
            _ => format!("SRV 1 2 3 {target}"),
        };
        zone.push_str(&format!("{owner} {ttl} {data}\n"));
    }
    zone
}

/// steerdns accepts a random zone if both NSD and Knot do, and parses it identically. It accepts no zone that
/// both reject.
#[test]
fn random_zones_are_accepted_and_parsed_as_by_peers() {
    const ZONES: usize = 300;
    let Some(checkers) = ZoneCheckers::new() else { return };
    let (mut rng, mut errors, mut counts) = (SeededRng::new(0x5eed), Vec::new(), [0, 0]);
    for _ in 0..ZONES {
        let text = random_conflicting_zone(&mut rng);
        let accepted = checkers.load_and_compare(&checkers.write_zone_file(&text), &text, None, &mut errors);
        // kzonecheck rejects missing glue, which is a warning elsewhere.
        if (accepted.nsd && accepted.knot && !accepted.steerdns) || (accepted.steerdns && !accepted.nsd) {
            errors.push(format!("{accepted:?}: {text}"));
        }
        counts[usize::from(accepted.steerdns)] += 1;
    }
    assert_no_differences(&errors);
    assert!(counts.iter().all(|&count| count > ZONES / 10), "rejected, accepted: {counts:?}");
}

/// Generates a zone that looks twenty years old, with lines from Windows, hosting panels and hand editing,
/// some of them in Latin-1.
fn random_legacy_zone(rng: &mut SeededRng) -> Vec<u8> {
    let mut zone = ZONE_HEADER.as_bytes().to_vec();
    for _ in 0..rng.next_below(8) + 1 {
        let owner = rng.choose(&["a", "b.sub", "\"c\"", "d.example.com", "caf\\233", "*", "E"]);
        let line = match rng.next_below(10) {
            0 => format!("; M\u{fc}nchen: {owner}"),
            1 => format!("{owner} TXT \"M\u{fc}nchen; \u{e9}\" \\\u{fc}"),
            2 => format!("{owner} TXT v=\"{} x\" y", "z".repeat(rng.next_below(250))),
            3 => "ns1.example.net. A 192.0.2.53\n\tA 192.0.2.54".to_owned(),
            4 => format!(
                "$ORIGIN {}example.com.\n\tA 192.0.2.{}",
                rng.choose(&["", "lab."]),
                rng.next_below(200)
            ),
            5 => {
                format!("{owner}\t\t3600\tIN\tA\t192.0.2.{}\t; cf_tags=cf-proxied:true", rng.next_below(200))
            }
            6 => format!("{owner} SSHFP 4 2 {}", "ab".repeat(32)),
            7 => format!(
                "{owner} IN WKS 192.0.2.{} tcp ( smtp {} )",
                rng.next_below(200),
                rng.choose(&["53", "http"])
            ),
            8 => format!("{owner} RP admin@example.com. ."),
            _ => format!("{owner} HTTPS 1 . alpn=\"h2,h3\" port={}", rng.next_below(9000)),
        };
        // All characters above are below U+0100, so each is one byte in Latin-1.
        zone.extend(line.chars().map(|letter| u8::try_from(u32::from(letter)).unwrap()));
        zone.extend(rng.choose(&["\n", "\n\n", " ; x\n"]).bytes());
    }
    zone
}

/// steerdns loads every file that two of NSD, Knot and BIND load, with the same data.
#[test]
fn legacy_zones_load_whenever_two_peers_load_them() {
    const ZONES: usize = 300;
    let Some(checkers) = ZoneCheckers::new() else { return };
    let (mut rng, mut errors, mut loaded) = (SeededRng::new(0x1035), Vec::new(), 0);
    for _ in 0..ZONES {
        let zone = random_legacy_zone(&mut rng);
        let snippet = String::from_utf8_lossy(&zone).into_owned();
        let accepted =
            checkers.load_and_compare(&checkers.write_zone_file(&zone), &snippet, None, &mut errors);
        if [accepted.nsd, accepted.knot, accepted.bind].into_iter().filter(|accepts| *accepts).count() >= 2 {
            loaded += 1;
            if !accepted.steerdns {
                errors.push(format!("{accepted:?}: {snippet}"));
            }
        }
    }
    assert_no_differences(&errors);
    assert!(loaded > ZONES / 4, "only {loaded} zones were loaded by at least two peers");
}
