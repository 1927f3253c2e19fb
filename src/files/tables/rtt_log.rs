//! Round-trip times as access logs have them: `[unix time,]address,cluster,microseconds`.
//!
//! ```text
//! 1767571200.123,203.0.113.7,sin,12500                       nginx
//! Jan  5 00:00:00 lb haproxy[9]: 1767571200,203.0.113.7,sin,12500   by syslog: what stands before the last blank is its own
//! 203.0.113.7,sin,-                                          HTTP/3 has no time
//! {"items":[{"remoteAddr":"203.0.113.7:5000","msRTT":12.5}]}  MediaMTX's list of SRT connections
//! ```

use std::io::Read;
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;

/// A line of a log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample<'t> {
    /// The client's address.
    pub address: IpAddr,
    /// The cluster that measured; `None`: the line names none.
    pub cluster: Option<&'t str>,
    /// The round-trip time in microseconds; `None`: the connection has none.
    pub micros: Option<u32>,
    /// When, in seconds since 1970.
    pub at: Option<u32>,
}

/// The longest time that counts: a minute. A longer one is a mistake.
const MICROS_MAX: f64 = 60e6;

/// Reads a line; `None`: it is none of a log.
pub fn line(text: &str) -> Option<Sample<'_>> {
    let mut fields = text.rsplit(',');
    let micros = plain(fields.next()?);
    let second = plain(fields.next()?);
    let micros = match micros {
        "-" | "" => None,
        number => {
            Some(number.parse::<f64>().ok().filter(|micros| (0.0..=MICROS_MAX).contains(micros))? as u32)
        }
    };
    // Without a cluster, the address stands there.
    let (cluster, whole) = match address(last_word(second)) {
        Some(_) => (None, second),
        None => (Some(second), plain(fields.next()?)),
    };
    let address = address(last_word(whole))?;
    let at = match fields.next() {
        Some(time) if whole == last_word(whole) => Some(seconds(last_word(plain(time)))?),
        _ => None,
    };
    Some(Sample { address, cluster, micros: micros.filter(|micros| *micros > 0), at })
}

/// A field without blanks and quotes around it.
fn plain(field: &str) -> &str {
    field.trim().trim_matches('"')
}

/// What syslog writes before a message ends with a blank.
fn last_word(field: &str) -> &str {
    field.rsplit([' ', '\t']).next().unwrap_or(field)
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| Some(text.parse::<SocketAddr>().ok()?.ip()))
}

/// A time of nginx's `$msec`, or whole seconds.
fn seconds(text: &str) -> Option<u32> {
    let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
    let is_number = part.bytes().all(|octet| octet.is_ascii_digit());
    whole.parse().ok().filter(|_| is_number)
}

#[derive(Deserialize)]
struct Connections {
    items: Vec<Connection>,
}

#[derive(Deserialize)]
struct Connection {
    #[serde(rename = "remoteAddr")]
    address: SocketAddr,
    #[serde(rename = "msRTT")]
    ms: f64,
}

/// Reads the SRT connections that MediaMTX lists at `/v3/srtconns/list`: one list, or several after one another.
///
/// # Errors
/// A sentence.
pub fn connections(text: impl Read, mut take: impl FnMut(Sample<'_>)) -> Result<(), String> {
    let sample = |one: &Connection| {
        let micros = Some(one.ms * 1000.0).filter(|micros| *micros > 0.0 && *micros <= MICROS_MAX);
        Sample {
            address: one.address.ip(),
            cluster: None,
            micros: micros.map(|micros| micros as u32),
            at: None,
        }
    };
    for list in serde_json::Deserializer::from_reader(text).into_iter::<Connections>() {
        let list =
            list.map_err(|error| format!("it is no list of SRT connections as MediaMTX writes it: {error}"))?;
        list.items.iter().map(sample).for_each(&mut take);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_servers_write_them() {
        let sample =
            |cluster, micros, at| Some(Sample { address: [203, 0, 113, 7].into(), cluster, micros, at });
        for (text, expected) in [
            ("203.0.113.7,sin,12500", sample(Some("sin"), Some(12_500), None)),
            ("1767571200,203.0.113.7,sin,12500\r", sample(Some("sin"), Some(12_500), Some(1_767_571_200))),
            ("1767571200.123,203.0.113.7,sin,12500", sample(Some("sin"), Some(12_500), Some(1_767_571_200))),
            (
                "\"1767571200\", \"203.0.113.7\", \"sin\", \"12500\"",
                sample(Some("sin"), Some(12_500), Some(1_767_571_200)),
            ),
            (
                "Jan  5 00:00:00 lb haproxy[9]: 1767571200,203.0.113.7:443,sin,12500",
                sample(Some("sin"), Some(12_500), Some(1_767_571_200)),
            ),
            ("a, b: 203.0.113.7,sin,12500", sample(Some("sin"), Some(12_500), None)),
            ("1767571200,203.0.113.7,sin,-", sample(Some("sin"), None, Some(1_767_571_200))),
            ("203.0.113.7,sin,0", sample(Some("sin"), None, None)),
            ("1767571200,203.0.113.7,12500", sample(None, Some(12_500), Some(1_767_571_200))),
            ("203.0.113.7,12500", sample(None, Some(12_500), None)),
            (
                "[2001:db8::7]:99,sin,1",
                Some(Sample {
                    address: "2001:db8::7".parse().unwrap(),
                    cluster: Some("sin"),
                    micros: Some(1),
                    at: None,
                }),
            ),
            ("time,address,cluster,microseconds", None),
            ("203.0.113.7,sin,fast", None),
            ("203.0.113.7,sin,-5", None),
            ("203.0.113.7,sin,99999999", None),
            ("noon,203.0.113.7,sin,12500", None),
            ("unix:,sin,12500", None),
            ("sin", None),
            ("", None),
        ] {
            assert_eq!(line(text.trim_end()), expected, "{text}");
        }
    }

    #[test]
    fn mediamtx_lists_connections() {
        let text = r#"{"itemCount":2,"pageCount":1,"items":[{"id":"a","remoteAddr":"203.0.113.7:5000","state":"publish","msRTT":12.5},
            {"id":"b","remoteAddr":"[2001:db8::1]:5000","state":"idle","msRTT":0}]}"#;
        let mut micros = Vec::new();
        connections(format!("{text}\n{text}").as_bytes(), |sample| micros.push(sample.micros)).unwrap();
        assert_eq!(micros, [Some(12_500), None, Some(12_500), None]);
        assert!(connections(&b"{}"[..], |_| ()).is_err_and(|error| error.contains("MediaMTX")));
    }
}
