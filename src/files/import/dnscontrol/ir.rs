//! What `dnscontrol print-ir` writes: the zones of a dnsconfig.js as JSON.

use super::{FORMATS, Record, TTL_S, name};
use crate::dns::wire::name::Name;
use crate::files::import::listed::Listed;
use crate::files::import::master;
use crate::files::import::settings::Settings;
use crate::files::import::tree::Value;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::files::zone::respell::quoted;

/// What to do about records that DNSControl leaves to others.
const UNMANAGED: &str =
    "the zone may have records that are not in this file: `dnscontrol get-zones --format=zone` lists all";

/// The zones with the wanted tag, and those that have none.
pub(super) fn read(
    root: &Value,
    tag: Option<&str>,
    settings: &mut Settings,
    remarks: &mut Vec<Issue>,
) -> Result<Vec<(Listed, Vec<Record>)>, Issue> {
    let domains = root
        .get("domains")
        .ok_or_else(|| Issue::error(root.at.clone(), "no `domains` are here").remedy(FORMATS))?;
    root.doubt_numbers(&["ttl"], remarks);
    let split = |domain: &Value| {
        let written = domain.text_of("name").unwrap_or_default();
        let (name, own) = written.split_once('!').unwrap_or((written, ""));
        let own =
            domain.text_of("tag").or_else(|| domain.get("meta")?.text_of("dnscontrol_tag")).unwrap_or(own);
        (name.to_ascii_lowercase(), own.to_owned())
    };
    let all: Vec<(String, String)> = domains.elements().iter().map(split).collect();
    let mut zones = Vec::new();
    for (domain, (written, own)) in domains.elements().iter().zip(&all) {
        let has_wanted = || all.iter().any(|(name, own)| name == written && Some(&**own) == tag);
        if Some(&**own) != tag && (!own.is_empty() || has_wanted()) {
            let what = format!("the zone `{}` with the tag `{}` is left out", shown(written), shown(own));
            remarks
                .push(domain.remark(what, "`--view` chooses a tag: import each into a directory of its own"));
            continue;
        }
        let Ok(origin) = Name::parse(written, Some(&Name::root())) else {
            remarks.push(domain.remark(format!("`{}` is not a name", shown(written)), "left out"));
            continue;
        };
        let list = |key: &str| domain.get(key).map(Value::elements).unwrap_or_default();
        let mut note = |word, remedy, is: bool| is.then(|| settings.note(word, remedy, &origin, &domain.at));
        note("NO_PURGE", UNMANAGED, domain.flag_of("keepunknown"));
        note(
            "IGNORE",
            UNMANAGED,
            domain.flag_of("ignore_external_dns")
                || ["unmanaged", "ignored_names"].iter().any(|key| !list(key).is_empty()),
        );
        note(
            "AUTODNSSEC_ON",
            "remove the DS record from the parent zone before the delegation changes",
            domain.flag_of("auto_dnssec"),
        );
        note("rawrecords", "run `dnscontrol print-ir` without `--raw`", !list("rawrecords").is_empty());
        let meta = domain.get("meta").map(Value::entries).unwrap_or_default();
        let is_proxied =
            meta.iter().any(|own| own.key == "cloudflare_proxy_default" && own.value.text() == Some("on"));
        note(
            "cloudflare_proxy_default",
            "clients get the addresses of the origins, which are public then",
            is_proxied,
        );
        let mut zone = Listed::new(origin.clone(), domain.at.clone());
        let ttl_s = domain.get("meta").and_then(|meta| meta.number_of("ns_ttl")).unwrap_or(TTL_S);
        for server in list("nameservers") {
            zone.record(&origin, ttl_s, "NS", server.text_of("name").unwrap_or_default(), &server.at);
        }
        let records = list("records").iter().filter_map(|record| {
            let read = of_record(record, &origin);
            if read.is_none() {
                let [kind, name] = ["type", "name"].map(|key| shown(record.text_of(key).unwrap_or_default()));
                remarks.push(record.remark(
                    format!("the {kind} of `{name}` cannot be read"),
                    "left out: write it into the zone",
                ));
            }
            read
        });
        zones.push((zone, records.collect()));
    }
    Ok(zones)
}

/// A record of `print-ir`, which leaves out fields that are 0 or empty.
fn of_record(record: &Value, origin: &Name) -> Option<Record> {
    let (kind, target) = (record.text_of("type")?, record.text_of("target").unwrap_or_default());
    let numbers = |keys: &str| {
        keys.split(' ').map(|key| record.text_of(key).unwrap_or("0")).collect::<Vec<_>>().join(" ")
    };
    let text = |key: &str| record.text_of(key).unwrap_or_default();
    let string = |key: &str| quoted(text(key).as_bytes());
    let host = || Some(name(if target.is_empty() { "." } else { target }, origin)?.to_string());
    let data = match kind {
        _ if !text("zonfefilepartial").is_empty() => text("zonfefilepartial").into(),
        "CNAME" | "DNAME" | "NS" | "PTR" | "ALIAS" | "R53_ALIAS" => host()?,
        "TXT" => match record.get("txtstrings").map(Value::texts).filter(|strings| !strings.is_empty()) {
            Some(strings) => strings.into_iter().map(master::strings).collect::<Vec<_>>().join(" "),
            None => master::strings(target),
        },
        "MX" => format!("{} {}", numbers("mxpreference"), host()?),
        "SRV" => format!("{} {}", numbers("srvpriority srvweight srvport"), host()?),
        "CAA" => format!("{} {} {}", numbers("caaflag"), text("caatag"), string("target")),
        "DS" => format!("{} {}", numbers("dskeytag dsalgorithm dsdigesttype"), text("dsdigest")),
        "DNSKEY" => {
            format!("{} {}", numbers("dnskeyflags dnskeyprotocol dnskeyalgorithm"), text("dnskeypublickey"))
        }
        "SSHFP" => format!("{} {target}", numbers("sshfpalgorithm sshfpfingerprint")),
        "TLSA" => format!("{} {target}", numbers("tlsausage tlsaselector tlsamatchingtype")),
        "SMIMEA" => format!("{} {target}", numbers("smimeausage smimeaselector smimeamatchingtype")),
        "HTTPS" | "SVCB" => format!("{} {} {}", numbers("svcpriority"), host()?, text("svcparams")),
        "NAPTR" => {
            let strings = ["naptrflags", "naptrservice", "naptrregexp"].map(string).join(" ");
            format!("{} {strings} {}", numbers("naptrorder naptrpreference"), host()?)
        }
        "SOA" => {
            let mailbox = name(&text("soambox").replacen('@', ".", 1), origin)?;
            format!("{} {mailbox} {}", host()?, numbers("soaserial soarefresh soaretry soaexpire soaminttl"))
        }
        // The fields are those of the wire (RFC 1876 §2).
        "LOC" => {
            let hex =
                |key: &str, width: usize| format!("{:0width$x}", record.number_of::<u32>(key).unwrap_or(0));
            let octets =
                ["locversion", "locsize", "lochorizpre", "locvertpre"].map(|key| hex(key, 2)).concat();
            format!(
                "\\# 16 {octets}{}",
                ["loclatitude", "loclongitude", "localtitude"].map(|key| hex(key, 8)).concat()
            )
        }
        _ => target.into(),
    };
    let meta = record.get("meta").map(Value::entries).unwrap_or_default().iter();
    Some(Record {
        owner: name(record.text_of("name")?, origin)?,
        ttl_s: record.number_of("ttl").filter(|ttl_s| *ttl_s > 0).unwrap_or(TTL_S),
        kind: kind.into(),
        data,
        of_alias: record.get("r53_alias").and_then(|alias| alias.text_of("type")).map(String::from),
        meta: meta.filter_map(|entry| Some((entry.key.clone(), entry.value.text()?.into()))).collect(),
        at: record.at.clone(),
    })
}
