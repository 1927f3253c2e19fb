//! Slips of typing that steerdns notes mean to it what they mean to BIND.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;

use steerdns::dns::wire::name::Name;
use steerdns::files::diagnostic::{Severity, SourceFile};
use steerdns::files::zonefile;

use crate::support::missing;
use crate::support::saved::{HEAD, Saved};

const SLIPS: &str = "_sip._tls.@ SRV 1 1 443 sip.example.net\nk TXT v=DKIM1; k=rsa\n@ TXT v=spf1 mx -all\nq TXT “a b”\n\
                     h TXT \"a\" # b\n#old A 192.0.2.1\nwww CNAME 192.0.2.80.\n$ORIGIN lab.example.com\n1 PTR host.example.com\n";

fn records(text: String) -> BTreeSet<(Name, u16, u32, Box<[u8]>)> {
    let (source, origin) =
        (Arc::new(SourceFile { path: "a.zone".into(), text }), Name::parse("example.com.", None).unwrap());
    let file = zonefile::parse_zone_file(&source, &origin, &mut |_, _| Err(String::new()), &mut Vec::new());
    file.records
        .into_iter()
        .map(|record| (record.owner, record.rtype, record.ttl_secs, record.rdata))
        .collect()
}

#[test]
fn a_line_with_a_note_keeps_the_record_that_bind_reads() {
    let saved = Saved::new("");
    let (gravest, said) = saved.put("zones/example.com.zone", format!("{HEAD}{SLIPS}")).said();
    assert_eq!((gravest, said.lines().count()), (Some(Severity::Note), 10), "{said}");
    let mut bind = Command::new("named-checkzone");
    bind.args(["-q", "-i", "none", "-k", "ignore", "-D", "example.com"])
        .arg(saved.path("zones/example.com.zone"));
    let Ok(dump) = bind.output() else { return missing("named-checkzone") };
    let ours = records(format!("{HEAD}{SLIPS}"));
    assert_eq!((ours.len(), ours), (10, records(String::from_utf8(dump.stdout).unwrap())));
}
