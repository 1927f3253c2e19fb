//! Tables of measured round-trip times: CSV under the header `from,cluster,ms`.
//!
//! ```text
//! from,cluster,ms
//! # a network, an autonomous system, a subdivision, a country, a measured point
//! 203.0.113.0/24,sin,12.5
//! AS64500,sin,18
//! US-CA,pdx,31
//! ID,jkt,9
//! 3.139;101.687,sin,8
//! AS64500;3.139;101.687,sin,11
//! ```
//!
//! A learnt table has more: the column `networks` counts the networks that were measured, the column `only_in` names the country at whose
//! border a point ends, and a comment dates the newest measurement: `# measured until 2026-12-20T03:00:00Z`.
//!
//! The columns may stand in any order, and others beside them. The file often comes from a program or from another organisation. So a
//! wrong line is left out with a warning, and the others are used.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use jiff::Timestamp;

use crate::files::document::Written;
use crate::files::issue::{At, Issue, Severity, Source};
use crate::files::tables::csv::{Field, Line, Remarks, SEPARATORS, lines};
use crate::files::text::codes::{country_meant, no_subdivision};
use crate::files::text::networks::{is_long, too_long};
use crate::files::text::words::{nearest, shown};
use crate::places::cluster::ClusterId;
use crate::places::geo::countries;
use crate::places::geo::location::{Country, GeoPoint, Prefix, Subdivision};
use crate::steering::rules::{RttRow, RttSource, RttTableDate};

/// The columns that are read.
const COLUMNS: [&str; 3] = ["from", "cluster", "ms"];
/// A column that may be absent: the number of networks behind a row.
const NETWORKS: &str = "networks";
/// A column that may be absent: the country to whose clients alone a point applies.
const ONLY_IN: &str = "only_in";
/// The header is within so many lines: titles may come before it.
const HEADER_WITHIN: usize = 3;
/// The most rows of a table.
pub const ROWS_MAX: usize = 1_000_000;

/// The comment that has the date of the newest measurement.
const UNTIL: &str = "# measured until ";
/// The comment with the date is within so many lines.
const UNTIL_WITHIN: usize = 10;

/// A table of round-trip times.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Table {
    /// The valid rows.
    pub rows: Vec<RttRow>,
    /// The date of the table, if it says one.
    pub dated: Option<Arc<RttTableDate>>,
}

/// Reads a table, with warnings about lines that are left out. Alerts call it `name`.
pub fn read(source: &Arc<Source>, name: &str, clusters: &BTreeMap<&str, ClusterId>) -> (Table, Vec<Issue>) {
    let (rows, issues) = rows(source, clusters);
    let until = source.text.lines().take(UNTIL_WITHIN).find_map(|line| {
        let date = line.trim_start_matches(['\u{feff}', '"']).strip_prefix(UNTIL)?;
        let date: Timestamp = date.split([' ', ',', ';', '"']).next()?.parse().ok()?;
        u64::try_from(date.as_second()).ok().map(Duration::from_secs)
    });
    let dated = until.map(|until| Arc::new(RttTableDate { file: name.into(), measured_until: until }));
    (Table { rows, dated }, issues)
}

fn rows(source: &Arc<Source>, clusters: &BTreeMap<&str, ClusterId>) -> (Vec<RttRow>, Vec<Issue>) {
    let mut all = lines(&source.text);
    let path = &source.path;
    let unusable = |what: String| (Vec::new(), vec![Issue::of_all(what).of_others(path)]);
    let Some(header) = all.by_ref().take(HEADER_WITHIN).find_map(|line| Header::of(&line)) else {
        let (rows, issues) = unusable(format!(
            "`{path}` is no table of round-trip times: it lacks the header `from,cluster,ms`"
        ));
        return (rows, issues);
    };
    let mut reader = Reader { header, clusters, remarks: Remarks::new(source) };
    let mut rows: Vec<RttRow> = Vec::new();
    // Compares places, not their spelling: `us` and `US` are one country.
    let mut written: HashMap<(Origin, Option<Country>, ClusterId), f64> = HashMap::new();
    // The first prefix that is longer than client subnets, and how many more there are.
    let mut long: Option<(Written<Prefix>, usize)> = None;
    let mut fields = Vec::new();
    for line in all {
        let Some(rtt) = reader.row(&line, &mut fields) else {
            if reader.remarks.is_hopeless(rows.len()) {
                break;
            }
            continue;
        };
        match written.get(&(Origin::of(rtt.source), rtt.country_filter, rtt.cluster)) {
            Some(first) if *first == rtt.ms => {}
            Some(first) => reader.leave_out(&line, None, || {
                (format!("these two have a time already: the first one holds, {first} ms"), None)
            }),
            None if rows.len() == ROWS_MAX => {
                return unusable(format!("`{path}` has more than {ROWS_MAX} rows"));
            }
            None => {
                written.insert((Origin::of(rtt.source), rtt.country_filter, rtt.cluster), rtt.ms);
                if let RttSource::Prefix(value) = rtt.source
                    && is_long(value)
                {
                    let first =
                        || Written { value, at: At { source: Arc::clone(source), span: line.span() } };
                    long = Some(long.map_or_else(|| (first(), 0), |(first, more)| (first, more + 1)));
                }
                rows.push(rtt);
            }
        }
    }
    let mut issues = reader.remarks.end(rows.len(), "table of round-trip times", "203.0.113.0/24,sin,12.5");
    issues.extend(long.map(|(first, more)| Issue { severity: Severity::Note, ..too_long(&first, more) }));
    (rows, issues)
}

/// Writes a table. `keys` are those of the clusters, `until` is when the newest time was measured, since 1970.
pub fn write(rows: &[RttRow], keys: &[&str], until: Option<Duration>) -> String {
    let until = until.and_then(|until| Timestamp::from_second(i64::try_from(until.as_secs()).ok()?).ok());
    let mut text = until.map_or_else(String::new, |until| format!("{UNTIL}{until}\n"));
    text += &format!("{},{NETWORKS},{ONLY_IN}\n", COLUMNS.join(","));
    for RttRow { source: from, cluster: to, ms, networks, country_filter: only_in } in rows {
        let only_in = only_in.map(|country| country.to_string()).unwrap_or_default();
        let _ = writeln!(text, "{from},{},{ms},{networks},{only_in}", keys[usize::from(to.0)]);
    }
    text
}

/// The origin of a measured time, in a form that can be hashed.
#[derive(PartialEq, Eq, Hash)]
enum Origin {
    Prefix(Prefix),
    /// With the bits of latitude and longitude.
    Carrier(u32, u64, u64),
    Asn(u32),
    Subdivision(Subdivision),
    Country(Country),
    /// The bits of latitude and longitude.
    Point(u64, u64),
}

impl Origin {
    fn of(from: RttSource) -> Origin {
        match from {
            RttSource::Prefix(prefix) => Origin::Prefix(prefix),
            RttSource::Carrier(asn, point) => {
                Origin::Carrier(asn, point.lat().to_bits(), point.lon().to_bits())
            }
            RttSource::Asn(asn) => Origin::Asn(asn),
            RttSource::Subdivision(subdivision) => Origin::Subdivision(subdivision),
            RttSource::Country(country) => Origin::Country(country),
            RttSource::Point(point) => Origin::Point(point.lat().to_bits(), point.lon().to_bits()),
        }
    }
}

/// The columns, as the header names them.
struct Header {
    separator: u8,
    /// Where each of [`COLUMNS`] stands.
    places: [usize; 3],
    /// Where the number of networks stands, if anywhere.
    networks: Option<usize>,
    /// Where the country of a point stands, if anywhere.
    only_in: Option<usize>,
}

impl Header {
    fn of(line: &Line<'_>) -> Option<Header> {
        let mut fields = Vec::new();
        SEPARATORS.into_iter().find_map(|separator| {
            line.fields(separator, &mut fields).ok()?;
            let place = |name: &str| fields.iter().position(|field| field.text.eq_ignore_ascii_case(name));
            let [from, cluster, ms] = COLUMNS.map(place);
            Some(Header {
                separator,
                places: [from?, cluster?, ms?],
                networks: place(NETWORKS),
                only_in: place(ONLY_IN),
            })
        })
    }
}

struct Reader<'a> {
    header: Header,
    clusters: &'a BTreeMap<&'a str, ClusterId>,
    remarks: Remarks<'a>,
}

impl Reader<'_> {
    /// Leaves a line out, with a warning at `field`; `None`: at the whole line.
    fn leave_out(
        &mut self,
        line: &Line<'_>,
        field: Option<&Field<'_>>,
        what: impl FnOnce() -> (String, Option<String>),
    ) {
        self.remarks.warn(&field.map_or_else(|| line.span(), |field| field.span.clone()), what);
        self.remarks.leave_out();
    }

    /// The row that a line writes; `None`: the line is left out.
    fn row<'t>(&mut self, line: &Line<'t>, fields: &mut Vec<Field<'t>>) -> Option<RttRow> {
        if line.fields(self.header.separator, fields).is_err() {
            self.leave_out(line, None, || ("a quotation has no end on this line".into(), None));
            return None;
        }
        let places = self.header.places;
        let Some([from, cluster, ms]) =
            fields.get(..=places.into_iter().max()?).map(|fields| places.map(|at| &fields[at]))
        else {
            self.leave_out(line, None, || ("this line has fewer fields than the header".into(), None));
            return None;
        };
        // A number that cannot be read says nothing: it changes no answer.
        let networks = self.header.networks.and_then(|at| fields.get(at)?.text.parse().ok());
        let Some(known_from) = measured_from(&from.text) else {
            self.leave_out(line, Some(from), || {
                let what = format!(
                    "`{}` is not from where one can measure: a network, `AS64500`, `US-CA`, `US`, `lat;lon`, or `AS64500;lat;lon`",
                    shown(&from.text)
                );
                let remedy = match from.text.split_once('/') {
                    Some((address, bits)) => network_around(address, bits),
                    None if from.text.contains(';') => Some("latitude -90 to 90, longitude -180 to 180".to_owned()),
                    None => None,
                };
                (what, remedy)
            });
            return None;
        };
        if let RttSource::Subdivision(subdivision) = known_from
            && countries::is_invalid_subdivision(subdivision)
        {
            self.remarks.warn(&from.span, || (no_subdivision(subdivision), None));
        }
        let Some(to) = self.clusters.get(&*cluster.text).copied() else {
            let near = nearest(&cluster.text, self.clusters.keys().copied());
            self.leave_out(line, Some(cluster), || {
                (
                    format!("no cluster is called `{}`", shown(&cluster.text)),
                    near.map(|key| format!("there is a `{key}`")),
                )
            });
            return None;
        };
        let Some(ms) = milliseconds(&ms.text, self.header.separator) else {
            self.leave_out(line, Some(ms), || {
                (format!("`{}` is not a number of milliseconds, like `12` or `12.5`", shown(&ms.text)), None)
            });
            return None;
        };
        let border = self.header.only_in.and_then(|at| fields.get(at)).filter(|field| !field.text.is_empty());
        let is_point = matches!(known_from, RttSource::Point(_) | RttSource::Carrier(..));
        let only_in = border.and_then(|field| country_meant(&field.text)).filter(|_| is_point);
        if let (Some(field), None) = (border, only_in) {
            self.leave_out(line, Some(field), || {
                (format!("`{ONLY_IN}` is the country of a point, like `MY` beside `3.1;101.7`"), None)
            });
            return None;
        }
        Some(RttRow {
            source: known_from,
            cluster: to,
            ms,
            networks: networks.unwrap_or(0),
            country_filter: only_in,
        })
    }
}

fn measured_from(text: &str) -> Option<RttSource> {
    let asn = |text: &str| match text.split_at_checked(2) {
        Some((head, digits)) if head.eq_ignore_ascii_case("AS") && is_number(digits) => digits.parse().ok(),
        _ => None,
    };
    if let Some((head, at)) = text.split_once(';') {
        match asn(head.trim()) {
            Some(asn) => point(at).map(|at| RttSource::Carrier(asn, at)),
            None => point(text).map(RttSource::Point),
        }
    } else if text.contains(['/', ':', '.']) {
        Prefix::parse(text).map(RttSource::Prefix)
    } else if text.contains('-') {
        Subdivision::parse(text).map(RttSource::Subdivision)
    } else if text.len() > 2 {
        asn(text).map(RttSource::Asn)
    } else {
        country_meant(text).map(RttSource::Country)
    }
}

/// A number of milliseconds, with or without `ms`. A comma that does not separate fields is a decimal one: `12,5`. Before three digits it
/// may as well mark thousands, so `1,234` is refused.
fn milliseconds(text: &str, separator: u8) -> Option<f64> {
    let number = text.strip_suffix("ms").unwrap_or(text).trim_end();
    let plain = match number.split_once(',') {
        Some((whole, part)) if separator != b',' && part.len() != 3 && is_number(part) => {
            format!("{whole}.{part}")
        }
        _ => number.to_owned(),
    };
    plain.parse().ok().filter(|ms: &f64| ms.is_finite() && *ms >= 0.0)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|octet| octet.is_ascii_digit())
}

fn point(text: &str) -> Option<GeoPoint> {
    let (lat, lon) = text.split_once(';')?;
    GeoPoint::new(lat.trim().parse().ok()?, lon.trim().parse().ok()?)
}

/// What to write for a network whose address has bits behind its length.
fn network_around(address: &str, bits: &str) -> Option<String> {
    let address = address.parse().ok()?;
    let prefix = Prefix::new_masked(address, bits.parse().ok().filter(|_| is_number(bits))?);
    Some(format!("the network is `{prefix}`"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> (Vec<RttRow>, Vec<Issue>) {
        let clusters = BTreeMap::from([("sin", ClusterId(0)), ("fra-2", ClusterId(1))]);
        let source = Arc::new(Source { path: "rtt.csv".into(), text: text.into() });
        super::rows(&source, &clusters)
    }

    /// The issues of a table, each with the text at which it points.
    fn remarks(text: &str) -> Vec<String> {
        let issues = read(text).1.into_iter();
        let told = issues.map(|issue| {
            let remedy = issue.remedy.map_or(String::new(), |remedy| format!(" ({remedy})"));
            format!("{:?}: {}{remedy}", issue.at.map_or("", |at| &text[at.span]), issue.what)
        });
        told.collect()
    }

    #[test]
    fn every_kind_of_row_is_read() {
        let text = "\u{feff}# measured in May\r\nfrom, cluster, ms\r\n203.0.113.0/24,sin,12.5\r\n2001:db8::/32,sin,1\r\n\
                    192.0.2.7,sin,2\r\nas64500,sin,18\r\nus-ca,fra-2,150\r\n\r\nAS,sin,9\r\n 3.139;101.687 , sin , 8 \r\nuk,sin,12ms\r\nAS64500;3.139;101.687,sin,11\r\n";
        let (rows, issues) = read(text);
        assert!(issues.iter().all(|issue| issue.what.contains("is longer than /24")), "{issues:?}");
        let from: Vec<RttSource> = rows.iter().map(|row| row.source).collect();
        assert_eq!(
            from,
            [
                RttSource::Prefix(Prefix::parse("203.0.113.0/24").unwrap()),
                RttSource::Prefix(Prefix::parse("2001:db8::/32").unwrap()),
                RttSource::Prefix(Prefix::parse("192.0.2.7/32").unwrap()),
                RttSource::Asn(64500),
                RttSource::Subdivision(Subdivision::parse("US-CA").unwrap()),
                RttSource::Country(Country::parse("AS").unwrap()),
                RttSource::Point(GeoPoint::new(3.139, 101.687).unwrap()),
                RttSource::Country(Country::parse("GB").unwrap()),
                RttSource::Carrier(64500, GeoPoint::new(3.139, 101.687).unwrap()),
            ]
        );
        assert_eq!((rows[4].cluster, rows[4].ms, rows[7].ms), (ClusterId(1), 150.0, 12.0));
    }

    #[test]
    fn a_table_tells_how_old_it_is_and_how_many_networks_are_behind_a_row() {
        let clusters = BTreeMap::from([("sin", ClusterId(0))]);
        let table = |text: &str| {
            let (table, issues) = super::read(
                &Arc::new(Source { path: "rtt.csv".into(), text: text.into() }),
                "rtt.csv",
                &clusters,
            );
            assert!(issues.is_empty(), "{issues:?}");
            (table.dated.map(|dated| dated.measured_until.as_secs()), table.rows[0].networks)
        };
        let text = "# measured until 2026-12-20T03:00:00Z\nfrom,cluster,ms,networks\nSG,sin,1,41\n";
        assert_eq!(table(text), (Some(1_797_735_600), 41));
        let by_spreadsheet =
            "\"# measured until 2026-12-20T03:00:00Z\";;;\r\nfrom;cluster;ms;networks\r\nSG;sin;1;41\r\n";
        assert_eq!(table(by_spreadsheet), (Some(1_797_735_600), 41));
        assert_eq!(table("# measured until May\nfrom,cluster,ms,networks\nSG,sin,1,\n"), (None, 0));
    }

    #[test]
    fn a_written_table_is_read_as_it_was_and_only_points_end_at_a_border() {
        let text = "from,cluster,ms,networks,only_in\n3.1;101.7,sin,8,41,MY\n3.1;101.7,sin,9,1,SG\nAS64500;3.1;101.7,fra-2,9.5,2,\n";
        assert_eq!(write(&read(text).0, &["sin", "fra-2"], None), text);
        let (rows, issues) = read("from,cluster,ms,only_in\nSG,sin,1,MY\n1;1,sin,1,Mars\n1;1,sin,1,my\n");
        assert_eq!((rows.len(), rows[0].country_filter, issues.len()), (1, Country::parse("MY"), 2));
    }

    #[test]
    fn a_table_says_the_same_however_a_spreadsheet_saved_it() {
        let expected = read("from,cluster,ms\nSG,sin,1.5\n3.1;101,sin,8\n").0;
        assert_eq!(expected.len(), 2);
        for text in [
            "From,Cluster,MS\nSG,sin,1.5\n3.1;101,sin,8\n",
            "\"from\",\"cluster\",\"ms\"\n\"SG\",\"sin\",\"1.5\"\n\"3.1;101\",\"sin\",\"8\"\n",
            "from,cluster,ms,remarks\nSG,sin,1.5,checked\n3.1;101,sin,8,\n",
            "Times of May,,\ncluster,from,ms\nsin,SG,1.5\nsin,3.1;101,8\n",
            "from;cluster;ms\nSG;sin;1,5\n\"3.1;101\";sin;8\n;;\n",
            "from\tcluster\tms\nSG\tsin\t1,5\n3.1;101\tsin\t8\nSG\tsin\t1,5\n",
        ] {
            let (rows, issues) = read(text);
            assert!(rows == expected && issues.is_empty(), "{text}: {rows:?} {issues:?}");
        }
    }

    #[test]
    fn a_line_that_is_wrong_is_told_and_left_out_and_the_others_count() {
        let from = "is not from where one can measure: a network, `AS64500`, `US-CA`, `US`, `lat;lon`, or `AS64500;lat;lon`";
        let text = "from,cluster,ms\n192.0.2.1/24,sin,1\n91;0,sin,1\nASx,sin,1\nAS4294967296,sin,1\nUS,fra2,12ms\n\
                    US,tokyo,-1\nUS,sin,-1\nUS,sin\nUS,sin,NaN\nSG,sin,1\nsg,sin,2\nSG,sin,1\n,sin,1\nXY,sin,1\nMY,sin,\"1,234\"\n";
        assert_eq!(
            remarks(text),
            [
                format!("\"192.0.2.1/24\": `192.0.2.1/24` {from} (the network is `192.0.2.0/24`)"),
                format!("\"91;0\": `91;0` {from} (latitude -90 to 90, longitude -180 to 180)"),
                format!("\"ASx\": `ASx` {from}"),
                format!("\"AS4294967296\": `AS4294967296` {from}"),
                "\"fra2\": no cluster is called `fra2` (there is a `fra-2`)".into(),
                "\"tokyo\": no cluster is called `tokyo`".into(),
                "\"-1\": `-1` is not a number of milliseconds, like `12` or `12.5`".into(),
                "\"US,sin\": this line has fewer fields than the header".into(),
                "\"NaN\": `NaN` is not a number of milliseconds, like `12` or `12.5`".into(),
                "\"sg,sin,2\": these two have a time already: the first one holds, 1 ms".into(),
                format!("\"\": `` {from}"),
                format!("\"XY\": `XY` {from}"),
                "\"\\\"1,234\\\"\": `1,234` is not a number of milliseconds, like `12` or `12.5`".into(),
            ]
        );
        let (rows, issues) = read(text);
        assert!(
            rows.len() == 1 && issues.iter().all(|issue| issue.severity == Severity::Warning),
            "{rows:?}"
        );
    }

    #[test]
    fn a_table_begins_with_its_header_and_another_kind_of_file_is_refused() {
        let what = "`rtt.csv` is no table of round-trip times: it lacks the header `from,cluster,ms`";
        for text in ["US,sin,1\n", "# nothing\n", ""] {
            assert_eq!(remarks(text), [format!("\"\": {what}")]);
        }
        let other = "from,cluster,ms\n".to_owned() + &"x\n".repeat(100_000);
        let issues = read(&other).1;
        assert!(issues.len() == 1 && issues[0].of_others.is_some(), "{issues:?}");
        assert_eq!(
            issues[0].what,
            "`rtt.csv` is no table of round-trip times: none of its first 100 lines can be read"
        );
    }

    proptest! {
        // Reading never panics, and every issue points into the text.
        #[test]
        fn reading_never_panics(rows in "([A-Za-z0-9é;:/.,# \"-]{0,30}\n){0,6}") {
            let text = format!("from,cluster,ms\n{rows}");
            for issue in read(&text).1 {
                prop_assert!(text.get(issue.at.unwrap().span).is_some());
            }
            read(&rows);
        }
    }
}
