//! Parses concatenated responses from MediaMTX's `/v3/srtconns/list`.
//!
//! Any response may be an error or end early, and nothing separates it from the next one. A JSON parser
//! cannot recover from that, so the input is cut at the start of each object, and each part is parsed alone.

use std::io::{self, BufRead, Read};
use std::net::SocketAddr;

use serde::Deserialize;

use super::RttLogSample;
use super::time::LogTime;
use super::values::{LoggedRtt, RttField, RttUnit};

/// How much of a part is retained. A connection takes less than 4 KiB.
const PART_BYTES_MAX: usize = 64 << 10;
/// The key of the list in a response.
const ITEMS_KEY: &[u8] = b"\"items\"";

#[derive(Deserialize)]
struct SrtConnectionEntry {
    #[serde(rename = "remoteAddr")]
    address: SocketAddr,
    #[serde(rename = "msRTT")]
    ms: f64,
}

/// What was found in a file of MediaMTX responses.
#[derive(Clone, Debug, PartialEq)]
pub enum SrtListItem<'t> {
    /// A connection.
    Sample(RttLogSample<'t>),
    /// Text that is neither a list nor a connection, such as an error response or half a connection.
    Invalid(&'t [u8]),
    /// A list that has no end. Its complete connections were reported.
    Truncated,
}

/// Returns whether `text` contains the start of a list of SRT connections from MediaMTX.
pub fn has_srt_list(text: &[u8]) -> bool {
    find_last(text, ITEMS_KEY).is_some()
        && (find_last(text, b"\"msRTT\"").is_some() || find_last(text, b"\"pageCount\"").is_some())
}

/// Calls `on_item` for each connection and each invalid response.
pub fn parse_srt_connections(
    mut reader: impl BufRead,
    mut on_item: impl FnMut(SrtListItem<'_>),
) -> io::Result<()> {
    let mut part = Vec::<u8>::new();
    let mut chunk = Vec::new();
    let mut is_list_open = false;
    while reader.by_ref().take(PART_BYTES_MAX as u64).read_until(b'{', &mut chunk)? > 0 {
        // A valid string cannot contain `{"key`, because the quote would end it.
        let has_key = matches!(chunk.trim_ascii_start(), [b'"', b'a'..=b'z' | b'A'..=b'Z', ..]);
        if let Some(previous) = part.strip_suffix(b"{")
            && has_key
            && !previous.trim_ascii_end().ends_with(b":")
        {
            is_list_open = parse_part(previous, is_list_open, &mut on_item);
            part.drain(..part.len() - 1);
        }
        part.truncate(PART_BYTES_MAX);
        part.append(&mut chunk);
    }
    if parse_part(&part, is_list_open, &mut on_item) {
        on_item(SrtListItem::Truncated);
    }
    Ok(())
}

/// A `part` runs from the start of one JSON object to the start of the next. `is_list_open` says whether it
/// starts inside a list, and the result whether it ends inside one.
fn parse_part(part: &[u8], is_list_open: bool, on_item: &mut impl FnMut(SrtListItem<'_>)) -> bool {
    let mut entries = serde_json::Deserializer::from_slice(part).into_iter::<SrtConnectionEntry>();
    let rest = match entries.next() {
        None => return is_list_open,
        Some(Ok(SrtConnectionEntry { address, ms })) => {
            let rtt = LoggedRtt { value: ms, unit: RttUnit::Milliseconds, is_unit_fixed: true };
            on_item(SrtListItem::Sample(RttLogSample {
                address: address.ip(),
                cluster: None,
                is_cluster_tentative: false,
                rtt: if ms > 0.0 { RttField::Measured(rtt) } else { RttField::Absent },
                time: LogTime::Absent,
            }));
            &part[entries.byte_offset()..]
        }
        Some(Err(_)) => {
            let Some(items) = find_last(part, ITEMS_KEY) else {
                on_item(SrtListItem::Invalid(part.trim_ascii()));
                return false;
            };
            if is_list_open {
                on_item(SrtListItem::Truncated);
            }
            &part[items..]
        }
    };

    let Some(end) = rest.iter().position(|byte| *byte == b'}') else { return true };
    // A response that is not JSON, such as a proxy's error page, follows the end of the list.
    let trailing = rest[end + 1..].trim_ascii();
    if !trailing.is_empty() {
        on_item(SrtListItem::Invalid(trailing));
    }
    false
}

/// `needle` must not be empty.
fn find_last(text: &[u8], needle: &[u8]) -> Option<usize> {
    text.windows(needle.len()).rposition(|window| window[0] == needle[0] && window == needle)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = r#"{"itemCount":2,"pageCount":1,"items":[{"query":"a={b}&c={","remoteAddr":"203.0.113.7:5000","msRTT":12.5},
        { "id":"b","user":{"name":"x"},"remoteAddr":"[2001:db8::1]:5000","state":"idle","msRTT":0}]}"#;

    /// Returns the RTT of each connection, and the number of invalid responses.
    fn parse(text: &str) -> (Vec<Option<f64>>, usize) {
        let mut rtts = Vec::new();
        let mut invalid = 0;
        parse_srt_connections(text.as_bytes(), |item| match item {
            SrtListItem::Sample(sample) => rtts.push(sample.rtt.measured().map(|rtt| rtt.value)),
            SrtListItem::Invalid(_) | SrtListItem::Truncated => invalid += 1,
        })
        .unwrap();
        (rtts, invalid)
    }

    #[test]
    fn failed_request_is_counted_wherever_it_is() {
        let both = vec![Some(12.5), None, Some(12.5), None];
        assert_eq!(parse(&format!("{LIST}\n{{\"pageCount\":0,\"items\":[]}}{LIST}")), (both.clone(), 0));
        let long = "x".repeat(3 * PART_BYTES_MAX);
        for failure in
            [r#"{"error":"authentication error"}"#, "<html>502</html>\n", "404", "{}", long.as_str()]
        {
            for parts in [[failure, LIST, LIST], [LIST, failure, LIST], [LIST, LIST, failure]] {
                assert_eq!(parse(&parts.concat()), (both.clone(), 1), "{failure:.40}");
            }
        }
    }

    #[test]
    fn list_that_is_truncated_anywhere_does_not_affect_the_next() {
        for length in 1..LIST.len() {
            let (rtts, invalid) = parse(&format!("{}{LIST}", &LIST[..length]));
            assert!(rtts.ends_with(&[Some(12.5), None]), "{length}: {rtts:?}");
            // A list that ends after its first key merges with the start of the next one.
            assert!(invalid == 1 || (invalid == 0 && length < 40), "{length}: {invalid}");
        }
    }
}
