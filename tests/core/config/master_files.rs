//! Tests the zone file parser on valid and invalid input.

use std::sync::Arc;

use proptest::prelude::{Just, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest};

use steerdns_config::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan};
use steerdns_config::zonefile::{self, ZoneFile};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::{Record, rtype};

const ORIGIN: &str = "example.com.";

/// The first three lines of a valid zone. Test input starts at line 4.
const ZONE_HEADER: &str = "$TTL 1h\n@ SOA ns1 host 1 2 3 4 5\n@ NS ns1.example.net.\n";

/// Files for `$INCLUDE`.
const INCLUDE_FILES: &[(&str, &str)] = &[
    ("hosts.inc", "host A 192.0.2.1\n"),
    ("wrong.inc", "\n  host A\nhost A nowhere\n"),
    ("itself.inc", "$INCLUDE itself.inc\n"),
    ("ping.inc", "$INCLUDE pong.inc\n"),
    ("pong.inc", "$INCLUDE ping.inc\n"),
];

fn parse_name(text: &str) -> Name {
    Name::parse(text, Some(&Name::parse(ORIGIN, None).unwrap())).unwrap()
}

/// Parses a zone file, after adding the final newline if it is missing.
fn parse_zone(text: &str) -> (ZoneFile, Vec<Diagnostic>) {
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    parse_zone_verbatim(&format!("{text}{end}"))
}

fn parse_zone_verbatim(text: &str) -> (ZoneFile, Vec<Diagnostic>) {
    let source = Arc::new(SourceFile { path: "a.zone".into(), text: text.to_string() });
    let mut diagnostics = Vec::new();
    let mut include = |path: &str, parent_path: &str| {
        assert!(parent_path.ends_with(".zone") || parent_path.ends_with(".inc"));
        let found = INCLUDE_FILES.iter().find(|(name, _)| *name == path);
        let (path, text) = found.ok_or("file not found")?;
        Ok(Arc::new(SourceFile { path: (*path).into(), text: (*text).to_string() }))
    };
    let zone = zonefile::parse_zone_file(&source, &parse_name("@"), &mut include, &mut diagnostics);
    assert_eq!(zone.records.len(), zone.spans.len());
    (zone, diagnostics)
}

/// Parses `lines` after the zone header, and returns their records as text.
fn parse_records(lines: &str) -> Vec<String> {
    let (zone, diagnostics) = parse_zone(&format!("{ZONE_HEADER}{lines}"));
    assert!(
        diagnostics.is_empty(),
        "{lines}: {:?}",
        diagnostics.iter().map(format_diagnostic).collect::<Vec<_>>()
    );
    zone.records[2..]
        .iter()
        .map(|record| {
            format!("{} {} {} {}", record.owner, record.ttl_secs, record.rtype, to_hex(&record.rdata))
        })
        .collect()
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Formats the start of a span as `line:column`, both 1-based. Columns count characters.
fn format_position(span: &SourceSpan) -> String {
    let before = &span.source.text[..span.range.start];
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().map_or(0, |line| line.chars().count()) + 1;
    let path = if &*span.source.path == "a.zone" { String::new() } else { format!("{}:", span.source.path) };
    format!("{path}{line}:{column}")
}

/// Formats a diagnostic on one line: severity (for warnings only), position, message, hint and related
/// position.
fn format_diagnostic(diagnostic: &Diagnostic) -> String {
    let mut line = String::new();
    if diagnostic.severity == Severity::Warning {
        line.push_str("warning ");
    }
    line.push_str(&format_position(diagnostic.span.as_ref().expect("a zone file diagnostic has a span")));
    line.push_str(": ");
    line.push_str(&diagnostic.message);
    if let Some(hint) = &diagnostic.hint {
        line.push_str(" | ");
        line.push_str(hint);
    }
    if let Some((span, message)) = &diagnostic.related {
        line.push_str(&format!(" | {}: {message}", format_position(span)));
    }
    line
}

/// Faulty lines to append to the zone header, each with its expected diagnostics.
const LINE_CASES: &[(&str, &[&str])] = &[
    (
        "a A 192.0.2.300",
        &["4:5: invalid IPv4 address `192.0.2.300` | the syntax for an A record is `address`"],
    ),
    (
        "a A 2001:db8::1",
        &["4:5: invalid IPv4 address `2001:db8::1` | use an AAAA record for an IPv6 address"],
    ),
    ("a AAAA 192.0.2.1", &["4:8: invalid IPv6 address `192.0.2.1` | use an A record for an IPv4 address"]),
    (
        "a AAAA 2001:db8::g",
        &["4:8: invalid IPv6 address `2001:db8::g` | the syntax for an AAAA record is `address`"],
    ),
    (
        "a",
        &[
            "4:1: incomplete record: missing record type | the syntax for a record is `owner [ttl] [class] type data`",
        ],
    ),
    (
        "a 60 IN",
        &[
            "4:6: incomplete record: missing record type | the syntax for a record is `owner [ttl] [class] type data`",
        ],
    ),
    ("a A", &["4:3: incomplete record: missing address | the syntax for an A record is `address`"]),
    (
        "a A 192.0.2.1 192.0.2.2",
        &["4:15: unexpected `192.0.2.2` at the end of an A record | the syntax for an A record is `address`"],
    ),
    ("a AA 192.0.2.1", &["4:3: unknown record type `AA` | did you mean `A`?"]),
    (
        "a FOO bar",
        &[
            "4:3: unknown record type `FOO` | specify other record types by number, as in `TYPE123` (RFC 3597)",
        ],
    ),
    (
        "a 1x A 192.0.2.1",
        &[
            "4:3: invalid TTL `1x`: expected a duration | use seconds, or the units `w`, `d`, `h`, `m` and `s`, as in `1h30m`",
        ],
    ),
    (
        "a 2147483648 A 192.0.2.1",
        &["4:3: invalid TTL `2147483648`: the maximum is 2147483647 seconds (RFC 2181 §8)"],
    ),
    ("a 60 60 A 192.0.2.1", &["4:6: record has more than one TTL"]),
    ("a IN IN A 192.0.2.1", &["4:6: record has more than one class"]),
    ("a CH TXT x", &["4:3: unsupported class `CH` | only class IN is supported"]),
    ("a CLASS4 TXT x", &["4:3: unsupported class `CLASS4` | only class IN is supported"]),
    ("a \"A\" 192.0.2.1", &["4:3: expected a record type, found `\"A\"` | record types must not be quoted"]),
    ("$ORIGIN \"a\"", &["4:9: invalid name `\"a\"`: names must not be quoted"]),
    ("a..b A 192.0.2.1", &["4:1: invalid name `a..b`: the name contains an empty label"]),
    (
        "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa A 192.0.2.1",
        &[
            "4:1: invalid name `aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa…`: a label is longer than 63 bytes",
        ],
    ),
    (
        "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa A 192.0.2.1",
        &[
            "4:1: invalid name `aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa…`: the name is longer than 255 bytes",
        ],
    ),
    (
        "a TXT xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
        &["4:7: string is too long (256 bytes, maximum 255) | split the text into several quoted strings"],
    ),
    (
        "a TXT \"x",
        &[
            "4:7: unterminated quoted string | add a closing `\"` on the same line, or use `\\\"` for a literal quote",
        ],
    ),
    ("a TXT (\n \"x\"\n", &["4:7: unclosed `(` | add `)` at the end of the record"]),
    (
        "a TXT (( \"x\" ))",
        &["4:8: nested parentheses are not allowed | close the previous `(`, or escape this one as `\\(`"],
    ),
    ("a TXT )", &["4:7: unmatched `)` | for a literal parenthesis, use `\\)`"]),
    (
        "a TXT x\\300",
        &[
            "4:8: invalid escape sequence: `\\` must be followed by a non-digit or by three digits (000 to 255)",
        ],
    ),
    (
        "a TXT x\\",
        &[
            "4:8: unexpected `\\` at the end of the line | use parentheses to continue a record on the next line, or `\\\\` for a literal backslash",
        ],
    ),
    (
        "a TXT x\0y",
        &["4:8: unexpected NUL byte | check that this is a text file, or escape the byte as `\\000`"],
    ),
    ("a TXT", &["4:3: incomplete record: missing string | the syntax for a TXT record is `string …`"]),
    (
        "a MX ten mail",
        &[
            "4:6: invalid preference `ten`: expected a non-negative integer | the syntax for an MX record is `preference exchange`",
        ],
    ),
    (
        "a MX 65536 mail",
        &[
            "4:6: preference `65536` is too large for an MX record (maximum 65535) | the syntax for an MX record is `preference exchange`",
        ],
    ),
    (
        "a MX 10",
        &["4:6: incomplete record: missing exchange | the syntax for an MX record is `preference exchange`"],
    ),
    (
        "a MX 10 \"mail\"",
        &[
            "4:9: invalid exchange `\"mail\"`: names must not be quoted | the syntax for an MX record is `preference exchange`",
        ],
    ),
    (
        "a CNAME b..c",
        &[
            "4:9: invalid target `b..c`: the name contains an empty label | the syntax for a CNAME record is `target`",
        ],
    ),
    (
        "www.example.org. A 192.0.2.1\n  A 192.0.2.2\na A 192.0.2.3",
        &[
            "warning 4:1: `www.example.org.` is outside zone `example.com.`; ignoring the record | remove the record; it belongs to another zone",
        ],
    ),
    (
        "www. A 192.0.2.1",
        &[
            "warning 4:1: `www.` is outside zone `example.com.`; ignoring the record | use `www`; a trailing dot makes a name fully qualified",
        ],
    ),
    (
        "www.example.com A 192.0.2.1\nb.example.com A 192.0.2.1\nexample.com TXT x",
        &[
            "warning 4:1: relative name `www.example.com` expands to `www.example.com.example.com.` (and 2 more lines like this) | add a trailing dot: `www.example.com.`",
        ],
    ),
    (
        "a A 192.0.2.1\n$ORIGIN lab.example.com.\n  A 192.0.2.7\n  A 192.0.2.8",
        &[
            "warning 6:3: this record belongs to `a.example.com.`, not `lab.example.com.`, because the line starts with whitespace | start the line with an owner name, or with `@` for the current `$ORIGIN`",
        ],
    ),
    (
        "a RP Admin@example.com .",
        &[
            "warning 4:3: mailbox in RP record contains `@` | use `admin.example.com.`; in a mailbox name, `@` is written as a dot (RFC 1035 §3.3.13)",
        ],
    ),
    (
        "a DS 57934 8 2 1C256F913B230E300CD1BC4F4F339A174DAFE21A6D770A9574037E35DD5AF7",
        &[
            "warning 4:3: wrong digest length in DS record: expected 32 bytes for SHA-256, found 31 | copy the complete digest again; verification fails if the length is wrong",
        ],
    ),
    (
        "a SSHFP 4 1 abab",
        &[
            "warning 4:3: wrong digest length in SSHFP record: expected 20 bytes for SHA-1, found 2 | copy the complete digest again; verification fails if the length is wrong",
        ],
    ),
    (
        "a HTTPS 1 . no-default-alpn port=8443",
        &[
            "warning 4:3: HTTPS record has `no-default-alpn` but no `alpn`, so it offers no protocols | add a protocol, such as `alpn=h2`; clients ignore records that offer no protocols (RFC 9460 §7.1.1)",
        ],
    ),
    (
        "é A 192.0.2.1",
        &[
            "warning 4:1: owner name contains non-ASCII characters, which are served as raw UTF-8 bytes | use the Punycode form `xn--9ca`, which is the name that browsers look up (RFC 5891)",
        ],
    ),
    (
        "a SOA ns1 host 1 2 3 4 5",
        &[
            "4:1: SOA record for `a.example.com.` is not at the apex of zone `example.com.` | use `@` as the owner of the SOA record",
        ],
    ),
    ("@ SOA ns1 host 2 2 3 4 5", &["4:1: zone has more than one SOA record | 2:1: first defined here"]),
    (
        "@ SOA ns1 host 1 2 3 4 x",
        &[
            "4:24: invalid minimum `x`: expected a duration, such as `3600` or `1h30m` | the syntax for an SOA record is `mname rname serial refresh retry expire minimum`",
        ],
    ),
    ("$TTL", &["4:1: `$TTL` requires a TTL, such as `3600` or `1h30m`"]),
    (
        "$TTL 1y",
        &[
            "4:6: invalid TTL `1y`: expected a duration | use seconds, or the units `w`, `d`, `h`, `m` and `s`, as in `1h30m`",
        ],
    ),
    ("$TTL 1h 2h", &["4:9: unexpected argument `2h` for `$TTL`"]),
    ("$ORIGIN", &["4:1: `$ORIGIN` requires a domain name"]),
    ("$ORIGIN a..b.", &["4:9: invalid name `a..b.`: the name contains an empty label"]),
    (
        "$FOO x",
        &["4:1: unknown directive `$FOO` | valid directives: `$ORIGIN`, `$TTL`, `$INCLUDE`, `$GENERATE`"],
    ),
    ("$INCLUDE", &["4:1: `$INCLUDE` requires a file path"]),
    ("$INCLUDE missing.inc", &["4:10: cannot include `missing.inc`: file not found"]),
    (
        "$INCLUDE wrong.inc",
        &[
            "wrong.inc:2:3: unknown record type `host` | specify other record types by number, as in `TYPE123` (RFC 3597)",
            "wrong.inc:3:8: invalid IPv4 address `nowhere` | the syntax for an A record is `address`",
        ],
    ),
    ("$INCLUDE itself.inc", &["itself.inc:1:10: `itself.inc` includes itself, directly or indirectly"]),
    ("$INCLUDE ping.inc", &["pong.inc:1:10: `ping.inc` includes itself, directly or indirectly"]),
    ("$INCLUDE hosts.inc sub more", &["4:24: unexpected argument `more` for `$INCLUDE`"]),
    (
        "$GENERATE 1-3",
        &[
            "4:11: too few arguments for `$GENERATE` | the syntax is `$GENERATE 1-100[/step] owner [ttl] [class] type data`",
        ],
    ),
    (
        "$GENERATE 3-1 a$ A 192.0.2.$",
        &["4:11: invalid range `3-1` | the syntax is `$GENERATE 1-100[/step] owner [ttl] [class] type data`"],
    ),
    (
        "$GENERATE 1-3 a$ A 192.0.2.${0,x}",
        &[
            "4:20: invalid modifier `${0,x}`: expected `${offset,width,base}`, where the base is `d`, `o`, `x`, `X`, `n` or `N`",
        ],
    ),
    ("$GENERATE 1-3 a$ A 192.0.2.${0", &["4:20: unclosed `${`: expected `}`"]),
    (
        "$GENERATE 1-3 a$ MX 10 mail$ x y",
        &[
            "4:30: too many arguments for `$GENERATE` | quote record data that contains spaces, for example `MX \"10 mx$\"`",
        ],
    ),
    (
        "$GENERATE 250-260 a$ A 192.0.2.$",
        &[
            "4:1: in `$GENERATE` output `a256 A 192.0.2.256`: invalid IPv4 address `192.0.2.256` | the syntax for an A record is `address`",
        ],
    ),
    ("$GENERATE 1-3 a$ A 192.0.2.${-2}", &["4:1: index 1 with offset -2 is out of range (0 to 2147483647)"]),
    (
        "a CNAME b\na A 192.0.2.1",
        &[
            "5:1: A record for `a.example.com.` conflicts with its CNAME record | remove one of the records; a CNAME cannot coexist with other data (RFC 2181 §10.1) | 4:1: CNAME defined here",
        ],
    ),
    (
        "a A 192.0.2.1\na CNAME b\na TXT x",
        &[
            "5:1: CNAME record for `a.example.com.` conflicts with its A record | remove one of the records; a CNAME cannot coexist with other data (RFC 2181 §10.1) | 4:1: conflicting record defined here",
        ],
    ),
    (
        "a CNAME b\na CNAME c",
        &[
            "5:1: `a.example.com.` has more than one CNAME record | remove one of the records; an alias can have only one target | 4:1: first defined here",
        ],
    ),
    (
        "a DNAME b\na DNAME c",
        &[
            "5:1: `a.example.com.` has more than one DNAME record | remove one of the records; a name can have only one DNAME (RFC 6672 §2.4) | 4:1: first defined here",
        ],
    ),
    (
        "a DNAME b\nx.a A 192.0.2.1",
        &[
            "5:1: A record for `x.a.example.com.` is below the DNAME at `a.example.com.` | a DNAME redirects all names below it, so they cannot have records (RFC 6672 §2.4) | 4:1: DNAME defined here",
        ],
    ),
    (
        "a DNAME b\na NS ns.example.net.",
        &[
            "warning 5:1: DNAME record for `a.example.com.` is never served because the name is delegated | remove either the DNAME or the NS records (RFC 6672 §2.3) | 4:1: conflicting record defined here",
        ],
    ),
    (
        "a A 192.0.2.1\na A 192.0.2.1",
        &[
            "warning 5:1: duplicate A record for `a.example.com.` | remove the duplicate; the record is served only once | 4:1: first defined here",
        ],
    ),
    (
        "a 60 A 192.0.2.1\na 30 A 192.0.2.2",
        &[
            "warning 5:1: A records for `a.example.com.` have different TTLs (60 and 30); using the lowest TTL (30) | use the same TTL for all records in an RRset | 4:1: first record defined here",
        ],
    ),
    (
        "d NS ns.example.net.\nwww.d A 192.0.2.1",
        &[
            "warning 5:1: A record for `www.d.example.com.` is never served because `d.example.com.` is delegated | move the record to the child zone; only NS, DS and glue records belong in the parent | 4:1: delegation defined here",
        ],
    ),
    (
        "a RRSIG A 13 2 60 1 1 1 . AAAA",
        &[
            "4:3: `RRSIG` records are not supported in zone files | use the unsigned zone file, and configure `[dnssec]` so that steerdns signs the zone; pre-signed zones are not supported because answers change at runtime",
        ],
    ),
    (
        "a NSEC b A",
        &[
            "4:3: `NSEC` records are not supported in zone files | use the unsigned zone file, and configure `[dnssec]` so that steerdns signs the zone; pre-signed zones are not supported because answers change at runtime",
        ],
    ),
    (
        "a NSEC3PARAM 1 0 0 -",
        &[
            "4:3: `NSEC3PARAM` records are not supported in zone files | use the unsigned zone file, and configure `[dnssec]` so that steerdns signs the zone; pre-signed zones are not supported because answers change at runtime",
        ],
    ),
    (
        "a A 192.0.2.1\na RRSIG A 13 2 60 1 1 1 . AAAA\na NSEC b A\nb A x",
        &[
            "5:3: `RRSIG` records are not supported in zone files (and 1 more line like this) | use the unsigned zone file, and configure `[dnssec]` so that steerdns signs the zone; pre-signed zones are not supported because answers change at runtime",
            "7:5: invalid IPv4 address `x` | the syntax for an A record is `address`",
        ],
    ),
    ("a AXFR \\# 0", &["4:3: record type `AXFR` is valid only in DNS messages, not in zone files"]),
    (
        "@ ALIAS elsewhere.example.",
        &[
            "4:3: `ALIAS` records are not supported because steerdns does not resolve names in other zones | use a CNAME record; at the zone apex, or wherever else a CNAME is not allowed, define a service instead",
        ],
    ),
    ("a TYPE41 \\# 0", &["4:3: record type `TYPE41` is valid only in DNS messages, not in zone files"]),
    (
        "a TYPE999 x",
        &[
            "4:3: cannot parse TYPE999 records in text format | use the generic format `\\# length hex-data` (RFC 3597)",
        ],
    ),
    ("a TYPE999 \\# 3 0102", &["4:14: declared data length is 3, but the actual length is 2"]),
    ("a TYPE999 \\# 1 0", &["4:16: hexadecimal data has an odd number of digits"]),
    ("a TYPE999 \\# x 00", &["4:14: invalid length `x`: expected an integer from 0 to 65535"]),
    (
        "a A \\# 3 010203",
        &[
            "4:5: hexadecimal data is not valid for an A record | use the record type's standard syntax: `address`",
        ],
    ),
    (
        "a MX \\# 4 000ac000",
        &[
            "4:6: hexadecimal data is not valid for an MX record | use the record type's standard syntax: `preference exchange`",
        ],
    ),
    ("a HINFO one", &["4:9: incomplete record: missing os | the syntax for an HINFO record is `cpu os`"]),
    (
        "a SRV 1 2 65536 b",
        &[
            "4:11: port `65536` is too large for an SRV record (maximum 65535) | the syntax for an SRV record is `priority weight port target`",
        ],
    ),
    (
        "a NAPTR 1 1 \"\" \"\" \"\"",
        &[
            "4:19: incomplete record: missing replacement | the syntax for a NAPTR record is `order preference flags services regexp replacement`",
        ],
    ),
    (
        "a CAA 256 issue x",
        &[
            "4:7: flags `256` is too large for a CAA record (maximum 255) | the syntax for a CAA record is `flags tag value`",
        ],
    ),
    (
        "a CAA 0 is-sue x",
        &[
            "4:9: invalid tag `is-sue` in a CAA record: only letters and digits are allowed | the syntax for a CAA record is `flags tag value`",
        ],
    ),
    (
        "a DS 1 FOO 2 abcd",
        &[
            "4:8: invalid algorithm `FOO` in a DS record | the syntax for a DS record is `key-tag algorithm digest-type digest`",
        ],
    ),
    (
        "a DS 1 13 2 abc",
        &[
            "4:13: hexadecimal data has an odd number of digits | the syntax for a DS record is `key-tag algorithm digest-type digest`",
        ],
    ),
    (
        "a DS 1 13 2 wxyz",
        &[
            "4:13: invalid hexadecimal data `wxyz` | the syntax for a DS record is `key-tag algorithm digest-type digest`",
        ],
    ),
    (
        "a DNSKEY 257 3 13 AwEAA",
        &[
            "4:19: base64 data is truncated | the syntax for a DNSKEY record is `flags protocol algorithm key`",
        ],
    ),
    (
        "a DNSKEY 257 3 13 Aw*A",
        &[
            "4:19: invalid base64 data `Aw*A` | the syntax for a DNSKEY record is `flags protocol algorithm key`",
        ],
    ),
    (
        "a TLSA 3 1 1",
        &[
            "4:12: incomplete record: missing data | the syntax for a TLSA record is `usage selector matching-type data`",
        ],
    ),
    (
        "a SSHFP 4 2 12 3",
        &[
            "4:16: hexadecimal data has an odd number of digits | the syntax for an SSHFP record is `algorithm type fingerprint`",
        ],
    ),
    (
        "a HTTPS 1 . foo=bar",
        &[
            "4:13: invalid key in parameter `foo=bar` | valid keys: `mandatory`, `alpn`, `no-default-alpn`, `port`, `ipv4hint`, `ech`, `ipv6hint`, `dohpath`, `ohttp`, and `key0` to `key65535`",
        ],
    ),
    (
        "a HTTPS 1 . port=0x50",
        &["4:13: invalid value in parameter `port=0x50` | `port` must be an integer from 0 to 65535"],
    ),
    (
        "a HTTPS 1 . alpn=h2 alpn=h3",
        &["4:21: duplicate key in parameter `alpn=h3` | each key can appear only once (RFC 9460 §2.1)"],
    ),
    (
        "a HTTPS 1 . mandatory=alpn",
        &[
            "4:13: `mandatory` lists `alpn`, which is missing from the record | add the key, or remove it from `mandatory` (RFC 9460 §8)",
        ],
    ),
    (
        "a HTTPS x .",
        &[
            "4:9: invalid priority `x`: expected an integer from 0 to 65535 | the syntax for an HTTPS record is `priority target key=value …`",
        ],
    ),
    (
        "a LOC 91 N 1 E 0",
        &[
            "4:7: invalid latitude degrees `91`: expected an integer from 0 to 90 | the syntax for a LOC record is `latitude longitude altitude`",
        ],
    ),
    (
        "a LOC 42 60 N 1 E 0",
        &[
            "4:10: expected minutes (0 to 59), `N` or `S`, found `60` | the syntax for a LOC record is `latitude longitude altitude`",
        ],
    ),
    (
        "a LOC 42 21 54 71 E 0",
        &[
            "4:16: expected `N` or `S`, found `71` | the syntax for a LOC record is `latitude longitude altitude`",
        ],
    ),
    (
        "a LOC 42 N 71 W 1km",
        &[
            "4:17: invalid altitude `1km`: expected meters, such as `12.50m` | the syntax for a LOC record is `latitude longitude altitude`",
        ],
    ),
    (
        "a LOC 42 N 71 W 0m 99999999m",
        &[
            "4:20: invalid size `99999999m`: expected 0m to 90000000m | the syntax for a LOC record is `latitude longitude altitude`",
        ],
    ),
    (
        "a URI 1 1",
        &["4:9: incomplete record: missing target | the syntax for a URI record is `priority weight target`"],
    ),
    (
        "a EUI48 00-00",
        &[
            "4:9: invalid address `00-00`: expected 6 groups of 2 hexadecimal digits separated by `-` | the syntax for an EUI48 record is `address`",
        ],
    ),
    (
        "a APL 192.0.2.0/24",
        &["4:7: invalid address prefix `192.0.2.0/24` | use the form `1:192.0.2.0/24` or `!2:2001:db8::/32`"],
    ),
    (
        "a CSYNC 1 1 FOO",
        &["4:13: unknown record type `FOO` | the syntax for a CSYNC record is `serial flags type`"],
    ),
    (
        "a CERT FOO 1 1 AAAA",
        &[
            "4:8: invalid type `FOO`: expected a number or a known mnemonic | the syntax for a CERT record is `type key-tag algorithm certificate`",
        ],
    ),
    (
        " A 192.0.2.1\n$ORIGIN sub\n..x A 192.0.2.1\n A 192.0.2.1\nb A 192.0.2.1",
        &["6:1: invalid name `..x`: the name contains an empty label"],
    ),
    (
        "a A (\n  x )\nb A y",
        &[
            "5:3: invalid IPv4 address `x` | the syntax for an A record is `address`",
            "6:5: invalid IPv4 address `y` | the syntax for an A record is `address`",
        ],
    ),
];

/// Complete faulty files, each with its expected diagnostics.
const FILE_CASES: &[(&str, &[&str])] = &[
    (
        "$TTL 1h\n@ SOA ns1 admin@example.com. 1 2 3 4 5\n@ NS a.example.net.\n",
        &[
            "warning 2:3: mailbox in SOA record contains `@` | use `admin.example.com.`; in a mailbox name, `@` is written as a dot (RFC 1035 §3.3.13)",
        ],
    ),
    (
        "$TTL 1h\n@ SOA ns1 first.last@example.com 1 2 3 4 5\n@ NS a.example.net.\n",
        &[
            "warning 2:3: mailbox in SOA record contains `@` | use `first\\.last.example.com.`; in a mailbox name, `@` is written as a dot (RFC 1035 §3.3.13)",
        ],
    ),
    (
        "$TTL 1h\n$ORIGIN example.net.\n@ SOA a b 1 2 3 4 5\n@ NS a\na A 192.0.2.1\n",
        &[
            "3:1: the file is named after zone `example.com.`, but all of its records are outside that zone | rename the file to `example.net.zone`",
        ],
    ),
    (
        ";; SOA Record\nexample.com\t3600\tIN\tSOA\tns1.example.net. dns.example.net. 2052990754 10000 2400 604800 3600\n\n\
         example.com.\t86400\tIN\tNS\tns1.example.net.\nwww.example.com.\t1\tIN\tA\t192.0.2.80 ; cf_tags=cf-proxied:true\n\
         a.example.com.\t1\tIN\tA\t192.0.2.81 ; cf_tags=cf-proxied:false\n",
        &[
            "warning 5:1: TTL is 1 second, which means \"automatic\" in Cloudflare exports (and 1 more line like this) | set an explicit TTL, such as `300`",
            "2:1: SOA record for `example.com.example.com.` is not at the apex of zone `example.com.` | add a trailing dot: `example.com.`",
        ],
    ),
    (
        "",
        &[
            "1:1: zone `example.com.` has no SOA record | add `@ SOA ns1 hostmaster 1 1h 15m 2w 5m` as the first record",
            "1:1: zone `example.com.` has no NS records at its apex | add an `@ NS` record for each of the zone's nameservers",
        ],
    ),
    (
        "$TTL 1y\n@ SOA a b 1 2 3 4 5\n@ NS a.example.net.\na A 192.0.2.1\n",
        &[
            "1:6: invalid TTL `1y`: expected a duration | use seconds, or the units `w`, `d`, `h`, `m` and `s`, as in `1h30m`",
        ],
    ),
    (
        "@ SOA a b 1 2 3 4\n@ NS a.example.net.\na A 192.0.2.1\n",
        &[
            "1:17: incomplete record: missing minimum | the syntax for an SOA record is `mname rname serial refresh retry expire minimum`",
        ],
    ),
    (
        "@ NS a.example.net.\na A 192.0.2.1\n",
        &["1:3: record has no TTL, and no default TTL is set | add `$TTL 1h` at the top of the file"],
    ),
    (
        "@ NS a.example.net.",
        &["1:3: record has no TTL, and no default TTL is set | add `$TTL 1h` at the top of the file"],
    ),
    (
        "$TTL 1h\n@ SOA a b 1 2 3 4 5\n",
        &[
            "2:1: zone `example.com.` has no NS records at its apex | add an `@ NS` record for each of the zone's nameservers",
        ],
    ),
    (
        "\u{feff}$TTL 1h\n@ SOA a b 1 2 3 4 5\n@ NS a.example.net.\n",
        &[
            "1:1: file starts with a byte order mark (BOM), which is not allowed in zone files | save the file as UTF-8 without a BOM",
        ],
    ),
    (
        "  A 192.0.2.1\n@ 60 SOA a b 1 2 3 4 5\n@ NS a.example.net.\n",
        &[
            "1:3: missing owner name: the line is indented, but there is no previous record | start the line with a name, or with `@` for the zone apex",
        ],
    ),
    (
        "@ 1 SOA a b 1 2 3 4\n",
        &[
            "1:19: incomplete record: missing minimum | the syntax for an SOA record is `mname rname serial refresh retry expire minimum`",
        ],
    ),
];

/// Records and the expected diagnostics for their targets, given that `steered.example.com.` is a service.
const TARGET_CASES: &[(&str, &[&str])] = &[
    (
        "@ NS ns2\nns2 CNAME ns1.example.net.",
        &[
            "warning 4:1: nameserver `ns2.example.com.` is an alias, which is not allowed (RFC 2181 §10.3) | use the canonical hostname instead | 5:1: alias defined here",
        ],
    ),
    (
        "@ NS ns2",
        &[
            "warning 4:1: nameserver `ns2.example.com.` has no address records | add an A or AAAA record; if the name is outside this zone, add a trailing dot",
        ],
    ),
    (
        "@ MX 10 mail",
        &[
            "warning 4:1: mail exchanger `mail.example.com.` has no address records | add an A or AAAA record; if the name is outside this zone, add a trailing dot",
        ],
    ),
    (
        "a MX 10 b\nb CNAME c.example.net.",
        &[
            "warning 4:1: mail exchanger `b.example.com.` is an alias, which is not allowed (RFC 2181 §10.3) | use the canonical hostname instead | 5:1: alias defined here",
        ],
    ),
    (
        "a MX 10 b\nb TXT x",
        &[
            "warning 4:1: mail exchanger `b.example.com.` has no address records | add an A or AAAA record; if the name is outside this zone, add a trailing dot",
        ],
    ),
    (
        "d NS ns.d",
        &[
            "warning 4:1: nameserver `ns.d.example.com.` is inside the delegated zone but has no glue records | add an A or AAAA record to this zone so that resolvers can reach the nameserver (RFC 1034 §4.2.1)",
        ],
    ),
    ("d NS ns.d\nns.d A 192.0.2.1", &[]),
    ("d NS ns.e\ne NS ns.e\nns.e A 192.0.2.1", &[]),
    (
        "a CNAME b",
        &[
            "warning 4:1: CNAME `a.example.com.` points to `b.example.com.`, which does not exist | if the target is outside this zone, add a trailing dot",
        ],
    ),
    (
        "a CNAME b\nb CNAME c\nc CNAME a",
        &[
            "warning 4:1: CNAME loop detected at `a.example.com.` | remove one of the CNAME records in the loop",
        ],
    ),
    (
        "a CNAME a",
        &[
            "warning 4:1: CNAME loop detected at `a.example.com.` | remove one of the CNAME records in the loop",
        ],
    ),
    (
        "a CNAME w.x\n*.x CNAME v.x",
        &[
            "warning 5:1: CNAME loop detected at `*.x.example.com.` | remove one of the CNAME records in the loop",
        ],
    ),
    ("a CNAME b\nx.b TXT ent", &[]),
    ("a CNAME x.t\nt DNAME example.net.", &[]),
    (
        "@ MX 5 x.t\nt DNAME example.net.",
        &[
            "warning 4:1: mail exchanger `x.t.example.com.` is an alias, which is not allowed (RFC 2181 §10.3) | use the canonical hostname instead | 5:1: alias defined here",
        ],
    ),
    ("a CNAME steered\n@ MX 1 steered\n@ NS steered", &[]),
    ("a MX 0 .", &[]),
    ("a CNAME x.d\nd NS ns.example.net.", &[]),
];

#[test]
fn every_error_is_reported_with_its_position_and_hint() {
    for (lines, expected) in LINE_CASES {
        let (_, diagnostics) = parse_zone(&format!("{ZONE_HEADER}{lines}"));
        assert_eq!(diagnostics.iter().map(format_diagnostic).collect::<Vec<_>>(), *expected, "{lines}");
    }
    for (text, expected) in FILE_CASES {
        let (_, diagnostics) = parse_zone(text);
        assert_eq!(diagnostics.iter().map(format_diagnostic).collect::<Vec<_>>(), *expected, "{text}");
    }
}

#[test]
fn dangling_targets_are_reported_unless_they_are_services() {
    for (lines, expected) in TARGET_CASES {
        let (zone, mut diagnostics) = parse_zone(&format!("{ZONE_HEADER}{lines}"));
        assert!(
            diagnostics.is_empty(),
            "{lines}: {:?}",
            diagnostics.iter().map(format_diagnostic).collect::<Vec<_>>()
        );
        zonefile::lint_dangling_targets(
            &zone,
            &|name| *name == self::parse_name("steered"),
            &mut diagnostics,
        );
        assert_eq!(diagnostics.iter().map(format_diagnostic).collect::<Vec<_>>(), *expected, "{lines}");
    }
}

#[test]
fn every_record_type_is_parsed() {
    for text in
        [include_str!("../../data/zones/types.zone"), include_str!("../../data/zones/types_rare.zone")]
    {
        let (_, mut diagnostics) = parse_zone(text);
        diagnostics
            .retain(|diagnostic| !diagnostic.message.contains("concatenate the strings as `plainwords`"));
        assert!(
            diagnostics.is_empty(),
            "{:?}",
            diagnostics.iter().map(format_diagnostic).collect::<Vec<_>>()
        );
    }
}

#[test]
fn names_in_rdata_are_absolute_and_keep_their_case() {
    assert_eq!(parse_records("a CNAME WWW"), ["a.example.com. 3600 5 03575757076578616d706c6503636f6d00"]);
    assert_eq!(
        parse_records("$ORIGIN B.example.com.\na PTR @"),
        ["a.b.example.com. 3600 12 0142076578616d706c6503636f6d00"]
    );
}

#[test]
fn ttl_falls_back_to_the_default_then_the_previous_ttl_then_the_soa_minimum() {
    let ttls =
        |text: &str| parse_zone(text).0.records.iter().map(|record| record.ttl_secs).collect::<Vec<_>>();
    assert_eq!(ttls("@ SOA a b 1 2 3 4 5\n@ NS a\na 60 A 192.0.2.1\nb A 192.0.2.1"), [5, 5, 60, 5]);
    assert_eq!(ttls("@ 9 SOA a b 1 2 3 4 5\n@ NS a\na 60 A 192.0.2.1\nb A 192.0.2.1"), [9, 9, 60, 60]);
    assert_eq!(ttls("$TTL 7\n@ 9 SOA a b 1 2 3 4 5\n@ NS a\na 60 A 192.0.2.1\nb A 192.0.2.1"), [9, 7, 60, 7]);
}

#[test]
fn include_accepts_its_own_origin_and_restores_the_previous_one() {
    let owners = |lines: &str| {
        parse_zone(&format!("{ZONE_HEADER}{lines}")).0.records[2..]
            .iter()
            .map(|record| record.owner.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(owners("$INCLUDE hosts.inc\na A 192.0.2.1"), ["host.example.com.", "a.example.com."]);
    assert_eq!(
        owners("$INCLUDE \"hosts.inc\" sub\na A 192.0.2.1"),
        ["host.sub.example.com.", "a.example.com."]
    );
}

#[test]
fn each_record_has_a_source_span() {
    let (zone, _) = parse_zone(&format!("{ZONE_HEADER}a 60 IN A 192.0.2.1\n  ; c\n  AAAA 2001:db8::1\n"));
    let describe = |index: usize| {
        let SourceSpan { source, range: span } = &zone.spans[index];
        (format_position(&zone.spans[index]), source.text[span.clone()].to_string())
    };
    assert_eq!(describe(2), ("4:1".to_string(), "a 60 IN A".to_string()));
    assert_eq!(describe(3), ("6:3".to_string(), "AAAA".to_string()));
}

#[test]
fn duplicate_record_counts_once() {
    let (zone, diagnostics) = parse_zone(&format!("{ZONE_HEADER}a MX 1 b\nA MX 1 B\na 60 IN MX 1 b\n"));
    assert_eq!((zone.records.len(), diagnostics.len()), (3, 2));
    assert_eq!(zone.records[2].ttl_secs, 60, "the lowest TTL is used");
    assert!(diagnostics.iter().all(|diagnostic| diagnostic.severity == Severity::Warning));
}

#[test]
fn diagnostic_count_is_limited() {
    let (zone, diagnostics) = parse_zone(&format!("{ZONE_HEADER}{}b A 192.0.2.1\n", "a A x\n".repeat(1000)));
    assert_eq!(diagnostics.len(), 101);
    assert_eq!(diagnostics[100].message, "showing only the first 100 errors (900 omitted)");
    assert_eq!(zone.records.len(), 3, "records after the errors are still parsed");
    let (zone, diagnostics) = parse_zone(&format!("{ZONE_HEADER}{}", "a A 192.0.2.1\n".repeat(1000)));
    assert_eq!((zone.records.len(), diagnostics.len()), (3, 101));
}

#[test]
fn conflicting_records_are_dropped_even_past_the_diagnostic_limit() {
    let conflicting = |n: usize| format!("a{n} CNAME b\na{n} A 192.0.2.1\na{n} TXT x\n");
    let lines: String = (0..200).map(conflicting).collect();
    let (zone, diagnostics) = parse_zone(&format!("{ZONE_HEADER}{lines}"));
    assert_eq!(diagnostics.len(), 101);
    assert_eq!(zone.records.len(), 2 + 200);
    assert!(zone.records[2..].iter().all(|record| record.rtype == rtype::CNAME));
}

#[test]
fn quote_after_an_equals_sign_starts_a_new_string_except_in_svcparams() {
    assert_eq!(parse_records("a TXT v=\"b c\""), ["a.example.com. 3600 16 02763d03622063"]);
    assert_eq!(parse_records("a HTTPS 1 . alpn=\"h2\""), parse_records("a HTTPS 1 . alpn=h2"));
    let long = format!("a TXT v=DKIM1\\;p=\"{}\"", "A".repeat(250));
    assert_eq!(parse_records(&long).len(), 1);
}

#[test]
fn obsolete_types_are_parsed_as_in_bind_and_nsd() {
    assert_eq!(
        parse_records("a WKS 192.0.2.1 TCP ( smtp domain )"),
        ["a.example.com. 3600 11 c00002010600000040000004"]
    );
    assert_eq!(parse_records("a NSAP 0x47.0005.80"), ["a.example.com. 3600 22 47000580"]);
    assert_eq!(parse_records("a DLV 1 5 1 abcd"), ["a.example.com. 3600 32769 00010501abcd"]);
    assert_eq!(parse_records("\"a\" A 192.0.2.1"), parse_records("a A 192.0.2.1"));
}

#[test]
fn file_truncated_within_a_line_gets_a_warning() {
    let (zone, diagnostics) = parse_zone_verbatim(&format!("{ZONE_HEADER}www A 192.0.2.8"));
    assert_eq!(zone.records.len(), 3);
    let messages: Vec<String> = diagnostics.iter().map(format_diagnostic).collect();
    let expected = "warning 4:1: no newline at end of file; the file may be truncated | if the file is complete, add a final newline";
    assert_eq!(messages, [expected]);
}

#[test]
fn rrset_too_large_for_a_message_is_reported_once() {
    let addresses = |count: u32| -> String {
        (0..count).map(|n| format!("x A 10.{}.{}.{}\n", n >> 16, n >> 8 & 255, n & 255)).collect()
    };
    assert!(parse_zone(&format!("{ZONE_HEADER}{}", addresses(4000))).1.is_empty());
    let (_, diagnostics) = parse_zone(&format!("{ZONE_HEADER}{}", addresses(60_000)));
    let messages: Vec<String> = diagnostics.iter().map(format_diagnostic).collect();
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(messages[0].contains("A records for `x.example.com.` exceed the maximum"), "{messages:?}");
}

#[test]
fn pathological_input_terminates_quickly() {
    let nested = format!("{ZONE_HEADER}a TXT {}", "(".repeat(1 << 20));
    let tokens = format!("{ZONE_HEADER}a TXT ( {}", "a ".repeat(1 << 19));
    let strings = format!("{ZONE_HEADER}a TXT {}", "\"\" ".repeat(1 << 18));
    let open = format!("{ZONE_HEADER}{}", "a A (\n".repeat(1 << 16));
    let quotes = format!("{ZONE_HEADER}{}", "a TXT \"\n".repeat(1 << 16));
    let generated = format!("{ZONE_HEADER}{}", "$GENERATE 0-2147483647 a$ A 192.0.2.1\n".repeat(1000));
    let wide = format!("{ZONE_HEADER}$GENERATE 0-2147483647 a A ${{0,4294967295,d}}\n");
    for text in [nested, tokens, strings, open, quotes, wide] {
        assert!(!parse_zone(&text).1.is_empty());
    }
    let (zone, diagnostics) = parse_zone(&generated);
    assert!(zone.records.len() <= zonefile::GENERATED_RECORDS_MAX + 2);
    assert!(
        diagnostics.iter().any(|diagnostic| diagnostic.message.contains("`$GENERATE` exceeds the limit")),
        "{:?}",
        diagnostics.iter().map(format_diagnostic).next()
    );
}

#[test]
fn include_fan_out_is_limited() {
    let source = |path: &str, text: String| Arc::new(SourceFile { path: path.into(), text });
    let mut include_count = 0;
    let mut include = |_: &str, parent_path: &str| {
        include_count += 1;
        Ok(source(&format!("{parent_path}x"), "$INCLUDE a\n".repeat(100)))
    };
    let mut diagnostics = Vec::new();
    zonefile::parse_zone_file(
        &source("a", "$INCLUDE a\n".repeat(100)),
        &parse_name("@"),
        &mut include,
        &mut diagnostics,
    );
    assert!(include_count <= zonefile::INCLUDE_FILES_MAX && diagnostics.len() <= 101);
}

/// Generates random text that resembles a zone file and is mostly invalid.
fn arb_zone_text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        Just("a"),
        Just("@"),
        Just("."),
        Just("example.com."),
        Just(" "),
        Just("\t"),
        Just("\n"),
        Just("\r\n"),
        Just("("),
        Just(")"),
        Just("\""),
        Just("\\"),
        Just("\\# "),
        Just("\\000"),
        Just(";"),
        Just("$"),
        Just("${"),
        Just("}"),
        Just("$TTL "),
        Just("$ORIGIN "),
        Just("$INCLUDE hosts.inc"),
        Just("$GENERATE 1-3 "),
        Just("1h"),
        Just("IN "),
        Just("CH "),
        Just("\nb A 192.0.2.1"),
        Just("\nb AAAA ::1"),
        Just("\nb SOA a b 1 2 3 4 5"),
        Just("\nb MX 1 c"),
        Just("\nb TXT "),
        Just("\nb LOC 1 N 1 E 1"),
        Just("\nb HTTPS 1 . "),
        Just("alpn=\"h2\""),
        Just("\nb CNAME b"),
        Just("\nb DNAME c"),
        Just("\nb NS b"),
        Just("\nb APL 1:1.2.3.4/5"),
        Just("\nb CSYNC 1 1 A"),
        Just("\nb TYPE77 "),
        Just("4 0102"),
        Just("\0"),
        Just("é"),
        Just("\u{feff}"),
    ];
    proptest::collection::vec(piece, 0..60).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(crate::support::proptest_config(500))]

    /// Parsing never panics, and errors always point into the text.
    #[test]
    fn parsing_never_panics(text in prop_oneof![arb_zone_text(), any::<String>(), arb_zone_text().prop_map(|text| format!("{ZONE_HEADER}{text}"))]) {
        let (zone, diagnostics) = parse_zone(&text);
        for span in diagnostics.iter().filter_map(|diagnostic| diagnostic.span.as_ref()).chain(&zone.spans) {
            prop_assert!(span.source.text.get(span.range.clone()).is_some(), "{:?} of {:?}", span.range, span.source.text);
        }
        let mut more = Vec::new();
        zonefile::lint_dangling_targets(&zone, &|_| false, &mut more);
        for record in &zone.records {
            prop_assert!(record.owner.is_within(&zone.origin) && record.rdata.len() <= 65_535);
        }
    }

    /// Changing or removing one character of a valid zone causes neither a panic nor a hang.
    #[test]
    fn damaged_zone_is_parsed_to_the_end(position in any::<proptest::sample::Index>(), replacement in proptest::option::of(any::<char>())) {
        let text = include_str!("../../data/zones/types.zone");
        let offsets: Vec<usize> = text.char_indices().map(|(index, _)| index).collect();
        let index = offsets[position.index(offsets.len())];
        let mut damaged = text[..index].to_string();
        damaged.extend(replacement);
        damaged.extend(text[index..].chars().skip(1));
        let (zone, diagnostics) = parse_zone(&damaged);
        prop_assert!(!zone.records.is_empty() || !diagnostics.is_empty());
    }

    /// Records round-trip through the generic form of RFC 3597.
    #[test]
    fn generic_form_round_trips(text in arb_zone_text()) {
        let (zone, reparsed, error) = round_trip_generic_form(&text);
        prop_assert_eq!(error, None);
        prop_assert_eq!(zone, reparsed);
    }
}

#[test]
fn every_type_round_trips_through_its_generic_form() {
    for text in [
        include_str!("../../data/zones/types.zone"),
        include_str!("../../data/zones/types_rare.zone"),
        include_str!("../../data/zones/syntax.zone"),
    ] {
        let (zone, reparsed, error) = round_trip_generic_form(text);
        assert_eq!(error, None);
        assert_eq!(zone, reparsed);
    }
}

/// Returns the records of `text`, the records reparsed from their generic form, and the first RDATA error
/// from reparsing.
fn round_trip_generic_form(text: &str) -> (Vec<Record>, Vec<Record>, Option<String>) {
    let (zone, _) = parse_zone(text);
    let (reparsed, diagnostics) = parse_zone(&zone.records.iter().map(format_generic).collect::<String>());
    let is_rdata_error = |diagnostic: &&Diagnostic| {
        ["hexadecimal data", "data length", "bytes"].iter().any(|term| diagnostic.message.contains(term))
    };
    let error = diagnostics.iter().find(is_rdata_error);
    (zone.records, reparsed.records, error.map(format_diagnostic))
}

fn format_generic(record: &Record) -> String {
    let Record { owner, rtype, ttl_secs, rdata } = record;
    format!("{owner} {ttl_secs} IN TYPE{rtype} \\# {} {}\n", rdata.len(), to_hex(rdata))
}

/// Ten thousand sibling names take linear time.
#[test]
fn large_zone_is_parsed_completely() {
    let mut text = ZONE_HEADER.to_string();
    for index in 0..10_000 {
        text.push_str(&format!(
            "host-{index} A 192.0.2.{}\nsame-{} A 10.0.{}.{}\n",
            index % 256,
            // A message holds about 4,000 addresses.
            index / 4000,
            index / 256,
            index % 256
        ));
    }
    let (zone, diagnostics) = parse_zone(&text);
    assert_eq!((zone.records.len(), diagnostics.len()), (20_002, 0));
    assert_eq!(zone.records[2].rtype, rtype::A);
}
