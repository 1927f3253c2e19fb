//! Parses the times that operators type, and those that steerdns prints.

use jiff::civil::{Date, Time};
use jiff::fmt::temporal::Pieces;

/// A date, a time of day or both, such as `2027-01-10 2:00` or `03:00 UTC+07:00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperatorTime {
    pub date: Option<Date>,
    pub time: Option<Time>,
    pub offset_secs: Option<i32>,
}

impl OperatorTime {
    /// Returns `None` for a time zone's name without an offset, because there is no time zone database.
    pub fn parse(text: &str) -> Option<OperatorTime> {
        let text =
            text.trim().to_ascii_uppercase().replace("UTC+", "+").replace("UTC-", "-").replace("UTC", "Z");
        let has_date = text.find('-') == Some(4) && !text[..4].contains(':');
        let (date, clock) = if has_date { text.split_at_checked(10)? } else { ("1970-01-02", &*text) };

        let clock = clock.trim_start_matches([' ', 'T']).replace(' ', "");
        let padded = match clock.find(':') {
            Some(1) => format!("{date}T0{clock}"),
            Some(_) => format!("{date}T{clock}"),
            None if has_date && ["", "Z"].contains(&&*clock) => date.into(),
            None => return None,
        };

        let pieces = Pieces::parse(&padded).ok()?;
        let offset_secs = pieces.to_numeric_offset().map(|offset| offset.seconds());
        let is_ambiguous =
            offset_secs.map_or(pieces.time_zone_annotation().is_some(), |secs| secs.abs() >= 86_400);
        (!is_ambiguous).then(|| OperatorTime {
            date: has_date.then_some(pieces.date()),
            time: pieces.time(),
            offset_secs,
        })
    }

    /// A missing date counts as January 2, 1970, so that no offset leads to a time before the epoch.
    pub fn to_unix_ms(self, default_offset_secs: i32) -> Option<u64> {
        let local =
            self.date.unwrap_or(Date::constant(1970, 1, 2)).to_datetime(self.time.unwrap_or_default());
        let offset = jiff::tz::Offset::from_seconds(self.offset_secs.unwrap_or(default_offset_secs)).ok()?;
        offset.to_timestamp(local).ok()?.as_millisecond().try_into().ok()
    }
}
