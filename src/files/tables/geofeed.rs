//! Geofeeds (RFC 8805): lines of `prefix,country,region,city,postal code`, as networks publish them of themselves.
//!
//! City and postal code are not read: no coordinates follow from them. Fields beyond the fifth are ignored, since later versions of the
//! format may add some (§2.1.3).
//!
//! Most of these files come from other networks. So a wrong line is left out with a warning, and the others are used.
//! What has only one possible meaning is accepted without a warning: `UK` for `GB`, `PB` for `BR-PB`, `ZZ` for no country (§2.1.2), a header,
//! a repeated line.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;

use crate::files::issue::{At, Issue, Source};
use crate::files::tables::csv::{Field, Line, Remarks, lines};
use crate::files::text::codes::country_meant;
use crate::files::text::words::{and_more, shown};
use crate::places::geo::countries;
use crate::places::geo::geofeed::{Geofeed, GeofeedEntry};
use crate::places::geo::location::{Country, Prefix, Subdivision};
use crate::places::geo::subnet_locations::enclosing_subnet;

/// The longest IPv6 prefix that gets a place of its own: a /64 with several places gets that of most of its addresses.
const IPV6_BITS_MAX: u8 = 64;
/// The code by which a geofeed says that the country is unknown, as by an empty field (RFC 8805 §2.1.2).
const UNKNOWN: &str = "ZZ";
/// How many lines before the first entry may be titles and names of columns.
const HEADER_LINES_MAX: usize = 2;

/// Reads a file: its valid entries, and warnings about the others.
pub fn parse(source: &Arc<Source>) -> (Geofeed, Vec<Issue>) {
    let mut reader =
        Reader { source, remarks: Remarks::new(source), entries: Vec::new(), starts: Vec::new() };
    // The index in `entries` of each prefix.
    let mut written: HashMap<Prefix, u32> = HashMap::new();
    let (mut fields, mut headers) = (Vec::new(), 0);
    for line in lines(&source.text) {
        if let Err(span) = line.fields(line.separator(), &mut fields) {
            reader.leave_out(&span, || ("this quotation has no end on its line".into(), None));
        } else if reader.entries.is_empty() && headers < HEADER_LINES_MAX && is_header(&fields) {
            headers += 1;
        } else if let Some(entry) = reader.entry(&fields) {
            match written.get(&entry.prefix) {
                None => {
                    let number =
                        u32::try_from(reader.entries.len()).expect("a file of 4 GiB has fewer lines");
                    written.insert(entry.prefix, number);
                    reader.entries.push(entry);
                    reader.starts.push(line.start);
                }
                Some(first) => reader.again(&entry, &fields[0], *first as usize),
            }
        }
        if reader.remarks.is_hopeless(reader.entries.len()) {
            break;
        }
    }
    let outvoted = reader.outvoted();
    let Reader { remarks, entries, .. } = reader;
    let left_out = remarks.left_out();
    let mut issues = remarks.end(entries.len(), "geofeed", "192.0.2.0/24,SG,SG-01,Singapore,");
    issues.extend(outvoted);
    (Geofeed { name: source.path.to_string(), entries, skipped_lines: left_out }, issues)
}

/// Whether a line before all entries is a title or the names of columns: no address begins like this.
fn is_header(fields: &[Field<'_>]) -> bool {
    let first = &fields[0].text;
    fields.len() > 1
        && !first.contains(['.', ':'])
        && first.starts_with(|first: char| first.is_alphabetic())
        && fields.get(1).is_none_or(|second| Country::parse(&second.text).is_none())
}

struct Reader<'a> {
    source: &'a Arc<Source>,
    remarks: Remarks<'a>,
    entries: Vec<GeofeedEntry>,
    /// Where the line of each entry begins.
    starts: Vec<usize>,
}

impl Reader<'_> {
    fn leave_out(&mut self, span: &Range<usize>, what: impl FnOnce() -> (String, Option<String>)) {
        self.remarks.warn(span, what);
        self.remarks.leave_out();
    }

    /// Warns of a second entry for a prefix (RFC 8805 §2.1.3), unless it equals the first. The first one counts.
    fn again(&mut self, entry: &GeofeedEntry, prefix: &Field<'_>, first: usize) {
        if self.entries[first] == *entry {
            return;
        }
        let what = || {
            (format!("`{}` stands here again, with another place: the first one holds", entry.prefix), None)
        };
        self.leave_out(&prefix.span, what);
        let (text, start) = (&self.source.text, self.starts[first]);
        let line = Line { text: text[start..].lines().next().unwrap_or_default(), start };
        self.remarks.also(|| line.span(), "the first one");
    }

    /// One note about all entries that may change no answer: a /24 (/56) gets that of most of its addresses, and the entries of their
    /// place make up no more than half of it. Entries finer than a /64 have a warning each.
    fn outvoted(&self) -> Option<Issue> {
        let is_part = |entry: &GeofeedEntry| {
            (enclosing_subnet(entry.prefix.address()).prefix_len() + 1..=IPV6_BITS_MAX)
                .contains(&entry.prefix.prefix_len())
        };
        let group = |entry: &GeofeedEntry| {
            (enclosing_subnet(entry.prefix.address()), entry.country, entry.subdivision)
        };
        let mut shares: HashMap<_, f64> = HashMap::new();
        for entry in self.entries.iter().filter(|entry| is_part(entry)) {
            let group = group(entry);
            *shares.entry(group).or_default() +=
                0.5_f64.powi(i32::from(entry.prefix.prefix_len() - group.0.prefix_len()));
        }
        let entries = self.entries.iter().zip(&self.starts);
        let mut few = entries.filter(|(entry, _)| is_part(entry) && shares[&group(entry)] <= 0.5);
        let (first, start) = few.next()?;
        let (more, within) = (and_more(few.count()), enclosing_subnet(first.prefix.address()));
        let bits = within.prefix_len();
        let what = format!(
            "`{}`{more} is finer than a /{bits}: it counts only if most of its /{bits} gets the same answer",
            first.prefix
        );
        let line =
            Line { text: self.source.text[*start..].lines().next().unwrap_or_default(), start: *start };
        let note = Issue::note(At { source: Arc::clone(self.source), span: line.span() }, what);
        Some(note.remedy(format!(
            "write `{within}` to place all of it; a rule with `prefix` holds for single resolvers"
        )))
    }

    /// The entry that a line writes; `None`: the line is left out.
    fn entry(&mut self, fields: &[Field<'_>]) -> Option<GeofeedEntry> {
        let [country, region, city, postal_code] =
            [1, 2, 3, 4].map(|at| fields.get(at).filter(|field| !field.text.is_empty()));
        let prefix = self.prefix(&fields[0])?;
        let is_unknown = |field: &&Field<'_>| {
            field.text.split('-').next().is_some_and(|code| code.eq_ignore_ascii_case(UNKNOWN))
        };
        let [country, region] = [country, region].map(|field| field.filter(|field| !is_unknown(field)));
        let country = match country {
            Some(country) => Some(self.country(country)?),
            None => None,
        };
        let subdivision = match region {
            Some(region) => self.region(region, country)?,
            None => None,
        };
        if let (None, Some(field)) = (country, city.or(postal_code)) {
            self.remarks.warn(&field.span, || {
                let what = format!(
                    "`{}` is not read without a country: nothing is known of `{prefix}` then",
                    shown(&field.text)
                );
                (what, None)
            });
        }
        Some(GeofeedEntry { prefix, country, subdivision })
    }

    /// An address, or a prefix without bits behind its length (RFC 8805 §2.1.1.1).
    fn prefix(&mut self, field: &Field<'_>) -> Option<Prefix> {
        let text = &*field.text;
        let Some(prefix) = Prefix::parse(text) else {
            self.leave_out(&field.span, || match around(text) {
                Some(around) => {
                    let what = format!("`{text}` has bits set behind its length");
                    (what, Some(format!("`{around}` is the network around it")))
                }
                None => (format!("`{}` is no address or prefix", shown(text)), None),
            });
            return None;
        };
        if prefix.address().is_ipv6() && prefix.prefix_len() > IPV6_BITS_MAX {
            self.remarks.warn(&field.span, || {
                let what = format!(
                    "`{prefix}` is finer than a /{IPV6_BITS_MAX}: it counts only if entries like it make up most of one"
                );
                (what, None)
            });
        }
        Some(prefix)
    }

    /// A code of ISO 3166-1 (RFC 8805 §2.1.1.2).
    fn country(&mut self, field: &Field<'_>) -> Option<Country> {
        let country = country_meant(&field.text);
        if country.is_none() {
            self.leave_out(&field.span, || {
                let remedy = "two letters of ISO 3166-1; leave it empty where nothing shall be known";
                (format!("no country has the code `{}`", shown(&field.text)), Some(remedy.into()))
            });
        }
        country
    }

    /// A code of ISO 3166-2 in `country`, with that country's code before it or without (RFC 8805 §2.1.1.3).
    /// `Some(None)`: the text is no such code, and the country alone is used. `None`: the region is not in `country`,
    /// or there is no country, and the line is left out.
    fn region(&mut self, field: &Field<'_>, country: Option<Country>) -> Option<Option<Subdivision>> {
        let text = &*field.text;
        let whole = || country.and_then(|country| Subdivision::new(country, text));
        let Some(region) = Subdivision::parse(text).or_else(whole) else {
            self.remarks.warn(&field.span, || {
                (format!("`{}` is no region of ISO 3166-2: the country alone is read", shown(text)), None)
            });
            return Some(None);
        };
        match country {
            Some(country) if region.country() == country => {
                if countries::is_invalid_subdivision(region) {
                    self.remarks.warn(&field.span, || {
                        (format!("no region of `{country}` has the code `{region}`"), None)
                    });
                }
                Some(Some(region))
            }
            Some(country) => {
                self.leave_out(&field.span, || (format!("`{region}` is not a region of `{country}`"), None));
                None
            }
            None => {
                self.leave_out(&field.span, || {
                    let remedy = format!("write `{}` before it", region.country());
                    (format!("`{region}` stands without its country"), Some(remedy))
                });
                None
            }
        }
    }
}

/// The network around an address that is written with bits behind its length.
fn around(text: &str) -> Option<Prefix> {
    let (address, bits) = text.split_once('/')?;
    let (address, bits): (IpAddr, u8) = (address.parse().ok()?, bits.parse().ok()?);
    let most = if address.is_ipv4() { 32 } else { 128 };
    (bits <= most).then(|| Prefix::new_masked(address, bits))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::issue::Severity;
    use proptest::prelude::*;

    fn read(text: &str) -> (Geofeed, Vec<Issue>) {
        parse(&Arc::new(Source { path: "own.csv".into(), text: text.into() }))
    }

    fn entry(prefix: &str, country: &str, region: &str) -> GeofeedEntry {
        GeofeedEntry {
            prefix: Prefix::parse(prefix).unwrap(),
            country: Country::parse(country),
            subdivision: Subdivision::parse(region),
        }
    }

    /// Every issue as `line:column: sentence (remedy)`.
    fn told(text: &str) -> Vec<String> {
        let (_, issues) = read(text);
        let shown = issues.iter().map(|issue| {
            let at = issue.at.as_ref().unwrap();
            let before = &at.source.text[..at.span.start];
            let line = before.matches('\n').count() + 1;
            let column = before.len() - before.rfind('\n').map_or(0, |end| end + 1) + 1;
            let remedy = issue.remedy.as_ref().map(|remedy| format!(" ({remedy})")).unwrap_or_default();
            format!("{line}:{column}: {}{remedy}", issue.what)
        });
        shown.collect()
    }

    #[test]
    fn the_examples_of_the_rfc_are_read() {
        // RFC 8805 §2.1.1.1 to §2.1.2, with its comments and blank lines.
        let (geofeed, issues) = read(
            "# asterisks\r\n\r\n192.0.2.0/25,US,US-AL,,\r\n192.0.2.5,US,US-AL,Alabaster,\r\n192.0.2.128/25,PL,PL-MZ,,\n\
             2001:db8::/32,PL,,,\n2001:db8:cafe::/48,PL,PL-MZ,,02-784 # Warsaw\n198.51.100.0/24,,,,\n203.0.113.0/24",
        );
        assert!(issues.iter().all(|issue| issue.severity == Severity::Note), "{issues:?}");
        assert_eq!(
            geofeed.entries,
            [
                entry("192.0.2.0/25", "US", "US-AL"),
                entry("192.0.2.5/32", "US", "US-AL"),
                entry("192.0.2.128/25", "PL", "PL-MZ"),
                entry("2001:db8::/32", "PL", ""),
                entry("2001:db8:cafe::/48", "PL", "PL-MZ"),
                entry("198.51.100.0/24", "", ""),
                entry("203.0.113.0/24", "", ""),
            ]
        );
    }

    #[test]
    fn case_blanks_quotes_a_byte_order_mark_and_fields_to_come_do_not_matter() {
        let (geofeed, issues) =
            read("\u{feff} 192.0.2.0/24 ,\"us\", us-dc ,\"Washington, \"\"D.C.\"\"\",,new,fields\n");
        assert!(issues.is_empty(), "{issues:?}");
        assert_eq!(geofeed.entries, [entry("192.0.2.0/24", "US", "US-DC")]);
    }

    #[test]
    fn a_line_that_is_wrong_is_told_and_left_out_and_the_others_count() {
        let text = "192.0.2.0/24,US,,,\n\
                    192.0.2.1/24,DE,,,\n\
                    example.com,GB,GB-ENG,,\n\
                    198.51.100.0/24,XY,CA,,\n\
                    198.51.100.0/25,DE,FR-IDF,,\n\
                    198.51.100.128/25,,US-CA,,\n\
                    203.0.113.0/24,EC,Guayas,Guayaquil,\n\
                    192.0.2.0/24,FR,,,\n\
                    203.0.113.0/25,US,\"US-CA,,\n\
                    203.0.113.128/33,US,,,";
        let expected = [
            "2:1: `192.0.2.1/24` has bits set behind its length (`192.0.2.0/24` is the network around it)",
            "3:1: `example.com` is no address or prefix",
            "4:17: no country has the code `XY` (two letters of ISO 3166-1; leave it empty where nothing shall be known)",
            "5:20: `FR-IDF` is not a region of `DE`",
            "6:20: `US-CA` stands without its country (write `US` before it)",
            "7:19: `Guayas` is no region of ISO 3166-2: the country alone is read",
            "8:1: `192.0.2.0/24` stands here again, with another place: the first one holds",
            "9:19: this quotation has no end on its line",
            "10:1: `203.0.113.128/33` is no address or prefix",
        ];
        assert_eq!(told(text), expected);
        let (geofeed, issues) = read(text);
        assert_eq!(geofeed.entries, [entry("192.0.2.0/24", "US", ""), entry("203.0.113.0/24", "EC", "")]);
        assert_eq!(geofeed.skipped_lines, 8);
        assert!(issues.iter().all(|issue| issue.severity == Severity::Warning && issue.of_others.is_none()));
        assert_eq!(issues[6].also.as_ref().unwrap().0.span, 0..18);
    }

    #[test]
    fn what_can_be_meant_in_one_way_alone_is_taken_without_a_word() {
        let (geofeed, issues) = read(
            "prefix,country,region,city,postal\n198.51.100.0/24,US,US-UT,Salt Lake City,\n203.0.113.0/25,BR,PB,Campina Grande,\n\
             198.51.100.0/24,US,US-UT,Salt Lake City,\n203.0.113.128/25,UK,,,\n,,,,\n",
        );
        assert!(issues.iter().all(|issue| issue.what.contains("finer than a /24")), "{issues:?}");
        let expected = [
            entry("198.51.100.0/24", "US", "US-UT"),
            entry("203.0.113.0/25", "BR", "BR-PB"),
            entry("203.0.113.128/25", "GB", ""),
        ];
        assert_eq!((geofeed.entries, geofeed.skipped_lines), (expected.into(), 0));
    }

    #[test]
    fn another_kind_of_file_is_refused_after_its_first_lines_and_an_empty_one_is_warned_of() {
        let other = "network,geoname_id,registered\n".to_owned()
            + &"192.0.2.0/24,2077456,2077456,,0\n".repeat(100_000);
        let (geofeed, issues) = read(&other);
        assert!(geofeed.entries.is_empty() && issues.len() == 1, "{issues:?}");
        let issue = &issues[0];
        assert_eq!(issue.what, "`own.csv` is no geofeed: none of its first 100 lines can be read");
        assert_eq!(issue.because, ["the first: no country has the code `2077456`"]);
        assert_eq!((issue.severity, issue.of_others.as_deref()), (Severity::Error, Some("own.csv")));
        assert_eq!(read("<html>").1[0].what, "`own.csv` is no geofeed: its only line cannot be read");
        for empty in ["", "prefix,country\n", "# 192.0.2.0/24,SG\n"] {
            let issues = read(empty).1;
            assert_eq!(issues[0].what, "`own.csv` is empty: nothing follows from it", "{empty}");
            assert_eq!((issues.len(), issues[0].severity), (1, Severity::Warning));
        }
    }

    #[test]
    fn a_thousand_wrong_lines_are_a_hundred_warnings_and_their_number() {
        let wrong: String = (0..1000).map(|line| format!("x{line},DE,,,\n")).collect();
        let (geofeed, issues) = read(&format!("192.0.2.0/24,DE,,,\n{wrong}198.51.100.0/24,DE,,,\n"));
        assert_eq!((geofeed.entries.len(), geofeed.skipped_lines, issues.len()), (2, 1000, 101));
        let last = "these were the first 100 of 1000 warnings about this file; it is read without 1000 lines";
        assert_eq!(issues[100].what, last);
    }

    #[test]
    fn what_would_surprise_is_a_warning_and_kept() {
        let text = "2001:db8::1,DE,,,\n192.0.2.0/24,US,US-CF,,\n198.51.100.0/24,,,Berlin,";
        let expected = [
            "1:1: `2001:db8::1/128` is finer than a /64: it counts only if entries like it make up most of one",
            "2:17: no region of `US` has the code `US-CF`",
            "3:19: `Berlin` is not read without a country: nothing is known of `198.51.100.0/24` then",
        ];
        assert_eq!(told(text), expected);
        let (geofeed, issues) = read(text);
        assert_eq!(geofeed.entries.len(), 3);
        assert!(issues.iter().all(|issue| issue.severity == Severity::Warning));
    }

    proptest! {
        /// Any text is read without a panic, and every issue points into it.
        #[test]
        fn any_text_is_read(text in "([0-9a-f:./,\"#A-Z é\u{feff}\r-]|\n|,US,US-CA,|192.0.2.0/2){0,60}") {
            let (geofeed, issues) = read(&text);
            prop_assert!(geofeed.entries.len() <= text.lines().count() + 1);
            for issue in issues {
                let at = issue.at.unwrap();
                prop_assert!(at.source.text.get(at.span).is_some());
            }
        }
    }
}
