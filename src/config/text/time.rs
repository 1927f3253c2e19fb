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
        let text = text.trim().to_ascii_uppercase();
        let is_utc = text.ends_with("UTC");
        let text = text.replace("UTC", "").replace(" +", "+").replace(" -", "-");
        let text = text.trim_end();

        let has_date = text.get(..4).is_some_and(|year| year.bytes().all(|byte| byte.is_ascii_digit()));
        let padded = match text.split_once([' ', 'T']) {
            Some((date, clock)) if has_date => format!("{date}T{}", pad_hours(clock.trim_start())),
            None if has_date => text.into(),
            _ if text.contains(':') => format!("1970-01-02T{}", pad_hours(text)),
            _ => return None,
        };

        let pieces = Pieces::parse(&padded).ok()?;
        let offset_secs = pieces.to_numeric_offset().map(|offset| offset.seconds()).or(is_utc.then_some(0));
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

/// Turns `2:00+7` into `02:00+07`.
fn pad_hours(clock: &str) -> String {
    let (time, offset) = clock.split_at(clock.find(['+', '-']).map_or(clock.len(), |sign| sign + 1));
    let pad =
        |part: &str| if part.find(':').unwrap_or(part.len()) == 1 { format!("0{part}") } else { part.into() };
    pad(time) + &pad(offset)
}
