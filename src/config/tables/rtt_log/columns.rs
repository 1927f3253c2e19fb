//! Finds the columns of an access log that hold the time, client address, cluster and round-trip time.

use std::borrow::Cow;

use super::time::{LogTime, parse_log_time};
use super::values::{LoggedRtt, RttField, RttUnit, UNIT_NAMES, last_word, parse_client_address, parse_rtt};
use super::{LogLineError, RttLogSample};
use crate::text::wording::format_value;

/// Column names in the form that [`normalize_name`] returns. Each group is separated by spaces, and takes
/// precedence over the later groups.
type NameGroups = &'static [&'static str];

/// The RTT is measured to the TCP peer. If a log has both, the "client" is from a forwarding header.
const ADDRESS_NAMES: NameGroups = &[
    "remoteaddr remoteaddress remoteip peeraddr peeraddress peerip downstreamremoteaddress \
     downstreamdirectremoteaddress downstreamremoteaddresswithoutport",
    "client clientaddr clientaddress clientip cip ci cliip sourceaddress sourceip srcip",
    "address addr ip ipaddr ipaddress",
];
/// These names have no unit. `latency` is absent, because it usually means the duration of a request.
const RTT_NAMES: NameGroups = &[
    "rtt srtt tcprtt tcpirtt tcpinfortt fcrtt roundtriptime clientrtt clienttcprtt clientsockettcpirtt \
     downstreamrtt",
    "minrtt tcpminrtt",
];
const CLUSTER_NAMES: NameGroups = &["cluster clustername"];
/// Columns that may hold a cluster's name.
const SITE_NAMES: NameGroups = &["site pop datacenter dc"];
const TIME_NAMES: NameGroups = &[
    "timestamp timestampms ts msec unixtime epoch timeiso8601 timelocal datetime starttime \
     edgestarttimestamp",
    "time",
    "date",
];
/// Parts of the names of numeric columns that do not hold an RTT.
const NON_RTT_NAME_PARTS: &str = "bytes size length status code port duration requesttime responsetime \
                                  timetaken ttfb count requests samples hits asn";
/// Parts of column names that suggest an RTT. They do not select a column, but confirm one that was chosen by
/// its place.
const RTT_NAME_PARTS: [&str; 4] = ["rtt", "roundtrip", "latency", "delay"];
/// JSON objects whose keys describe the client's connection, unlike those of `upstream`, for example.
const JSON_CONTAINERS: [&str; 5] = ["request.", "httpRequest.", "jsonPayload.", "connection.", "fields."];

/// A value that is read from each log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogField {
    Time,
    Address,
    Cluster,
    Rtt,
}

/// The columns that the operator selected with `--columns`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnSelection([Option<SelectedColumn>; 4]);

/// The column that the operator selected for one field.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SelectedColumn {
    Name(String),
    /// 1 is the first column, and -1 the last.
    Number(isize),
    /// The field is not read.
    Ignored,
}

/// Where a log's column names come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameSource {
    /// A header line.
    Header,
    /// The keys of a JSON object, which have no order and therefore no numbers.
    Json,
    /// `key=value` pairs in the line itself. The other fields have empty names.
    Inline,
}

/// The index of each field among a log's columns.
#[derive(Clone, Copy, Debug)]
pub(super) struct ColumnIndexes {
    address: usize,
    rtt: usize,
    /// Set if the RTT column was chosen only because it is the last, and its name does not suggest an RTT.
    pub(super) is_rtt_doubtful: bool,
    /// The unit in the name of the RTT column.
    unit: Option<RttUnit>,
    cluster: Option<usize>,
    is_cluster_tentative: bool,
    time: Option<usize>,
    /// The column that completes a time of day.
    date: Option<usize>,
}

/// Finds the fields among column names, and caches the result, because most lines repeat the same names.
#[derive(Debug, Default)]
pub(super) struct ColumnResolver {
    names: Vec<String>,
    cached: Option<(NameSource, Result<ColumnIndexes, LogLineError>)>,
}

impl LogField {
    const ALL: [LogField; 4] = [LogField::Time, LogField::Address, LogField::Cluster, LogField::Rtt];

    pub fn keyword(self) -> &'static str {
        ["time", "address", "cluster", "rtt"][self as usize]
    }
}

impl ColumnSelection {
    /// Parses a selection such as `address=client_ip,rtt=-1,time=none`.
    pub fn parse(text: &str) -> Result<ColumnSelection, String> {
        let mut selection = ColumnSelection::default();
        for item in text.split(',') {
            let (key, column) = item.split_once('=').unwrap_or((item, ""));
            let key = key.trim();
            let column = column.trim();
            let field = LogField::ALL.into_iter().find(|field| field.keyword() == key && !column.is_empty());
            let Some(field) = field else {
                return Err(format!(
                    "expected `time`, `address`, `cluster` or `rtt` and a column name or number, as in \
                     `address=1,rtt=tcp_rtt`, found `{}`",
                    format_value(item)
                ));
            };
            let column = match column.parse::<isize>() {
                Ok(0) => return Err("column numbers start at 1, or at -1 from the end of the line".into()),
                Ok(number) => SelectedColumn::Number(number),
                Err(_) if column != "none" => SelectedColumn::Name(column.into()),
                Err(_) if matches!(field, LogField::Time | LogField::Cluster) => SelectedColumn::Ignored,
                Err(_) => return Err(format!("`{key}` is required, and cannot be `none`")),
            };
            if selection.0[field as usize].replace(column).is_some() {
                return Err(format!("duplicate field `{key}`"));
            }
        }
        Ok(selection)
    }

    pub(super) fn has_numbers(&self) -> bool {
        self.0.iter().any(|column| matches!(column, Some(SelectedColumn::Number(_))))
    }

    pub(super) fn has_names(&self) -> bool {
        self.0.iter().any(|column| matches!(column, Some(SelectedColumn::Name(_))))
    }

    /// Returns whether the operator selected `none` as the column for `field`.
    pub(super) fn is_ignored(&self, field: LogField) -> bool {
        matches!(self.0[field as usize], Some(SelectedColumn::Ignored))
    }

    /// Returns whether `name` was selected or is a common name of an address or RTT column, which suggests
    /// that its line is a header.
    pub(super) fn is_known_name(&self, name: &str) -> bool {
        let is_in = |groups: NameGroups, name: &str| {
            let name = normalize_name(name);
            groups.iter().any(|group| is_in_group(group, &name))
        };
        let is_selected = self.0.iter().flatten().any(|column| match column {
            SelectedColumn::Name(selected) => selected.eq_ignore_ascii_case(name),
            SelectedColumn::Number(_) | SelectedColumn::Ignored => false,
        });
        is_selected || is_in(ADDRESS_NAMES, name) || is_in(RTT_NAMES, split_unit(name).0)
    }

    /// Returns `None` if there is no selection for `field`, and `Some(None)` if it is ignored. A selection by
    /// number does not apply to JSON.
    fn find_index(
        &self,
        field: LogField,
        names: &[String],
        source: NameSource,
    ) -> Result<Option<Option<usize>>, LogLineError> {
        let index = match &self.0[field as usize] {
            None => return Ok(None),
            Some(SelectedColumn::Number(_)) if source == NameSource::Json => return Ok(None),
            Some(SelectedColumn::Ignored) => return Ok(Some(None)),
            Some(SelectedColumn::Name(selected)) => {
                names.iter().position(|name| name.eq_ignore_ascii_case(selected))
            }
            Some(SelectedColumn::Number(number)) if *number < 0 => names.len().checked_add_signed(*number),
            Some(SelectedColumn::Number(number)) => {
                Some(number.unsigned_abs() - 1).filter(|index| *index < names.len())
            }
        };
        index.map(|index| Some(Some(index))).ok_or(LogLineError::MissingColumn(field))
    }
}

impl ColumnResolver {
    /// Finds the columns among `names`, and caches the result.
    pub(super) fn resolve(
        &mut self,
        names: &[impl AsRef<str>],
        source: NameSource,
        selection: &ColumnSelection,
    ) -> Result<ColumnIndexes, LogLineError> {
        if let Some((cached_source, indexes)) = self.cached
            && cached_source == source
            && self.names.iter().map(String::as_str).eq(names.iter().map(|name| name.as_ref()))
        {
            return indexes;
        }
        self.names = names.iter().map(|name| name.as_ref().to_owned()).collect();
        let indexes = ColumnIndexes::find(&self.names, source, selection);
        self.cached = Some((source, indexes));
        indexes
    }

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }
}

impl ColumnIndexes {
    /// Uses the operator's `selection`, a common name, or the position in `[time,]address[,cluster],rtt` if a
    /// header has that shape.
    fn find(
        names: &[String],
        source: NameSource,
        selection: &ColumnSelection,
    ) -> Result<ColumnIndexes, LogLineError> {
        let plain: Vec<String> = names.iter().map(|name| normalize_name(name)).collect();
        let unitless: Vec<String> = names.iter().map(|name| normalize_name(split_unit(name).0)).collect();
        let find_field = |field: LogField, normalized: &[String], groups: NameGroups| {
            if let Some(selected) = selection.find_index(field, names, source)? {
                return Ok(selected);
            }
            match find_named(normalized, groups)[..] {
                // Any of a line's timestamps is precise enough.
                [_, _, ..] if field != LogField::Time => Err(LogLineError::AmbiguousColumn(field)),
                [index, ..] => Ok(Some(index)),
                [] => Ok(None),
            }
        };

        let address = find_field(LogField::Address, &plain, ADDRESS_NAMES)?
            .ok_or(LogLineError::MissingColumn(LogField::Address))?;
        let last = names.len() - 1;
        let has_standard_shape = source == NameSource::Header && (1..=2).contains(&(last - address));
        let named_rtt = find_field(LogField::Rtt, &unitless, RTT_NAMES)?;
        let rtt = named_rtt
            .or((has_standard_shape && !is_non_rtt_name(&names[last])).then_some(last))
            .ok_or(LogLineError::MissingColumn(LogField::Rtt))?;

        let is_standard = has_standard_shape && rtt == last;
        let named_cluster = find_field(LogField::Cluster, &plain, CLUSTER_NAMES)?;
        let tentative_cluster = (find_named(&plain, SITE_NAMES).first().copied())
            .or((is_standard && last - address == 2).then_some(address + 1))
            .filter(|_| !selection.is_ignored(LogField::Cluster));
        let standard_time =
            if is_standard && !selection.is_ignored(LogField::Time) { address.checked_sub(1) } else { None };

        Ok(ColumnIndexes {
            address,
            rtt,
            is_rtt_doubtful: named_rtt.is_none() && !suggests_rtt(&names[rtt]),
            unit: split_unit(&names[rtt]).1,
            cluster: named_cluster.or(tentative_cluster),
            // If the RTT was found only by its place, a valid cluster must confirm the layout.
            is_cluster_tentative: named_cluster.is_none() && named_rtt.is_some(),
            time: find_field(LogField::Time, &plain, TIME_NAMES)?.or(standard_time),
            date: plain.iter().position(|name| name == "date"),
        })
    }

    /// `utc_offset_secs` applies to a timestamp that has no offset.
    pub(super) fn read_sample<'t>(
        &self,
        values: &[Cow<'t, str>],
        utc_offset_secs: Option<i32>,
    ) -> Result<RttLogSample<'t>, LogLineError> {
        let value = |index: usize| values.get(index).map_or("", |value| value.trim_ascii().trim_matches('"'));
        // Only the first field can have a syslog prefix. Elsewhere, spaces mean a list of addresses.
        let address = if self.address == 0 { last_word(value(0)) } else { value(self.address) };
        let address = parse_client_address(address)
            .filter(|_| !value(self.address).contains(','))
            .ok_or(LogLineError::InvalidValue(LogField::Address))?;
        let rtt = parse_rtt(value(self.rtt)).ok_or(LogLineError::InvalidValue(LogField::Rtt))?;
        let rtt = match (rtt, self.unit) {
            (RttField::Measured(rtt), Some(unit)) if !rtt.is_unit_fixed => {
                RttField::Measured(LoggedRtt { unit, ..rtt })
            }
            _ => rtt,
        };
        let time = match (self.date.map(value), self.time.map(value)) {
            (Some(date), Some(time)) if time.as_bytes().get(2) == Some(&b':') => {
                parse_log_time(&format!("{date} {time}"), utc_offset_secs)
            }
            (_, Some(time)) => parse_log_time(time, utc_offset_secs),
            (_, None) => LogTime::Absent,
        };
        let cluster = self.cluster.filter(|index| !matches!(value(*index), "" | "-"));
        let cluster = cluster.and_then(|index| values.get(index)).cloned();
        Ok(RttLogSample { address, cluster, is_cluster_tentative: self.is_cluster_tentative, rtt, time })
    }
}

/// Returns whether a log column's name shows that it holds a number other than a round-trip time, such as a
/// size or the duration of a request.
pub(super) fn is_non_rtt_name(name: &str) -> bool {
    let name = normalize_name(name);
    match name.contains("rtt") {
        true => name.contains("var") || name.contains("upstream"),
        false => NON_RTT_NAME_PARTS.split(' ').any(|part| name.contains(part)),
    }
}

/// Returns whether a log column's name suggests a round-trip time, as `avg_latency` and `ping` do, or is only
/// a unit of time, such as `microseconds`.
fn suggests_rtt(name: &str) -> bool {
    let name = normalize_name(split_unit(name).0);
    name.is_empty() || name.starts_with("ping") || RTT_NAME_PARTS.iter().any(|part| name.contains(*part))
}

/// Returns the indexes of the `normalized` names that are in the first group with any match.
fn find_named(normalized: &[String], groups: NameGroups) -> Vec<usize> {
    let mut matches = groups.iter().map(|group| {
        (0..normalized.len()).filter(|index| is_in_group(group, &normalized[*index])).collect::<Vec<_>>()
    });
    matches.find(|indexes| !indexes.is_empty()).unwrap_or_default()
}

fn is_in_group(group: &str, name: &str) -> bool {
    group.split(' ').any(|word| word == name)
}

/// Reduces a column name to lowercase letters and digits, so that `Client IP`, `clientIp` and `client.ip` are
/// equal.
fn normalize_name(name: &str) -> String {
    let name = JSON_CONTAINERS.iter().find_map(|container| name.strip_prefix(*container)).unwrap_or(name);
    name.chars().filter(|c| c.is_alphanumeric()).map(|c| c.to_ascii_lowercase()).collect()
}

/// Splits a column name such as `rtt_ms`, `RTT (ms)` or `ClientTCPRTTMs` into the part before its unit of
/// time, and that unit.
fn split_unit(name: &str) -> (&str, Option<RttUnit>) {
    // The name in SRT's statistics.
    if name == "msRTT" {
        return ("RTT", Some(RttUnit::Milliseconds));
    }
    let name = name.trim_end_matches([')', ']']);
    for (unit, spellings) in UNIT_NAMES {
        for spelling in spellings {
            let Some((base, suffix)) = name.split_at_checked(name.len().saturating_sub(spelling.len()))
            else {
                continue;
            };
            // The `us` in `status` is not a unit.
            let is_capitalized = matches!(suffix.as_bytes(), [b'A'..=b'Z', b'a'..=b'z', ..]);
            if suffix.eq_ignore_ascii_case(spelling)
                && (is_capitalized || !base.ends_with(char::is_alphanumeric))
            {
                return (base, Some(unit));
            }
        }
    }
    (name, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_is_a_separate_word_of_the_name() {
        for name in ["rtt_ms", "RTT (ms)", "ClientTCPRTTMs", "msRTT", "ms", "rtt.millis", "RTT_MS"] {
            assert_eq!(split_unit(name).1, Some(RttUnit::Milliseconds), "{name}");
        }
        assert_eq!(split_unit("RTT [µs]").1, Some(RttUnit::Microseconds));
        for name in ["rtt", "rtts", "status", "STATUS", "connections", "items", ""] {
            assert_eq!(split_unit(name).1, None, "{name}");
        }
    }

    #[test]
    fn invalid_selection_is_rejected() {
        assert!(ColumnSelection::parse("time=none, address=1,rtt=RTT (ms)").is_ok());
        for text in ["", "rtt", "rtt=", "ip=1", "rtt=0", "rtt=none", "rtt=1,rtt=2"] {
            assert!(ColumnSelection::parse(text).is_err(), "{text}");
        }
    }
}
