//! Parses geofeeds (RFC 8805): `prefix,country,region,city,postal code` lines that networks publish about
//! themselves.
//!
//! Unknown cities and postal codes are ignored, because they give no coordinates. So are fields after the fifth,
//! because later versions of the format may add some (§2.1.3).
//!
//! Most geofeeds come from third parties, so an invalid line is skipped with a warning and the rest is used.
//! Unambiguous deviations are accepted silently: `UK` for `GB`, `PB` for `BR-PB`, `ZZ` for no country
//! (§2.1.2), a header, and repeated lines.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;

use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::tables::csv::{CsvDiagnostics, CsvField, CsvLine, data_lines};
use crate::text::geo_codes::parse_country_lenient;
use crate::text::wording::format_value;
use steerdns_core::base::text::{format_and_more, format_count};
use steerdns_core::topology::geo::geofeed::{Geofeed, GeofeedEntry};
use steerdns_core::topology::geo::location::{Country, Prefix, Subdivision};
use steerdns_core::topology::geo::subnet_locations::enclosing_subnet;
use steerdns_core::topology::geo::{countries, places};

/// The code for an unknown country, equivalent to an empty field (RFC 8805 §2.1.2).
const UNKNOWN_COUNTRY: &str = "ZZ";
/// Maximum number of title and header lines before the first entry.
const HEADER_LINES_MAX: usize = 2;

/// Returns the valid entries, and diagnostics for the rest.
pub fn parse_geofeed(source: &Arc<SourceFile>) -> (Geofeed, Vec<Diagnostic>) {
    let mut parser = GeofeedParser {
        source,
        diagnostics: CsvDiagnostics::new(source),
        entries: Vec::new(),
        line_offsets: Vec::new(),
        first_unplaced: None,
        unplaced_count: 0,
    };

    // The index in `entries` of each prefix.
    let mut index_by_prefix: HashMap<Prefix, u32> = HashMap::new();
    let mut fields = Vec::new();
    let mut headers = 0;
    for line in data_lines(&source.text) {
        if let Err(span) = line.split_fields(line.detect_separator(), &mut fields) {
            parser.skip_line(&span, || ("unterminated quoted field".into(), None));
        } else if parser.entries.is_empty() && headers < HEADER_LINES_MAX && is_header(&fields) {
            headers += 1;
        } else if let Some(entry) = parser.parse_entry(&fields) {
            match index_by_prefix.get(&entry.prefix) {
                None => {
                    let index = u32::try_from(parser.entries.len())
                        .expect("the number of geofeed entries should fit in a u32 because files are limited to 4 GiB");
                    index_by_prefix.insert(entry.prefix, index);
                    parser.entries.push(entry);
                    parser.line_offsets.push(line.start);
                }
                Some(first) => parser.report_duplicate(&entry, &fields[0], *first as usize),
            }
        }
        if parser.diagnostics.should_abort(parser.entries.len()) {
            break;
        }
    }

    let notes = [parser.minority_entries_note(), parser.unplaced_entries_note()];
    let GeofeedParser { diagnostics: csv_diagnostics, entries, .. } = parser;
    let skipped_lines = csv_diagnostics.skipped_lines();
    let mut diagnostics =
        csv_diagnostics.finish(entries.len(), "geofeed", "192.0.2.0/24,SG,SG-01,Singapore,");
    diagnostics.extend(notes.into_iter().flatten());
    (Geofeed { name: source.path.to_string(), entries, skipped_lines }, diagnostics)
}

/// Returns whether a geofeed line before the first entry is a title or a column header: its first field
/// cannot be an IP address, and its second is not a country code.
fn is_header(fields: &[CsvField<'_>]) -> bool {
    let first = &fields[0].text;
    fields.len() > 1
        && !first.contains(['.', ':'])
        && first.starts_with(|first: char| first.is_alphabetic())
        && fields.get(1).is_none_or(|second| Country::parse(&second.text).is_none())
}

struct GeofeedParser<'a> {
    source: &'a Arc<SourceFile>,
    diagnostics: CsvDiagnostics<'a>,
    entries: Vec<GeofeedEntry>,
    /// The byte offset of each entry's line.
    line_offsets: Vec<usize>,
    /// The first region or city that is all that a line says about its location, but has no known coordinates.
    first_unplaced: Option<Range<usize>>,
    unplaced_count: usize,
}

impl GeofeedParser<'_> {
    fn skip_line(&mut self, span: &Range<usize>, describe: impl FnOnce() -> (String, Option<String>)) {
        self.diagnostics.warn(span, describe);
        self.diagnostics.count_skipped_line();
    }

    /// Warns about a duplicate prefix (RFC 8805 §2.1.3), unless only its city differs from the entry at
    /// `first_index`. The first entry wins.
    fn report_duplicate(&mut self, entry: &GeofeedEntry, prefix: &CsvField<'_>, first_index: usize) {
        if (GeofeedEntry { city: entry.city, ..self.entries[first_index] }) == *entry {
            return;
        }
        let describe = || {
            (
                format!(
                    "duplicate prefix `{}` with a different location; using the first entry",
                    entry.prefix
                ),
                None,
            )
        };
        self.skip_line(&prefix.span, describe);
        let text = &self.source.text;
        let start = self.line_offsets[first_index];
        let line = CsvLine { text: text[start..].lines().next().unwrap_or_default(), start };
        self.diagnostics.add_related(|| line.span(), "first defined here");
    }

    /// Returns one note for all entries whose location covers at most half of a /24 (/56 for IPv6). All
    /// clients in such a subnet are steered by the location of most of its addresses.
    fn minority_entries_note(&self) -> Option<Diagnostic> {
        let is_partial_subnet = |entry: &GeofeedEntry| {
            entry.prefix.prefix_len() > enclosing_subnet(entry.prefix.address()).prefix_len()
        };
        let group = |entry: &GeofeedEntry| {
            (enclosing_subnet(entry.prefix.address()), entry.country, entry.subdivision)
        };

        let mut shares: HashMap<_, f64> = HashMap::new();
        for entry in self.entries.iter().filter(|entry| is_partial_subnet(entry)) {
            let group = group(entry);
            *shares.entry(group).or_default() +=
                0.5_f64.powi(i32::from(entry.prefix.prefix_len() - group.0.prefix_len()));
        }

        let entries = self.entries.iter().zip(&self.line_offsets);
        let mut minority =
            entries.filter(|(entry, _)| is_partial_subnet(entry) && shares[&group(entry)] <= 0.5);
        let (first, start) = minority.next()?;

        let more = format_and_more(minority.count());
        let subnet = enclosing_subnet(first.prefix.address());
        let prefix_len = subnet.prefix_len();
        let message = format!(
            "prefix `{}`{more} is longer than /{prefix_len} and may have no effect, because all clients in \
             a /{prefix_len} are routed based on the majority of its addresses",
            first.prefix
        );
        let line =
            CsvLine { text: self.source.text[*start..].lines().next().unwrap_or_default(), start: *start };
        let note =
            Diagnostic::note(SourceSpan { source: Arc::clone(self.source), range: line.span() }, message);
        Some(note.with_hint(format!(
            "use `{subnet}` to set the location of the whole subnet, or use a rule with `prefix` to \
             match individual resolvers"
        )))
    }

    /// Returns one note for all entries whose region and city cannot affect the distance to a cluster.
    fn unplaced_entries_note(&self) -> Option<Diagnostic> {
        let range = self.first_unplaced.clone()?;
        let others = match self.unplaced_count - 1 {
            0 => String::new(),
            count => format!(" (and for {})", format_count(count, "more line")),
        };
        let message = format!(
            "no coordinates are known for `{}`{others}, so the line cannot move clients within their country",
            format_value(&self.source.text[range.clone()])
        );

        let note = Diagnostic::note(SourceSpan { source: Arc::clone(self.source), range }, message);
        Some(note.with_hint(
            "to correct a location, name the nearest city that a cluster's `place` accepts, or use a rule with \
             `subdivision` or `prefix`",
        ))
    }

    fn parse_entry(&mut self, fields: &[CsvField<'_>]) -> Option<GeofeedEntry> {
        let [country, region, city, postal_code] =
            [1, 2, 3, 4].map(|index| fields.get(index).filter(|field| !field.text.is_empty()));
        let prefix = self.parse_prefix(&fields[0])?;
        let is_unknown = |field: &&CsvField<'_>| {
            field.text.split('-').next().is_some_and(|code| code.eq_ignore_ascii_case(UNKNOWN_COUNTRY))
        };
        let [country, region] = [country, region].map(|field| field.filter(|field| !is_unknown(field)));
        let country = match country {
            Some(country) => Some(self.parse_country(country)?),
            None => None,
        };
        let subdivision = match region {
            Some(region) => self.parse_region(region, country)?,
            None => None,
        };
        if let (None, Some(field)) = (country, city.or(postal_code)) {
            self.diagnostics.warn(&field.span, || {
                let message = format!(
                    "ignoring `{}` because the country field is empty; the location of `{prefix}` is unknown",
                    format_value(&field.text)
                );
                (message, None)
            });
        }

        let known_city = city.and_then(|city| places::find_city_in(&city.text, country?, subdivision));
        let is_placed = known_city.is_some() || subdivision.and_then(countries::subdivision_point).is_some();
        // An invalid region has its own warning.
        let valid_region = subdivision.filter(|code| !countries::is_invalid_subdivision(*code)).and(region);
        if let (Some(_), Some(field), false) = (country, city.or(valid_region), is_placed) {
            self.first_unplaced.get_or_insert_with(|| field.span.clone());
            self.unplaced_count += 1;
        }
        Some(GeofeedEntry { prefix, country, subdivision, city: known_city })
    }

    /// Parses an address, or a prefix with no host bits set (RFC 8805 §2.1.1.1).
    fn parse_prefix(&mut self, field: &CsvField<'_>) -> Option<Prefix> {
        let text = &*field.text;
        let Some(prefix) = Prefix::parse(text) else {
            self.skip_line(&field.span, || match enclosing_network(text) {
                Some(network) => {
                    let message = format!("prefix `{text}` has host bits set");
                    (message, Some(format!("did you mean `{network}`?")))
                }
                None => (format!("invalid address or prefix `{}`", format_value(text)), None),
            });
            return None;
        };
        Some(prefix)
    }

    /// Parses an ISO 3166-1 country code (RFC 8805 §2.1.1.2).
    fn parse_country(&mut self, field: &CsvField<'_>) -> Option<Country> {
        let country = parse_country_lenient(&field.text);
        if country.is_none() {
            self.skip_line(&field.span, || {
                let hint =
                    "use a two-letter ISO 3166-1 code, or leave the field empty for an unknown location";
                (format!("unknown country code `{}`", format_value(&field.text)), Some(hint.into()))
            });
        }
        country
    }

    /// Parses an ISO 3166-2 code in `country`, with or without the country prefix (RFC 8805 §2.1.1.3).
    ///
    /// Returns `Some(None)` if the code is invalid; only the country is then used. Returns `None`, and skips
    /// the line, if the region is not in `country` or there is no country.
    fn parse_region(
        &mut self,
        field: &CsvField<'_>,
        country: Option<Country>,
    ) -> Option<Option<Subdivision>> {
        let text = &*field.text;
        let with_country = || country.and_then(|country| Subdivision::new(country, text));
        let Some(region) = Subdivision::parse(text).or_else(with_country) else {
            self.diagnostics.warn(&field.span, || {
                (
                    format!(
                        "invalid ISO 3166-2 region code `{}`; using only the country",
                        format_value(text)
                    ),
                    None,
                )
            });
            return Some(None);
        };

        match country {
            Some(country) if region.country() == country => {
                if countries::is_invalid_subdivision(region) {
                    self.diagnostics.warn(&field.span, || {
                        (format!("unknown region code `{region}` for country `{country}`"), None)
                    });
                }
                Some(Some(region))
            }
            Some(country) => {
                self.skip_line(&field.span, || {
                    (format!("region `{region}` is not in country `{country}`"), None)
                });
                None
            }
            None => {
                self.skip_line(&field.span, || {
                    let hint = format!("set the country field to `{}`", region.country());
                    (format!("missing country for region `{region}`"), Some(hint))
                });
                None
            }
        }
    }
}

/// Parses a prefix and clears its host bits, so that `192.0.2.7/24` gives `192.0.2.0/24`.
fn enclosing_network(text: &str) -> Option<Prefix> {
    let (address, prefix_len) = text.split_once('/')?;
    let address: IpAddr = address.parse().ok()?;
    let prefix_len: u8 = prefix_len.parse().ok()?;
    let max_len = if address.is_ipv4() { 32 } else { 128 };
    (prefix_len <= max_len).then(|| Prefix::new_masked(address, prefix_len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostic::Severity;
    use proptest::prelude::*;

    fn parse_text(text: &str) -> (Geofeed, Vec<Diagnostic>) {
        parse_geofeed(&Arc::new(SourceFile { path: "own.csv".into(), text: text.into() }))
    }

    fn entry(prefix: &str, country: &str, region: &str) -> GeofeedEntry {
        GeofeedEntry {
            prefix: Prefix::parse(prefix).unwrap(),
            country: Country::parse(country),
            subdivision: Subdivision::parse(region),
            city: None,
        }
    }

    /// Formats each diagnostic as `line:column: message (hint)`.
    fn format_diagnostics(text: &str) -> Vec<String> {
        let (_, diagnostics) = parse_text(text);
        let formatted = diagnostics.iter().map(|diagnostic| {
            let span = diagnostic.span.as_ref().unwrap();
            let before = &span.source.text[..span.range.start];
            let line = before.matches('\n').count() + 1;
            let column = before.len() - before.rfind('\n').map_or(0, |end| end + 1) + 1;
            let hint = diagnostic.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
            format!("{line}:{column}: {}{hint}", diagnostic.message)
        });
        formatted.collect()
    }

    #[test]
    fn parses_rfc_8805_examples() {
        // RFC 8805 §2.1.1.1 to §2.1.2, with its comments and blank lines.
        let (geofeed, diagnostics) = parse_text(
            "# asterisks\r\n\r\n192.0.2.0/25,US,US-AL,,\r\n192.0.2.5,US,US-AL,Alabaster,\r\n192.0.2.128/25,PL,PL-MZ,,\n\
             2001:db8::/32,PL,,,\n2001:db8:cafe::/48,PL,PL-MZ,,02-784 # Warsaw\n198.51.100.0/24,,,,\n203.0.113.0/24",
        );
        assert!(
            diagnostics.iter().all(|diagnostic| diagnostic.severity == Severity::Note),
            "{diagnostics:?}"
        );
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
    fn ignores_case_whitespace_quotes_bom_and_extra_fields() {
        let (geofeed, diagnostics) =
            parse_text(" 192.0.2.0/24 ,\"us\", us-dc ,\"Washington, \"\"D.C.\"\"\",,new,fields\n");
        assert!(diagnostics.is_empty(), "{diagnostics:?}");
        let city = places::find_place("Washington, DC").city();
        assert_eq!(geofeed.entries, [GeofeedEntry { city, ..entry("192.0.2.0/24", "US", "US-DC") }]);
    }

    #[test]
    fn city_counts_only_in_its_own_country_and_subdivision() {
        for (location, expected) in [
            ("VN,VN-SG,Ho Chi Minh City", Some("sgn")),
            ("br,,SÃO PAULO", Some("gru")),
            ("US,US-OR,Portland", Some("pdx")),
            ("US,US-ME,Portland", None),
            ("US,,Portland", None),
            ("US,,Quincy", None),
            ("US,,Seattle", Some("sea")),
            ("US,,Paris", None),
            ("DE,,Frankfurt (Oder)", None),
        ] {
            let (geofeed, diagnostics) =
                parse_text(&format!("192.0.2.0/24,{location},\n192.0.2.0/24,{location}x,"));
            assert_eq!(geofeed.entries[0].city.map(|city| city.airport_code()), expected, "{location}");
            let is_unknown_city = |diagnostic: &Diagnostic| diagnostic.message.starts_with("no coordinates");
            assert!(diagnostics.iter().all(is_unknown_city), "{diagnostics:?}");
        }
    }

    #[test]
    fn invalid_lines_are_reported_and_skipped() {
        let text = "192.0.2.0/24,US,,,\n\
                    192.0.2.1/24,DE,,,\n\
                    example.com,GB,GB-ENG,,\n\
                    198.51.100.0/24,XY,CA,,\n\
                    198.51.100.0/25,DE,FR-IDF,,\n\
                    198.51.100.128/25,,US-CA,,\n\
                    203.0.113.0/24,EC,Guayas,,\n\
                    192.0.2.0/24,FR,,,\n\
                    203.0.113.0/25,US,\"US-CA,,\n\
                    203.0.113.128/33,US,,,";
        let expected = [
            "2:1: prefix `192.0.2.1/24` has host bits set (did you mean `192.0.2.0/24`?)",
            "3:1: invalid address or prefix `example.com`",
            "4:17: unknown country code `XY` (use a two-letter ISO 3166-1 code, or leave the field empty for \
             an unknown location)",
            "5:20: region `FR-IDF` is not in country `DE`",
            "6:20: missing country for region `US-CA` (set the country field to `US`)",
            "7:19: invalid ISO 3166-2 region code `Guayas`; using only the country",
            "8:1: duplicate prefix `192.0.2.0/24` with a different location; using the first entry",
            "9:19: unterminated quoted field",
            "10:1: invalid address or prefix `203.0.113.128/33`",
        ];
        assert_eq!(format_diagnostics(text), expected);
        let (geofeed, diagnostics) = parse_text(text);
        assert_eq!(geofeed.entries, [entry("192.0.2.0/24", "US", ""), entry("203.0.113.0/24", "EC", "")]);
        assert_eq!(geofeed.skipped_lines, 8);
        assert!(
            diagnostics
                .iter()
                .all(|diagnostic| diagnostic.severity == Severity::Warning
                    && diagnostic.external_file.is_none())
        );
        assert_eq!(diagnostics[6].related.as_ref().unwrap().0.range, 0..18);
    }

    #[test]
    fn unambiguous_deviations_are_accepted_silently() {
        let (geofeed, diagnostics) = parse_text(
            "prefix,country,region,city,postal\n198.51.100.0/24,US,US-UT,Salt Lake City,\n203.0.113.0/25,BR,PB,Campina Grande,\n\
             198.51.100.0/24,US,US-UT,Salt Lake City,\n203.0.113.128/25,UK,,,\n,,,,\n",
        );
        assert!(
            diagnostics.iter().all(|diagnostic| diagnostic.message.contains("is longer than /24")),
            "{diagnostics:?}"
        );
        let expected = [
            GeofeedEntry {
                city: places::find_city_in("Salt Lake City", Country::parse("US").unwrap(), None),
                ..entry("198.51.100.0/24", "US", "US-UT")
            },
            entry("203.0.113.0/25", "BR", "BR-PB"),
            entry("203.0.113.128/25", "GB", ""),
        ];
        assert_eq!((geofeed.entries, geofeed.skipped_lines), (expected.into(), 0));
    }

    #[test]
    fn wrong_format_is_rejected_early_and_empty_file_warns() {
        let other = "network,geoname_id,registered\n".to_owned()
            + &"192.0.2.0/24,2077456,2077456,,0\n".repeat(100_000);
        let (geofeed, diagnostics) = parse_text(&other);
        assert!(geofeed.entries.is_empty() && diagnostics.len() == 1, "{diagnostics:?}");
        let diagnostic = &diagnostics[0];
        assert_eq!(
            diagnostic.message,
            "`own.csv` is not a valid geofeed: its first 100 lines are all invalid"
        );
        assert_eq!(diagnostic.details, ["first error: unknown country code `2077456`"]);
        assert_eq!(
            (diagnostic.severity, diagnostic.external_file.as_deref()),
            (Severity::Error, Some("own.csv"))
        );
        assert_eq!(
            parse_text("no feed").1[0].message,
            "`own.csv` is not a valid geofeed: its only line is invalid"
        );
        for empty in ["", "prefix,country\n", "# 192.0.2.0/24,SG\n"] {
            let diagnostics = parse_text(empty).1;
            assert_eq!(
                diagnostics[0].message, "`own.csv` has no effect because it contains no entries",
                "{empty}"
            );
            assert_eq!((diagnostics.len(), diagnostics[0].severity), (1, Severity::Warning));
        }
    }

    #[test]
    fn warnings_are_capped_and_summarized() {
        let invalid_lines: String = (0..1000).map(|line| format!("x{line},DE,,,\n")).collect();
        let (geofeed, diagnostics) =
            parse_text(&format!("192.0.2.0/24,DE,,,\n{invalid_lines}198.51.100.0/24,DE,,,\n"));
        assert_eq!((geofeed.entries.len(), geofeed.skipped_lines, diagnostics.len()), (2, 1000, 101));
        let last = "showing the first 100 of 1000 warnings for this file; skipped 1000 lines in total";
        assert_eq!(diagnostics[100].message, last);
    }

    #[test]
    fn host_routes_of_both_families_share_one_note() {
        let text: String = (1..=60)
            .flat_map(|n| [format!("2001:db8::{n},CA,,,\n"), format!("192.0.2.{n},CA,,,\n")])
            .collect();
        let (geofeed, diagnostics) = parse_text(&text);
        assert_eq!((geofeed.entries.len(), diagnostics.len()), (120, 1));
        assert_eq!(diagnostics[0].severity, Severity::Note);
    }

    #[test]
    fn questionable_entries_are_accepted_with_warnings() {
        let text = "2001:db8::/32,DE,,,\n192.0.2.0/24,US,US-CF,,\n198.51.100.0/24,,,Berlin,";
        let expected = [
            "2:17: unknown region code `US-CF` for country `US`",
            "3:19: ignoring `Berlin` because the country field is empty; the location of `198.51.100.0/24` \
             is unknown",
        ];
        assert_eq!(format_diagnostics(text), expected);
        let (geofeed, diagnostics) = parse_text(text);
        assert_eq!(geofeed.entries.len(), 3);
        assert!(diagnostics.iter().all(|diagnostic| diagnostic.severity == Severity::Warning));
    }

    proptest! {
        /// Parsing never panics, and every diagnostic span lies within the text.
        #[test]
        fn parsing_never_panics(text in "([0-9a-f:./,\"#A-Z é\u{feff}\r-]|\n|,US,US-CA,|192.0.2.0/2){0,60}") {
            let (geofeed, diagnostics) = parse_text(&text);
            prop_assert!(geofeed.entries.len() <= text.lines().count() + 1);
            for diagnostic in diagnostics {
                let span = diagnostic.span.unwrap();
                prop_assert!(span.source.text.get(span.range).is_some());
            }
        }
    }
}
