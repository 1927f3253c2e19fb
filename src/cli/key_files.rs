//! The files that `steerdns key import` reads.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::dns::dnssec::key::{DnssecKey, PublicKey};
use crate::dns::dnssec::key_file::{KeyTiming, parse_private_key_file, parse_public_key_file};
use crate::dns::dnssec::pem::{is_pem, parse_private_key};
use crate::dns::dnssec::signer::ZoneKey;
use crate::dns::wire::name::Name;
use crate::io::load::disk::read_file;

/// Keys by their zones.
type Keys = BTreeMap<Name, Vec<ZoneKey>>;

/// Reads `.private` files, each with the `.key` file beside it.
pub(super) fn pairs(files: &[PathBuf]) -> Result<Keys, String> {
    let mut keys = Keys::new();
    for file in files {
        let private = text(file)?;
        let beside = file.with_extension("key");
        if is_pem(&private) {
            let what = "is a PEM file, as Knot keeps keys, and tells neither its zone nor its role: save the zone's public keys with \
                        `dig @OLD-SERVER ZONE DNSKEY >dnskey.txt`, and add `--dnskey dnskey.txt`";
            return Err(wrong(file, what));
        }
        let public = text(&beside)
            .map_err(|what| format!("{what}; `--dnskey FILE` names the DNSKEY records instead"))?;
        let (origin, public) = parse_public_key_file(&public).map_err(|what| wrong(&beside, &what))?;
        let (key, times) = parse_private_key_file(&private, public).map_err(|what| wrong(file, &what))?;
        keys.entry(origin).or_default().push(ZoneKey { key: Arc::new(key), times });
    }
    Ok(keys)
}

/// Finds the private key of each DNSKEY record in the file `records` among `files`. Adds a line to `words` about those that are left
/// over: Knot keeps the keys of all zones in one directory, retired ones included.
pub(super) fn matched(files: &[PathBuf], records: &Path, words: &mut String) -> Result<Keys, String> {
    let mut wanted = published(&text(records)?).map_err(|what| wrong(records, &what))?;
    let (mut keys, mut others) = (Keys::new(), 0);
    for file in files {
        let text = text(file)?;
        let secret =
            if is_pem(&text) { parse_private_key(&text).map_err(|what| wrong(file, what))? } else { None };
        let pair = |public: &PublicKey| match secret {
            Some(secret) => {
                DnssecKey::from_parts(public.clone(), secret).map(|key| (key, KeyTiming::default()))
            }
            None => parse_private_key_file(&text, public.clone()).ok(),
        };
        let before = wanted.len();
        // Zones may share a key.
        wanted.retain(|(origin, public)| {
            let Some((key, times)) = pair(public) else { return true };
            keys.entry(origin.clone()).or_default().push(ZoneKey { key: Arc::new(key), times });
            false
        });
        others += usize::from(wanted.len() == before);
    }
    if let Some((origin, public)) = wanted.first() {
        // Caches may hold signatures of any published key, and the parent a DS record of it.
        return Err(format!(
            "none of these files has the private half of key {} of {origin}: name all keys of the zone",
            public.key_tag()
        ));
    }
    if others > 0 {
        let _ = writeln!(
            words,
            "left out {others} of {} files: `{}` has no DNSKEY record of them",
            files.len(),
            records.display()
        );
    }
    Ok(keys)
}

/// The DNSKEY records in the output of dig or kdig, or in a signed zone; each once.
fn published(text: &str) -> Result<Vec<(Name, PublicKey)>, String> {
    let (mut keys, mut entry, mut owner) = (Vec::new(), String::new(), String::new());
    for line in text.trim_start_matches('\u{feff}').lines() {
        let line = line.split(';').next().unwrap_or_default();
        if entry.is_empty() && line.starts_with(|first: char| !first.is_whitespace()) {
            line.split_whitespace().next().unwrap_or_default().clone_into(&mut owner);
        }
        entry += line;
        entry.push(' ');
        if entry.contains('(') && !entry.contains([')', '"']) {
            continue;
        }
        let record = std::mem::take(&mut entry).replace(['(', ')'], " ");
        // Behind owner, TTL and class; RRSIG and NSEC records have the word in their data.
        let mut words = record.split_whitespace().skip(usize::from(!record.starts_with(char::is_whitespace)));
        let rtype = words.find(|word| {
            !word.starts_with(|first: char| first.is_ascii_digit()) && !word.eq_ignore_ascii_case("IN")
        });
        if rtype.is_some_and(|rtype| rtype.eq_ignore_ascii_case("DNSKEY")) {
            if !owner.ends_with('.') {
                return Err("has a DNSKEY record without the whole name of its zone".into());
            }
            let key =
                parse_public_key_file(&format!("{owner} DNSKEY {}", words.collect::<Vec<_>>().join(" ")))?;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    match keys.is_empty() {
        true => {
            Err("has no DNSKEY record with its owner, as `dig ZONE DNSKEY` prints them without `+short`"
                .into())
        }
        false => Ok(keys),
    }
}

fn text(path: &Path) -> Result<String, String> {
    let octets = read_file(path).map_err(|error| wrong(path, &format!("cannot be read: {error}")))?;
    String::from_utf8(octets).map_err(|_| wrong(path, "is not UTF-8 text"))
}

fn wrong(path: &Path, what: &str) -> String {
    format!("`{}` {what}", path.display())
}
