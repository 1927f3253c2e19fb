//! Guesses the zone of a file that follows another server's naming convention or was renamed by an editor.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::read::filesystem::{CLUSTERS_FILE, zone_file_stem};
use crate::text::idn;
use crate::text::wording::format_value;
use crate::zonefile::lint_targets::has_well_known_tld;
use crate::zonefile::reverse;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::geo::location::Prefix;

/// Common prefixes before the zone name in a file name.
const COMMON_PREFIXES: [&str; 9] =
    ["db.", "db-", "db_", "named.", "zone.", "pri.", "rev.", "reverse.", "forward."];
/// Suffixes that people and editors commonly add after the zone name.
const COMMON_SUFFIXES: [&str; 14] = [
    ".zone", ".zon", ".zones", ".db", ".dns", ".hosts", ".rev", ".reverse", ".fwd", ".forward", ".txt",
    ".text", ".rtf", ".conf",
];
/// Suffixes of files that editors, package managers, signers and operators deliberately leave next to the
/// original.
const BACKUP_SUFFIXES: [&str; 18] = [
    "bak", "backup", "old", "orig", "save", "swp", "swo", "tmp", "rej", "disabled", "off", "jnl", "dpkg",
    "rpmsave", "rpmnew", "j2", "tmpl", "sample",
];
/// The leading bytes of the address blocks that most reverse zones belong to.
const COMMON_REVERSE_BLOCKS: [&[u8]; 5] =
    [&[192, 168], &[192, 0, 2], &[198, 51, 100], &[203, 0, 113], &[172, 16]];

/// The zone that a zone file probably belongs to.
pub struct ZoneGuess {
    /// The correct stem of the zone's file names.
    pub stem: String,
    /// The network, if the file is named after it instead of after its reverse zone.
    pub network: Option<Prefix>,
    /// Whether the file's contents name the zone, or the guess ends in a common top-level domain.
    pub is_reliable: bool,
}

impl ZoneGuess {
    /// Guesses from the SOA owner or `$ORIGIN` in `text`, or else from the file `name`.
    pub fn from_file(name: &str, text: &str) -> Option<ZoneGuess> {
        if let Some(apex) = find_apex(text) {
            let apex = idn::to_queried_name(&apex).unwrap_or(apex);
            return Some(ZoneGuess { stem: zone_file_stem(&apex), network: None, is_reliable: true });
        }
        let has_type = |rtype: &str| text.split_whitespace().any(|token| token.eq_ignore_ascii_case(rtype));
        let is_reverse = has_type("PTR") && !has_type("A") && !has_type("AAAA");
        ZoneGuess::from_file_name(name).filter(|guess| !is_reverse || guess.stem.ends_with(".arpa"))
    }

    /// Guesses from a name such as `db.example.com`. A file named after an IP network gives that network's
    /// reverse zone.
    pub(super) fn from_file_name(name: &str) -> Option<ZoneGuess> {
        let name = name.trim().to_ascii_lowercase();
        let mut stem = name.rfind(".zone.").map_or(&*name, |end| &name[..end]).trim_end_matches('.');
        while let Some(front) = COMMON_SUFFIXES.iter().find_map(|suffix| stem.strip_suffix(suffix)) {
            stem = front.trim_end_matches('.');
        }
        let bare = COMMON_PREFIXES.iter().find_map(|prefix| stem.strip_prefix(prefix)).unwrap_or(stem);
        if let Some(network) = parse_ipv4_network(bare).or_else(|| parse_ipv6_network(bare)) {
            return Some(ZoneGuess {
                stem: reverse::reverse_name(network),
                network: Some(network),
                is_reliable: false,
            });
        }
        // `db.com` may be a complete zone name.
        let stem = if bare.contains('.') || !has_well_known_tld(stem) { bare } else { stem };
        let stem = if stem.ends_with(".in-addr") || stem.ends_with(".ip6") {
            format!("{stem}.arpa")
        } else {
            stem.to_owned()
        };
        let is_name =
            stem.contains('.') && !stem.contains(' ') && Name::parse(&stem, Some(&Name::root())).is_ok();
        let is_reliable = has_well_known_tld(&stem) || has_country_code_tld(&stem);
        (is_name && !stem.contains(char::is_control)).then_some(ZoneGuess {
            stem,
            network: None,
            is_reliable,
        })
    }

    pub(super) fn rename_hint(&self) -> String {
        let guess = self.network.map(|network| format!(" if it is the reverse zone for {network}"));
        format!("rename the file to `{}.zone`{}", self.stem, guess.unwrap_or_default())
    }
}

/// Returns the owner of the SOA record, or the first `$ORIGIN` if the SOA is in an included file.
fn find_apex(text: &str) -> Option<Name> {
    let mut origin: Option<Name> = None;
    let mut first = None;
    for line in text.trim_start_matches('\u{feff}').lines() {
        let tokens: Vec<&str> =
            line.split(';').next().unwrap_or_default().split_whitespace().take(4).collect();
        match tokens[..] {
            [directive, name, ..] if directive.eq_ignore_ascii_case("$ORIGIN") => {
                origin = Name::parse(name, Some(&Name::root())).ok();
                first = first.or(origin.clone());
            }
            [owner, ..] if tokens.iter().any(|token| token.eq_ignore_ascii_case("SOA")) => {
                let owner = if line.starts_with(owner) { owner } else { "@" };
                first = Name::parse(owner, origin.as_ref()).ok();
                break;
            }
            [directive, ..] if directive.eq_ignore_ascii_case("$INCLUDE") && first.is_some() => break,
            _ => {}
        }
    }
    first.filter(|apex| *apex != Name::root())
}

/// Parses a file name such as `192.0.2`, `192-0-2`, `192.0.2.0`, `192.0.2.0_24`, or the reversed `2.0.192`.
fn parse_ipv4_network(name: &str) -> Option<Prefix> {
    let numbers = name.split(['.', '-', '_']).filter(|part| *part != "x").map(|part| part.parse().ok());
    let mut bytes: Vec<u8> = numbers.collect::<Option<_>>()?;
    let prefix_bytes = match bytes[..] {
        [_, _, _, _, bits @ 8..=32] => usize::from(bits / 8).min(3),
        [_, 0, 0, 0] => 1,
        [_, _, 0, 0] => 2,
        [_, _, _, _] => 3,
        [_] | [_, _] | [_, _, _] => {
            let reversed: Vec<u8> = bytes.iter().rev().copied().collect();
            let is_common = |bytes: &[u8]| COMMON_REVERSE_BLOCKS.iter().any(|block| bytes.starts_with(block));
            // No network with hosts starts with 0, and few zones belong to 1/8 through 9/8.
            let ends_in_10 = reversed[0] == 10 && bytes[0] < 10;
            if is_common(&reversed) || bytes[0] == 0 || ends_in_10 {
                bytes = reversed;
            }
            bytes.len()
        }
        _ => return None,
    };
    bytes.resize(4, 0);
    Some(Prefix::new_masked(IpAddr::from(*bytes.first_chunk::<4>()?), 8 * prefix_bytes as u8))
}

/// Parses a file name such as `2001.db8.1`, `2001:db8:1::` or `2001-db8-1--48`, or nibbles such as
/// `8.b.d.0.1.0.0.2` or `2.0.0.1.0.d.b.8`.
fn parse_ipv6_network(name: &str) -> Option<Prefix> {
    let name = name.replace([':', '-', '_'], ".");
    let (groups, bits) =
        name.split_once("..").map_or((&*name, ""), |(groups, bits)| (groups, bits.trim_matches('.')));
    let groups: Vec<&str> = groups.split('.').collect();
    let is_hex =
        |group: &&str| (1..=4).contains(&group.len()) && group.bytes().all(|byte| byte.is_ascii_hexdigit());
    // Global addresses start with 2, and unique local addresses with f.
    let is_leading_group = |group: &str| group.starts_with(['2', 'f']);
    let digits: String = match groups[..] {
        _ if !groups.iter().all(is_hex) => return None,
        [first, .., last] if groups.len() > 5 && groups.iter().all(|group| group.len() == 1) => {
            match is_leading_group(last) || !is_leading_group(first) {
                true => groups.iter().rev().copied().collect(),
                false => groups.concat(),
            }
        }
        [first, _, ..]
            if first.len() == 4 && is_leading_group(first) && first != "face" && first != "feed" =>
        {
            groups.iter().map(|group| format!("{group:0>4}")).collect()
        }
        _ => return None,
    };
    if digits.len() >= 32 {
        return None;
    }
    let address = u128::from_str_radix(&format!("{digits:0<32}"), 16).ok()?;
    let bits = if bits.is_empty() { 4 * digits.len() as u8 } else { bits.parse::<u8>().ok()? / 4 * 4 };
    Some(Prefix::new_masked(IpAddr::V6(address.into()), bits))
}

/// Returns whether a lowercase file name belongs to a backup copy, journal or template: `a.zone~`,
/// `a.zone.bak`, `a.zone.old-2`, `a.zone.1`.
pub(super) fn is_backup_name(name: &str) -> bool {
    let is_backup_suffix = |suffix: &str| {
        let mut rests = BACKUP_SUFFIXES.iter().filter_map(|backup| suffix.strip_prefix(backup));
        rests.any(|rest| !rest.starts_with(|c: char| c.is_ascii_alphabetic()))
    };
    let mut rests = [".zone.", ".toml."].iter().filter_map(|suffix| Some(name.rsplit_once(suffix)?.1));
    let is_dated = rests
        .any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()) || rest.split('.').any(is_backup_suffix));
    name.ends_with('~')
        || name.starts_with('#')
        || is_dated
        || name.rsplit_once('.').is_some_and(|(_, last)| is_backup_suffix(last))
}

/// Returns whether `<stem>.zone` is named like a copy of a zone file: with spaces or parentheses, as file
/// managers and browsers name copies, or like another of the directory's entries `names` plus a suffix that is
/// not a top-level domain, as in `example.com-old.zone`.
pub(super) fn is_copy_name(stem: &str, names: &BTreeSet<String>) -> bool {
    let last = stem.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    let may_be_tld = (last.starts_with("xn--") || last.bytes().all(|byte| byte.is_ascii_alphabetic()))
        && last != "copy"
        && !BACKUP_SUFFIXES.contains(&last.as_str());
    let mut originals = stem.match_indices(['.', '-', '_']).map(|(end, _)| format!("{}.zone", &stem[..end]));
    stem.contains([' ', '(', ')']) || !may_be_tld && originals.any(|original| names.contains(&original))
}

/// Returns a TOML file's name in lowercase and without extra suffixes, such as `example.com.toml` for
/// `example.com.TOML.txt`. Returns `None` for other files.
pub(super) fn normalize_toml_name(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase();
    let (stem, rest) = [".toml", ".tml"].iter().find_map(|suffix| name.rsplit_once(suffix))?;
    (!rest.starts_with(|c: char| c.is_ascii_alphanumeric())).then(|| format!("{}.toml", format_value(stem)))
}

/// Returns whether a file name resembles that of a zone file (of steerdns or another server) or of an
/// accompanying TOML file.
pub(super) fn looks_like_zone_file_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_toml =
        normalize_toml_name(&name).is_some_and(|toml| toml == CLUSTERS_FILE || toml.matches('.').count() > 1);
    let bare = name.trim_suffix(".txt");
    let has_zone_suffix =
        [".zone", ".db", ".dns", ".hosts", ".rev"].iter().any(|suffix| bare.ends_with(suffix));
    !is_backup_name(&name)
        && (is_toml
            || has_zone_suffix
            || name.starts_with("db.")
            || has_well_known_tld(bare)
            || has_country_code_tld(bare))
}

/// A two-letter suffix is a country code, unless it is the extension of a script, document or archive.
fn has_country_code_tld(name: &str) -> bool {
    let last = name.rsplit_once('.').map_or("", |(_, last)| last);
    last.len() == 2
        && last.bytes().all(|byte| byte.is_ascii_lowercase())
        && !TWO_LETTER_EXTENSIONS.contains(&last)
}

/// Two-letter suffixes that are more often file extensions than top-level domains.
const TWO_LETTER_EXTENSIONS: [&str; 12] =
    ["md", "sh", "py", "pl", "rb", "js", "ts", "go", "rs", "tf", "gz", "xz"];
