//! What the name of a file says about its zone, where it was named for another server, or by an editor.

use std::net::IpAddr;

use crate::dns::wire::name::Name;
use crate::files::read::disk::{CLUSTERS_FILE, stem_of};
use crate::files::text::words::shown;
use crate::files::zone::reverse;
use crate::files::zone::targets::has_top_level;
use crate::places::geo::location::Prefix;

/// What people put before the name of a zone.
const BEGINNINGS: [&str; 9] =
    ["db.", "db-", "db_", "named.", "zone.", "pri.", "rev.", "reverse.", "forward."];
/// What people and editors put behind the name of a zone.
const ENDINGS: [&str; 14] = [
    ".zone", ".zon", ".zones", ".db", ".dns", ".hosts", ".rev", ".reverse", ".fwd", ".forward", ".txt",
    ".text", ".rtf", ".conf",
];
/// The endings of what editors, package managers, signers and operators keep beside a file on purpose.
const COPIES: [&str; 18] = [
    "bak", "backup", "old", "orig", "save", "swp", "swo", "tmp", "rej", "disabled", "off", "jnl", "dpkg",
    "rpmsave", "rpmnew", "j2", "tmpl", "sample",
];
/// Blocks of the networks that most reverse zones are of, by their first octets.
const USUAL_BLOCKS: [&[u8]; 5] = [&[192, 168], &[192, 0, 2], &[198, 51, 100], &[203, 0, 113], &[172, 16]];

/// The zone that a master file is probably of.
pub(in crate::files) struct Meant {
    /// What the names of the zone's files begin with.
    pub(in crate::files) stem: String,
    /// The network, where the file is named after that and not after its reverse zone.
    pub(in crate::files) network: Option<Prefix>,
}

impl Meant {
    /// The zone by the `text` of a file, else by its `name`.
    pub(in crate::files) fn of_file(name: &str, text: &str) -> Option<Meant> {
        if let Some(apex) = apex(text) {
            return Some(Meant { stem: stem_of(&apex), network: None });
        }
        let has = |rtype: &str| text.split_whitespace().any(|word| word.eq_ignore_ascii_case(rtype));
        let is_reverse = has("PTR") && !has("A") && !has("AAAA");
        Meant::of_name(name).filter(|meant| !is_reverse || meant.stem.ends_with(".arpa"))
    }

    /// The zone by the name of a file.
    pub(super) fn of_name(name: &str) -> Option<Meant> {
        let name = name.trim().to_ascii_lowercase();
        let mut stem = name.rfind(".zone.").map_or(&*name, |end| &name[..end]).trim_end_matches('.');
        while let Some(front) = ENDINGS.iter().find_map(|ending| stem.strip_suffix(ending)) {
            stem = front.trim_end_matches('.');
        }
        let bare = BEGINNINGS.iter().find_map(|beginning| stem.strip_prefix(beginning)).unwrap_or(stem);
        if let Some(network) = ipv4(bare).or_else(|| ipv6(bare)) {
            return Some(Meant { stem: reverse::name_of(network), network: Some(network) });
        }
        // `db.com` may be all of a name.
        let stem = if bare.contains('.') || !has_top_level(stem) { bare } else { stem };
        let stem = if stem.ends_with(".in-addr") || stem.ends_with(".ip6") {
            format!("{stem}.arpa")
        } else {
            stem.to_owned()
        };
        let is_name =
            stem.contains('.') && !stem.contains(' ') && Name::parse(&stem, Some(&Name::root())).is_ok();
        (is_name && !stem.contains(char::is_control)).then_some(Meant { stem, network: None })
    }

    /// How to name the file.
    pub(super) fn remedy(&self) -> String {
        let guess = self.network.map(|network| format!(", if it is the reverse zone of {network}"));
        format!("call it `{}.zone`{}", self.stem, guess.unwrap_or_default())
    }
}

/// The owner of a master file's SOA, where the file itself tells it; else its first `$ORIGIN`, where the SOA is in an included file.
fn apex(text: &str) -> Option<Name> {
    let mut origin: Option<Name> = None;
    let mut first = None;
    for line in text.trim_start_matches('\u{feff}').lines() {
        let words: Vec<&str> =
            line.split(';').next().unwrap_or_default().split_whitespace().take(4).collect();
        match words[..] {
            [directive, name, ..] if directive.eq_ignore_ascii_case("$ORIGIN") => {
                origin = Name::parse(name, Some(&Name::root())).ok();
                first = first.or(origin.clone());
            }
            [owner, ..] if words.iter().any(|word| word.eq_ignore_ascii_case("SOA")) => {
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

/// The network in `192.0.2`, `192-0-2`, `192.0.2.0`, `192.0.2.0_24`, or backwards in `2.0.192`.
fn ipv4(name: &str) -> Option<Prefix> {
    let numbers = name.split(['.', '-', '_']).filter(|part| *part != "x").map(|part| part.parse().ok());
    let mut octets: Vec<u8> = numbers.collect::<Option<_>>()?;
    let kept = match octets[..] {
        [_, _, _, _, bits @ 8..=32] => usize::from(bits / 8).min(3),
        [_, 0, 0, 0] => 1,
        [_, _, 0, 0] => 2,
        [_, _, _, _] => 3,
        [_] | [_, _] | [_, _, _] => {
            let backwards: Vec<u8> = octets.iter().rev().copied().collect();
            let is_usual = |octets: &[u8]| USUAL_BLOCKS.iter().any(|block| octets.starts_with(block));
            // No network with hosts begins with 0, and few zones are of 1/8 to 9/8.
            let ends_in_10 = backwards[0] == 10 && octets[0] < 10;
            if is_usual(&backwards) || octets[0] == 0 || ends_in_10 {
                octets = backwards;
            }
            octets.len()
        }
        _ => return None,
    };
    octets.resize(4, 0);
    Some(Prefix::new_masked(IpAddr::from(*octets.first_chunk::<4>()?), 8 * kept as u8))
}

/// The network in `2001.db8.1`, `2001:db8:1::`, `2001-db8-1--48`, or digit by digit in `8.b.d.0.1.0.0.2` and `2.0.0.1.0.d.b.8`.
fn ipv6(name: &str) -> Option<Prefix> {
    let name = name.replace([':', '-', '_'], ".");
    let (groups, bits) =
        name.split_once("..").map_or((&*name, ""), |(groups, bits)| (groups, bits.trim_matches('.')));
    let groups: Vec<&str> = groups.split('.').collect();
    let is_hex =
        |group: &&str| (1..=4).contains(&group.len()) && group.bytes().all(|octet| octet.is_ascii_hexdigit());
    // Global addresses begin with 2, unique local ones with f.
    let begins = |group: &str| group.starts_with(['2', 'f']);
    let digits: String = match groups[..] {
        _ if !groups.iter().all(is_hex) => return None,
        [first, .., last] if groups.len() > 5 && groups.iter().all(|group| group.len() == 1) => {
            match begins(last) || !begins(first) {
                true => groups.iter().rev().copied().collect(),
                false => groups.concat(),
            }
        }
        [first, _, ..] if first.len() == 4 && begins(first) && first != "face" && first != "feed" => {
            groups.iter().map(|group| format!("{group:0>4}")).collect()
        }
        _ => return None,
    };
    let address = u128::from_str_radix(&format!("{digits:0<32}"), 16).ok().filter(|_| digits.len() < 32)?;
    let bits = if bits.is_empty() { 4 * digits.len() as u8 } else { bits.parse::<u8>().ok()? / 4 * 4 };
    Some(Prefix::new_masked(IpAddr::V6(address.into()), bits))
}

/// Whether a name in lower case is that of a backup copy, a journal or a template: `a.zone~`, `a.zone.bak`, `a.zone.old-2`, `a.zone.1`.
pub(super) fn is_copy(name: &str) -> bool {
    let is_copy = |ending: &str| {
        let mut rests = COPIES.iter().filter_map(|copy| ending.strip_prefix(copy));
        rests.any(|rest| !rest.starts_with(|any: char| any.is_ascii_alphabetic()))
    };
    let mut rests = [".zone.", ".toml."].iter().filter_map(|ending| Some(name.rsplit_once(ending)?.1));
    let is_dated =
        rests.any(|rest| rest.starts_with(|any: char| any.is_ascii_digit()) || rest.split('.').any(is_copy));
    name.ends_with('~')
        || name.starts_with('#')
        || is_dated
        || name.rsplit_once('.').is_some_and(|(_, last)| is_copy(last))
}

/// The name that a TOML file has without what follows its ending, and in lower case: `example.com.toml` of `example.com.TOML.txt`.
pub(super) fn toml_of(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase();
    let (stem, rest) = [".toml", ".tml"].iter().find_map(|ending| name.rsplit_once(ending))?;
    (!rest.starts_with(|any: char| any.is_ascii_alphanumeric())).then(|| format!("{}.toml", shown(stem)))
}

/// Whether a name is like those of master files, here or on other servers, or of the TOML files beside them.
pub(super) fn is_named_like_a_zones(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_toml = toml_of(&name).is_some_and(|toml| toml == CLUSTERS_FILE || toml.matches('.').count() > 1);
    let bare = name.strip_suffix(".txt").unwrap_or(&name);
    let has_ending = [".zone", ".db", ".dns", ".hosts", ".rev"].iter().any(|ending| bare.ends_with(ending));
    // Two letters are a country, unless they end the name of a script, a text or an archive.
    let last = bare.rsplit_once('.').map_or("", |(_, last)| last);
    let is_country = last.len() == 2
        && last.bytes().all(|octet| octet.is_ascii_lowercase())
        && !NO_COUNTRIES.contains(&last);
    !is_copy(&name) && (is_toml || has_ending || name.starts_with("db.") || has_top_level(bare) || is_country)
}

/// Endings of two letters that files have more often than zones.
const NO_COUNTRIES: [&str; 12] = ["md", "sh", "py", "pl", "rb", "js", "ts", "go", "rs", "tf", "gz", "xz"];
