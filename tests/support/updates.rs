//! UPDATE messages of k8s.example.com, from lines as `nsupdate` takes them.

use std::sync::Arc;

use steerdns::dns::wire::name::Name;
use steerdns::dns::wire::tsig::{TsigAlgorithm, TsigKey, TsigSigner};
use steerdns::dns::zone::record::Record;

use super::ask::type_number;
use super::desk::{SECRET, header, name, plain_opt, question};

/// The apex of the dynamic zone.
pub const K8S: &str = "k8s.example.com.";
/// Its master file.
pub const K8S_ZONE: &str =
    "$TTL 1h\n@ SOA ns1.example.com. hostmaster.example.com. 7 1h 15m 3d 5m\n@ NS ns1.example.com.\n";

/// `[key.…]` of steerdns.toml for keys of these names, which all have the same secret.
pub fn keys(names: &[&str]) -> String {
    let key =
        |name: &&str| format!("[key.{name}]\nsecret = \"MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=\"\n");
    names.iter().map(key).collect()
}

/// A name of the zone in full: `@` is the apex, and a name with a final dot is whole already.
pub fn whole(owner: &str) -> String {
    Name::parse(owner, Some(&Name::parse(K8S, None).unwrap())).unwrap().to_string()
}

/// The RDATA of a type as a master file has it.
pub fn rdata(rtype: &str, data: &str) -> Box<[u8]> {
    if let Some(digits) = data.strip_prefix("0x") {
        return steerdns::dns::dynamic::journal_entry::decode_hex(digits).unwrap();
    }
    let records = super::zone(K8S, &format!("{K8S_ZONE}x {rtype} {data}\n")).records;
    let Record { rdata, .. } = records.into_iter().find(|record| record.owner.label_count() == 4).unwrap();
    rdata
}

/// An UPDATE with EDNS. Lines are `add NAME TTL TYPE DATA`, `delete NAME [TYPE [DATA]]`, and the prerequisites `yx NAME [TYPE [DATA]]` and
/// `nx NAME [TYPE]`. DATA may be octets: `0x0102`.
pub fn update(lines: &[impl AsRef<str>]) -> Vec<u8> {
    let (mut prerequisites, mut changes) = (Vec::new(), Vec::new());
    for line in lines {
        let mut words = line.as_ref().split(' ');
        let (verb, owner) = (words.next().unwrap(), whole(words.next().unwrap()));
        let ttl_s: u32 = if verb == "add" { words.next().unwrap().parse().unwrap() } else { 0 };
        let (rtype, data) = (words.next().unwrap_or("ANY"), words.collect::<Vec<_>>().join(" "));
        let class: u16 = match (verb, data.is_empty()) {
            ("add", _) | ("yx", false) => 1,
            ("delete" | "yx", true) => 255,
            _ => 254,
        };
        let rdata = if data.is_empty() { Box::default() } else { rdata(rtype, &data) };
        let fixed =
            [&type_number(rtype).to_be_bytes()[..], &class.to_be_bytes(), &ttl_s.to_be_bytes()].concat();
        let record = [&name(&owner)[..], &fixed, &(rdata.len() as u16).to_be_bytes(), &rdata].concat();
        if matches!(verb, "yx" | "nx") { &mut prerequisites } else { &mut changes }.push(record);
    }
    let head = header(5 << 11, [1, prerequisites.len() as u16, changes.len() as u16, 1]);
    [vec![head, question(K8S, "SOA", 1)], prerequisites, changes, vec![plain_opt()]].concat().concat()
}

/// A message with the TSIG of one of the [`keys`].
pub fn signed(key: &str, message: &[u8], unix_s: u64) -> Vec<u8> {
    let key =
        Arc::new(TsigKey::new(Name::parse(key, Some(&Name::root())).unwrap(), TsigAlgorithm::Sha256, SECRET));
    let mut buf = [message, &[0; 500]].concat();
    let len = TsigSigner::for_query(key, [message[0], message[1]]).sign(&mut buf, message.len(), unix_s);
    buf.truncate(len);
    buf
}
