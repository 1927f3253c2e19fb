//! A DNSSEC test zone with every kind of name.

use super::sim_server::MemoryFiles;

/// The zone apex.
pub const ORIGIN: &str = "live.example.com.";

/// The zone file: wildcards, empty non-terminals, delegations with and without DS, a DNAME, and CNAMEs to all
/// of them.
pub const ZONE_TEXT: &str = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\n@ MX 10 mail\n@ CAA 0 issue \"ca.example\"\n\
    ns1 A 192.0.2.53\nmail A 192.0.2.25\nwww CNAME play\ndeep CNAME www\nto-any CNAME x.docs\nto-wild CNAME x.wild\n*.docs TXT \"any\"\n\
    *.docs A 192.0.2.80\na.b.ent TXT \"deep\"\n*.al CNAME play\nsub NS ns.sub\nns.sub A 192.0.2.54\nsec NS ns.sec\nns.sec A 192.0.2.55\n\
    sec DS 12345 13 2 0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\nold DNAME new\nx.new A 192.0.2.90\n\
    srv SRV 1 2 80 mail\nnaptr NAPTR 1 2 \"u\" \"E2U\" \"!a!b!\" repl.example.\n";

/// The zone's TOML file, without the `[dnssec]` section.
pub const SERVICES_TOML: &str = "expose = \"nodes\"\n\
    [service.play]\npolicy = \"everywhere\"\ncheck = \"edge\"\nttl = \"5s\"\nhttps = { alpn = [\"h2\"] }\nsrv = \"_rtmp._tcp\"\n\
    [service.\"*.wild\"]\npolicy = \"everywhere\"\ncheck = \"edge\"\nttl = \"5s\"\n\
    [service.many]\npolicy = \"everywhere\"\ncheck = \"edge\"\nttl = \"5s\"\nspread_answers = 2\n\
    [challenge.play]\n";

/// Existing and nonexistent names to query, relative to the apex. Delegations are only queried for DS.
pub const QUERY_NAMES: [&str; 44] = [
    "",
    "ns1.",
    "mail.",
    "www.",
    "deep.",
    "to-any.",
    "to-wild.",
    "nix.",
    "a.nix.",
    "docs.",
    "x.docs.",
    "x.y.docs.",
    "ent.",
    "b.ent.",
    "a.b.ent.",
    "q.ent.",
    "al.",
    "x.al.",
    "sub.",
    "sec.",
    "old.",
    "x.old.",
    "y.old.",
    "new.",
    "x.new.",
    "srv.",
    "naptr.",
    "play.",
    "_rtmp._tcp.play.",
    "_tcp.play.",
    "q.play.",
    "a.wild.",
    "b.c.wild.",
    "wild.",
    "many.",
    "fra.",
    "sin.",
    "fra-1.fra.",
    "q.fra.",
    "_acme-challenge.play.",
    "q._acme-challenge.play.",
    "zz.",
    "_.",
    "0.",
];

/// The record types to query.
pub const QUERY_TYPES: [&str; 12] =
    ["A", "AAAA", "HTTPS", "SRV", "TXT", "MX", "NS", "SOA", "DS", "DNSKEY", "CAA", "TYPE59"];

/// Returns whether the zone is authoritative for this relative name and type. It is not for delegated names
/// (except DS), or for DS at its apex, which belongs to the parent.
pub fn is_authoritative_for(name: &str, rtype: &str) -> bool {
    let is_cut = ["sub.", "sec."].contains(&name);
    if rtype == "DS" { !name.is_empty() } else { !is_cut }
}

/// A `parent` setting for a nameserver that never responds.
pub const UNREACHABLE_PARENT: &str = "parent = [\"127.0.0.1:9\"]\n";

/// Returns a server configuration with this zone. `dnssec` is the body of its `[dnssec]` section.
pub fn config_files(dnssec: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\nzones = \"zones\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.insert(
        "zones/clusters.toml",
        "[check.edge]\nkind = \"tcp\"\nport = 1\ntimeout = \"1s\"\n[policy.everywhere]\n\
         [cluster.fra]\nplace = [50.11, 8.68]\nnode.fra-1 = [\"203.0.113.11\", \"2001:db8:2::11\"]\nnode.fra-2 = [\"203.0.113.12\"]\n\
         [cluster.sin]\nplace = [1.35, 103.82]\nnode.sin-1 = [\"192.0.2.11\", \"2001:db8:1::11\"]\n",
    );
    files.insert("zones/live.example.com.toml", &zone_toml(dnssec));
    files.insert("zones/live.example.com.zone", ZONE_TEXT);
    files
}

/// Returns the zone's TOML file. `dnssec` is the body of `[dnssec]`, or empty for an unsigned zone. Unless it
/// sets `parent`, DS lookups go to an unreachable loopback address.
pub fn zone_toml(dnssec: &str) -> String {
    let parent = if dnssec.contains("parent = ") { "" } else { UNREACHABLE_PARENT };
    let dnssec = if dnssec.is_empty() { String::new() } else { format!("[dnssec]\n{parent}{dnssec}\n") };
    format!("{SERVICES_TOML}{dnssec}")
}
