//! Tests that zone file typos for which steerdns emits a note are parsed the same way as in BIND.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;

use steerdns_config::diagnostic::{Severity, SourceFile};
use steerdns_config::zonefile;
use steerdns_core::dns::wire::name::Name;

use crate::support::config_dir::{ConfigDir, ZONE_HEADER};
use crate::support::report_missing;

const TYPOS: &str = "_sip._tls.@ SRV 1 1 443 sip.example.net\nk TXT v=DKIM1; k=rsa\n@ TXT v=spf1 mx -all\nq TXT “a b”\n\
                     h TXT \"a\" # b\n#old A 192.0.2.1\nwww CNAME 192.0.2.80.\n$ORIGIN lab.example.com\n1 PTR host.example.com\n";

fn parse_records(text: String) -> BTreeSet<(Name, u16, u32, Box<[u8]>)> {
    let (source, origin) =
        (Arc::new(SourceFile { path: "a.zone".into(), text }), Name::parse("example.com.", None).unwrap());
    let file = zonefile::parse_zone_file(&source, &origin, &mut |_, _| Err(String::new()), &mut Vec::new());
    file.records
        .into_iter()
        .map(|record| (record.owner, record.rtype, record.ttl_secs, record.rdata))
        .collect()
}

#[test]
fn lines_with_typo_notes_parse_to_the_same_records_as_in_bind() {
    let config = ConfigDir::new("");
    let (max_severity, messages) =
        config.write_file("zones/example.com.zone", format!("{ZONE_HEADER}{TYPOS}")).load_diagnostics();
    assert_eq!((max_severity, messages.lines().count()), (Some(Severity::Note), 10), "{messages}");
    let mut bind = Command::new("named-checkzone");
    bind.args(["-q", "-i", "none", "-k", "ignore", "-D", "example.com"])
        .arg(config.path("zones/example.com.zone"));
    let Ok(dump) = bind.output() else { return report_missing("named-checkzone") };
    let ours = parse_records(format!("{ZONE_HEADER}{TYPOS}"));
    assert_eq!((ours.len(), ours), (10, parse_records(String::from_utf8(dump.stdout).unwrap())));
}
