//! Parses round-trip times from access logs: `[unix time,]address,cluster,microseconds`.
//!
//! ```text
//! 1767571200.123,203.0.113.7,sin,12500                              nginx
//! Jan  5 00:00:00 lb haproxy[9]: 1767571200,203.0.113.7,sin,12500   syslog: the prefix is ignored
//! 203.0.113.7,sin,-                                                 HTTP/3 has no RTT
//! {"items":[{"remoteAddr":"203.0.113.7:5000","msRTT":12.5}]}        MediaMTX's list of SRT connections
//! ```

use std::io::Read;
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;

/// One RTT measurement from a log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RttLogSample<'t> {
    /// The client's address.
    pub address: IpAddr,
    /// The cluster that took the measurement, if the line names one.
    pub cluster: Option<&'t str>,
    /// The round-trip time in microseconds, if the connection has one.
    pub rtt_micros: Option<u32>,
    /// The Unix time of the measurement, in seconds.
    pub unix_time: Option<u32>,
}

/// Maximum plausible RTT: one minute. Larger values are invalid.
const RTT_MICROS_MAX: f64 = 60e6;

/// Parses a round-trip time sample from an access log line, `[unix time,]address[,cluster],microseconds`,
/// ignoring any syslog prefix. Returns `None` if the line has another format.
pub fn parse_log_line(text: &str) -> Option<RttLogSample<'_>> {
    let mut fields = text.rsplit(',');
    let rtt_micros = trim_field(fields.next()?);
    let second_last = trim_field(fields.next()?);
    let rtt_micros = match rtt_micros {
        "-" | "" => None,
        number => Some(
            number.parse::<f64>().ok().filter(|rtt_micros| (0.0..=RTT_MICROS_MAX).contains(rtt_micros))?
                as u32,
        ),
    };
    // Without a cluster, the second-to-last field is the address.
    let (cluster, address_field) = match parse_client_address(strip_syslog_prefix(second_last)) {
        Some(_) => (None, second_last),
        None => (Some(second_last), trim_field(fields.next()?)),
    };
    let address = parse_client_address(strip_syslog_prefix(address_field))?;
    let unix_time = match fields.next() {
        Some(time) if address_field == strip_syslog_prefix(address_field) => {
            Some(parse_unix_time(strip_syslog_prefix(trim_field(time)))?)
        }
        _ => None,
    };
    Some(RttLogSample {
        address,
        cluster,
        rtt_micros: rtt_micros.filter(|rtt_micros| *rtt_micros > 0),
        unix_time,
    })
}

/// Trims whitespace and quotes from a field.
fn trim_field(field: &str) -> &str {
    field.trim().trim_matches('"')
}

/// Returns the text after the last space or tab, which drops any syslog prefix.
fn strip_syslog_prefix(field: &str) -> &str {
    field.rsplit([' ', '\t']).next().unwrap_or(field)
}

/// Parses an IP address, ignoring any port.
fn parse_client_address(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| Some(text.parse::<SocketAddr>().ok()?.ip()))
}

/// Parses a Unix time in whole seconds or in nginx's `$msec` format, dropping the fraction.
fn parse_unix_time(text: &str) -> Option<u32> {
    let (secs, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let is_number = fraction.bytes().all(|byte| byte.is_ascii_digit());
    secs.parse().ok().filter(|_| is_number)
}

#[derive(Deserialize)]
struct SrtConnectionList {
    items: Vec<SrtConnectionEntry>,
}

#[derive(Deserialize)]
struct SrtConnectionEntry {
    #[serde(rename = "remoteAddr")]
    address: SocketAddr,
    #[serde(rename = "msRTT")]
    ms: f64,
}

/// Parses one or more concatenated responses from MediaMTX's `/v3/srtconns/list`, and calls `on_sample` for
/// each connection.
///
/// # Errors
/// The input is not such a list.
pub fn parse_srt_connections(
    reader: impl Read,
    mut on_sample: impl FnMut(RttLogSample<'_>),
) -> Result<(), String> {
    let sample = |connection: &SrtConnectionEntry| {
        let rtt_micros = Some(connection.ms * 1000.0)
            .filter(|rtt_micros| *rtt_micros > 0.0 && *rtt_micros <= RTT_MICROS_MAX);
        RttLogSample {
            address: connection.address.ip(),
            cluster: None,
            rtt_micros: rtt_micros.map(|rtt_micros| rtt_micros as u32),
            unix_time: None,
        }
    };
    for list in serde_json::Deserializer::from_reader(reader).into_iter::<SrtConnectionList>() {
        let list = list.map_err(|error| format!("invalid MediaMTX SRT connection list: {error}"))?;
        list.items.iter().map(sample).for_each(&mut on_sample);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_log_formats() {
        let sample = |cluster, rtt_micros, unix_time| {
            Some(RttLogSample { address: [203, 0, 113, 7].into(), cluster, rtt_micros, unix_time })
        };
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
                Some(RttLogSample {
                    address: "2001:db8::7".parse().unwrap(),
                    cluster: Some("sin"),
                    rtt_micros: Some(1),
                    unix_time: None,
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
            assert_eq!(parse_log_line(text.trim_end()), expected, "{text}");
        }
    }

    #[test]
    fn parses_mediamtx_connection_lists() {
        let text = r#"{"itemCount":2,"pageCount":1,"items":[{"id":"a","remoteAddr":"203.0.113.7:5000","state":"publish","msRTT":12.5},
            {"id":"b","remoteAddr":"[2001:db8::1]:5000","state":"idle","msRTT":0}]}"#;
        let mut rtt_micros = Vec::new();
        parse_srt_connections(format!("{text}\n{text}").as_bytes(), |sample| {
            rtt_micros.push(sample.rtt_micros)
        })
        .unwrap();
        assert_eq!(rtt_micros, [Some(12_500), None, Some(12_500), None]);
        assert!(parse_srt_connections(&b"{}"[..], |_| ()).is_err_and(|error| error.contains("MediaMTX")));
    }
}
