//! Builds DNS UPDATE messages for k8s.example.com from `nsupdate`-style lines.

use std::sync::Arc;

use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::tsig::{TsigAlgorithm, TsigKey, TsigSigner};
use steerdns_core::dns::zone::record::Record;

use super::dns_client::{TestQuery, type_number};
use super::packet_server::{TSIG_SECRET, default_opt, encode_header, encode_name, encode_question};
use super::server_process::ServerProcess;

/// The apex of the dynamic zone.
pub const K8S_ORIGIN: &str = "k8s.example.com.";
/// The zone file of the dynamic zone.
pub const K8S_ZONE: &str =
    "$TTL 1h\n@ SOA ns1.example.com. hostmaster.example.com. 7 1h 15m 3d 5m\n@ NS ns1.example.com.\n";

/// Returns `[key.…]` sections for steerdns.toml with these key names, all with the same secret.
pub fn keys_toml(names: &[&str]) -> String {
    let key =
        |name: &&str| format!("[key.{name}]\nsecret = \"MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=\"\n");
    names.iter().map(key).collect()
}

/// Returns the fully qualified form of a name in the zone. `@` is the apex, and a name with a trailing dot is
/// unchanged.
pub fn qualify_name(owner: &str) -> String {
    Name::parse(owner, Some(&Name::parse(K8S_ORIGIN, None).unwrap())).unwrap().to_string()
}

/// Encodes RDATA that is given in zone file syntax, or as hex digits after `0x`.
pub fn encode_rdata(rtype: &str, data: &str) -> Box<[u8]> {
    if let Some(digits) = data.strip_prefix("0x") {
        return steerdns_core::base::text::decode_hex(digits).unwrap();
    }
    let records = super::parse_zone(K8S_ORIGIN, &format!("{K8S_ZONE}x {rtype} {data}\n")).records;
    let Record { rdata, .. } = records.into_iter().find(|record| record.owner.label_count() == 4).unwrap();
    rdata
}

/// Encodes an UPDATE message with EDNS. Each line is `add NAME TTL TYPE DATA`, `delete NAME [TYPE [DATA]]`,
/// or one of the prerequisites `yx NAME [TYPE [DATA]]` and `nx NAME [TYPE]`. DATA may be raw bytes, such as
/// `0x0102`.
pub fn encode_update(lines: &[impl AsRef<str>]) -> Vec<u8> {
    let (mut prerequisites, mut changes) = (Vec::new(), Vec::new());
    for line in lines {
        let mut tokens = line.as_ref().split(' ');
        let (verb, owner) = (tokens.next().unwrap(), qualify_name(tokens.next().unwrap()));
        let ttl_secs: u32 = if verb == "add" { tokens.next().unwrap().parse().unwrap() } else { 0 };
        let (rtype, data) = (tokens.next().unwrap_or("ANY"), tokens.collect::<Vec<_>>().join(" "));
        let class: u16 = match (verb, data.is_empty()) {
            ("add", _) | ("yx", false) => 1,
            ("delete" | "yx", true) => 255,
            _ => 254,
        };
        let rdata = if data.is_empty() { Box::default() } else { encode_rdata(rtype, &data) };
        let fixed_fields =
            [&type_number(rtype).to_be_bytes()[..], &class.to_be_bytes(), &ttl_secs.to_be_bytes()].concat();
        let record =
            [&encode_name(&owner)[..], &fixed_fields, &(rdata.len() as u16).to_be_bytes(), &rdata].concat();
        if matches!(verb, "yx" | "nx") { &mut prerequisites } else { &mut changes }.push(record);
    }
    let header_bytes = encode_header(5 << 11, [1, prerequisites.len() as u16, changes.len() as u16, 1]);
    [vec![header_bytes, encode_question(K8S_ORIGIN, "SOA", 1)], prerequisites, changes, vec![default_opt()]]
        .concat()
        .concat()
}

/// Returns `message` with a TSIG record, signed at the given Unix time with the named key from [`keys_toml`].
pub fn sign_message(key: &str, message: &[u8], unix_secs: u64) -> Vec<u8> {
    let key = Arc::new(TsigKey::new(
        Name::parse(key, Some(&Name::root())).unwrap(),
        TsigAlgorithm::Sha256,
        TSIG_SECRET,
    ));
    let mut buf = [message, &[0; 500]].concat();
    let len = TsigSigner::for_query(key, [message[0], message[1]]).sign(&mut buf, message.len(), unix_secs);
    buf.truncate(len);
    buf
}

pub(crate) fn query_serial(server: &ServerProcess) -> u32 {
    server.query(&TestQuery::new(&qualify_name("@"), "SOA")).answers()[0]
        .split(' ')
        .nth(5)
        .unwrap()
        .parse()
        .unwrap()
}
