//! Parses the key files for `steerdns key import`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use steerdns_config::text::file_kind::FileKind;
use steerdns_core::dns::dnssec::key::{DnssecKey, PublicKey};
use steerdns_core::dns::dnssec::key_file::{KeyTiming, parse_private_key_file, parse_public_key_file};
use steerdns_core::dns::dnssec::pem::{is_pem, parse_private_key};
use steerdns_core::dns::dnssec::signer::ZoneKey;
use steerdns_core::dns::wire::name::Name;
use steerdns_io::load::disk::read_file;

type KeysByZone = BTreeMap<Name, Vec<ZoneKey>>;

/// Reads BIND-style `.private` files, each with the `.key` file next to it.
pub(crate) fn read_key_pairs(files: &[PathBuf]) -> Result<KeysByZone, String> {
    let mut keys = KeysByZone::new();
    for file in files {
        let private = read_text_file(file)?;
        let public_path = file.with_extension("key");
        if is_pem(&private) {
            let message = "is a PEM file, which does not identify the key's zone or role; save the zone's \
                           public keys with `dig @OLD-SERVER ZONE DNSKEY >dnskey.txt`, then pass `--dnskey \
                           dnskey.txt`";
            return Err(file_error(file, message));
        }
        let public = read_text_file(&public_path).map_err(|message| {
            format!("{message}; use `--dnskey FILE` to supply the DNSKEY records instead")
        })?;
        let (origin, public) =
            parse_public_key_file(&public).map_err(|message| file_error(&public_path, &message))?;
        let (key, times) =
            parse_private_key_file(&private, public).map_err(|message| file_error(file, &message))?;
        keys.entry(origin).or_default().push(ZoneKey { key: Arc::new(key), times });
    }
    Ok(keys)
}

/// Finds the private key in `files` for each DNSKEY record in the file `records`.
///
/// Appends a line about unused files to `output`. Knot stores the keys of all zones in one directory,
/// including retired ones.
pub(crate) fn match_private_keys(
    files: &[PathBuf],
    records: &Path,
    output: &mut String,
) -> Result<KeysByZone, String> {
    let mut wanted =
        parse_dnskey_records(&read_text_file(records)?).map_err(|message| file_error(records, &message))?;
    let mut keys = KeysByZone::new();
    let mut unused = 0;
    for file in files {
        let text = read_text_file(file)?;
        let secret = if is_pem(&text) {
            parse_private_key(&text).map_err(|message| file_error(file, message))?
        } else {
            None
        };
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
        unused += usize::from(wanted.len() == before);
    }

    if let Some((origin, public)) = wanted.first() {
        // Caches may hold signatures by any published key, and the parent may have a DS record for it.
        return Err(format!(
            "none of the files contains the private key with key tag {} for {origin}; pass all of the \
             zone's key files",
            public.key_tag()
        ));
    }
    if unused > 0 {
        let _ = writeln!(
            output,
            "skipped {unused} of {} key files: no matching DNSKEY record in `{}`",
            files.len(),
            records.display()
        );
    }
    Ok(keys)
}

/// Parses the distinct DNSKEY records from the output of dig or kdig, or from a signed zone file.
fn parse_dnskey_records(text: &str) -> Result<Vec<(Name, PublicKey)>, String> {
    let mut keys = Vec::new();
    let mut entry = String::new();
    let mut owner = String::new();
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
        // The type follows the owner, TTL and class. RRSIG and NSEC records also have `DNSKEY` in their data.
        let mut tokens =
            record.split_whitespace().skip(usize::from(!record.starts_with(char::is_whitespace)));
        let rtype = tokens.find(|token| {
            !token.starts_with(|first: char| first.is_ascii_digit()) && !token.eq_ignore_ascii_case("IN")
        });
        if rtype.is_some_and(|rtype| rtype.eq_ignore_ascii_case("DNSKEY")) {
            if !owner.ends_with('.') {
                return Err("contains a DNSKEY record whose owner name is not fully qualified".into());
            }
            let key =
                parse_public_key_file(&format!("{owner} DNSKEY {}", tokens.collect::<Vec<_>>().join(" ")))?;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }

    match keys.is_empty() {
        true => {
            Err("contains no DNSKEY record with an owner name: use `dig ZONE DNSKEY` without `+short`".into())
        }
        false => Ok(keys),
    }
}

fn read_text_file(path: &Path) -> Result<String, String> {
    let bytes = read_file(path).map_err(|error| file_error(path, &format!("cannot be read: {error}")))?;
    if let Some(kind) = FileKind::detect(&bytes) {
        return Err(file_error(path, &kind.error_message()));
    }
    String::from_utf8(bytes).map_err(|_| file_error(path, "is not valid UTF-8"))
}

fn file_error(path: &Path, message: &str) -> String {
    format!("`{}` {message}", path.display())
}
