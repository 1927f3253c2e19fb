//! Parses the subset of HLS playlists (RFC 8216) that probes need.

use std::time::Duration;

use crate::probe::http::body::find_bytes;
use crate::probe::uri_reference::MAX_PATH_BYTES;
use steerdns_core::health::stream::playlist::{MediaPlaylist, sort_durations};

/// Each variable in a URI costs a pass over the playlist.
const MAX_VARIABLES_PER_URI: usize = 16;
/// How many of the newest segments describe a stream. A playlist for rewinding may list hours.
const MAX_DURATIONS: usize = 20;

#[derive(Debug, PartialEq)]
pub(super) enum HlsPlaylist<'t> {
    /// A master playlist, represented by the URI of its first variant.
    Master(&'t [u8]),
    Media(MediaPlaylist),
}

/// A media segment or an initialization section.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct MediaResource<'t> {
    pub(super) uri: &'t [u8],
    /// `None` if it is the whole file.
    pub(super) range: Option<ByteRange>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ByteRange {
    pub(super) offset: u64,
    pub(super) len: u64,
}

/// Parses an HLS master or media playlist. Skips tags that probes do not need, as clients must for unknown
/// ones (RFC 8216 §6.3.1). Names and titles need not be UTF-8, because packagers write file names unchanged
/// and players accept that.
pub(super) fn parse_playlist(text: &[u8]) -> Result<HlsPlaylist<'_>, &'static str> {
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    if lines.next() != Some(b"#EXTM3U") {
        return Err("not an HLS playlist (first line is not #EXTM3U)");
    }

    let mut media = MediaPlaylist::default();
    let mut target_duration = None;
    let mut expects_segment = false;
    let mut expects_variant = false;
    let mut is_gap = false;
    let mut duration = None;
    let mut range = None;
    for line in lines.filter(|line| !line.is_empty()) {
        if !line.starts_with(b"#") {
            if expects_variant {
                return Ok(HlsPlaylist::Master(line));
            }
            if std::mem::take(&mut expects_segment) {
                media.segments += 1;
                media.parts = 0;
                if !std::mem::take(&mut is_gap) {
                    media.playable_end = Some((media.segments, 0));
                    media.byte_offset = range.map_or(0, |range: ByteRange| range.offset);
                    media.durations.extend(duration);
                }
            }
            continue;
        }

        let line = String::from_utf8_lossy(line);
        let (tag, value) = line.split_once(':').unwrap_or((&line, ""));
        match tag {
            "#EXTINF" => {
                expects_segment = true;
                duration = value.split(',').next().and_then(parse_seconds);
            }
            "#EXT-X-BYTERANGE" => range = parse_byte_range(value.as_bytes(), range),
            "#EXT-X-PART-INF" => {
                let target = value.split(',').find_map(|attribute| attribute.strip_prefix("PART-TARGET="));
                media.part_duration = target.and_then(parse_seconds);
            }
            "#EXT-X-GAP" => is_gap = true,
            "#EXT-X-PART" => {
                media.parts += 1;
                if !value.split(',').any(|attribute| attribute == "GAP=YES") {
                    media.playable_end = Some((media.segments, media.parts));
                }
            }
            "#EXT-X-STREAM-INF" => expects_variant = true,
            "#EXT-X-ENDLIST" => media.ended = true,
            "#EXT-X-MEDIA-SEQUENCE" => {
                media.sequence = value.trim().parse().map_err(|_| "EXT-X-MEDIA-SEQUENCE is not a number")?;
            }
            "#EXT-X-TARGETDURATION" => {
                let seconds: u32 =
                    value.trim().parse().map_err(|_| "EXT-X-TARGETDURATION is not a number")?;
                target_duration = Some(Duration::from_secs(seconds.into()));
            }
            _ => {}
        }
    }

    if expects_variant {
        return Err("master playlist has no variants");
    }
    media.target_duration = target_duration.ok_or("missing EXT-X-TARGETDURATION or EXT-X-STREAM-INF")?;
    media.durations.drain(..media.durations.len().saturating_sub(MAX_DURATIONS));
    sort_durations(&mut media.durations);
    Ok(HlsPlaylist::Media(media))
}

/// Returns `None` unless the value is above zero and within the range of a target duration.
fn parse_seconds(text: &str) -> Option<Duration> {
    let seconds: f64 = text.trim().parse().ok()?;
    (seconds > 0.0 && seconds <= f64::from(u32::MAX)).then(|| Duration::from_secs_f64(seconds))
}

/// Parses `length[@offset]`. Without an offset, the range follows the `previous` one (RFC 8216 §4.3.2.2).
fn parse_byte_range(text: &[u8], previous: Option<ByteRange>) -> Option<ByteRange> {
    let mut numbers = str::from_utf8(text).ok()?.split('@').map(|number| number.trim().parse::<u64>());
    let len = numbers.next()?.ok()?;
    let next_offset = previous.map_or(0, |previous| previous.offset.saturating_add(previous.len));
    Some(ByteRange { offset: numbers.next().unwrap_or(Ok(next_offset)).ok()?, len })
}

/// Yields the first URI line after each `#EXTINF` tag, oldest first. These are the segments that
/// [`parse_playlist`] counts.
pub(super) fn segment_uris(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    segments(text).map(|(segment, _)| segment.uri)
}

/// Yields each segment that is not marked as missing (RFC 8216bis §4.4.4.7), with its index.
pub(super) fn playable_segments(text: &[u8]) -> impl Iterator<Item = (u64, MediaResource<'_>)> {
    (0..).zip(segments(text)).filter_map(|(index, (segment, is_gap))| (!is_gap).then_some((index, segment)))
}

/// Returns the resource in the last `EXT-X-MAP` tag (RFC 8216 §4.3.2.5), without which no new viewer can play fMP4.
pub(super) fn initialization_section(text: &[u8]) -> Option<MediaResource<'_>> {
    let tag = text.rsplit(|byte| *byte == b'\n').find(|line| line.starts_with(b"#EXT-X-MAP:"))?;
    let range = quoted_attribute(tag, b"BYTERANGE=").and_then(|range| parse_byte_range(range, None));
    Some(MediaResource { uri: quoted_attribute(tag, b"URI=")?, range })
}

/// Replaces each `{$name}` in `uri` with its `VALUE` in the playlist `text` (RFC 8216bis §4.3). Returns `None` if a
/// variable has no value there, as with `IMPORT` and `QUERYPARAM`, or if a limit is exceeded.
pub(super) fn expand_variables(mut uri: &[u8], text: &[u8]) -> Option<Vec<u8>> {
    let mut expanded = Vec::new();
    for _ in 0..=MAX_VARIABLES_PER_URI {
        let Some(start) = find_bytes(uri, b"{$") else {
            expanded.extend_from_slice(uri);
            return Some(expanded);
        };
        let end = start + find_bytes(&uri[start..], b"}")?;
        let name = &uri[start + 2..end];
        let definition = text.split(|byte| *byte == b'\n').find(|line| {
            line.starts_with(b"#EXT-X-DEFINE:") && quoted_attribute(line, b"NAME=") == Some(name)
        })?;
        let value = quoted_attribute(definition, b"VALUE=").filter(|value| value.len() <= MAX_PATH_BYTES)?;
        expanded.extend_from_slice(&uri[..start]);
        expanded.extend_from_slice(value);
        uri = &uri[end + 1..];
    }
    None
}

/// `key` includes the equals sign.
fn quoted_attribute<'t>(tag: &'t [u8], key: &[u8]) -> Option<&'t [u8]> {
    let mut parts = tag.split(|byte| *byte == b'"');
    while !parts.next()?.ends_with(key) {
        parts.next()?;
    }
    parts.next()
}

/// Yields each segment, and whether it is a gap.
fn segments(text: &[u8]) -> impl Iterator<Item = (MediaResource<'_>, bool)> {
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    let mut expects_segment = false;
    let mut is_gap = false;
    let mut range = None;
    let mut previous_range = None;
    lines.filter_map(move |line| {
        expects_segment |=
            line.starts_with(b"#EXTINF") && matches!(line.get(b"#EXTINF".len()), None | Some(b':'));
        is_gap |= line == b"#EXT-X-GAP";
        if let Some(value) = line.strip_prefix(b"#EXT-X-BYTERANGE:") {
            range = parse_byte_range(value, previous_range);
            previous_range = range;
        }

        let is_segment = !line.is_empty() && !line.starts_with(b"#") && std::mem::take(&mut expects_segment);
        is_segment.then(|| (MediaResource { uri: line, range: range.take() }, std::mem::take(&mut is_gap)))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;

    fn parse_media_playlist(text: &str) -> MediaPlaylist {
        match parse_playlist(text.as_bytes()) {
            Ok(HlsPlaylist::Media(media)) => media,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn media_playlist_reports_its_position() {
        let text = "#EXTM3U\r\n#EXT-X-VERSION:3\r\n#EXT-X-MEDIA-SEQUENCE:7\r\n#EXT-X-TARGETDURATION:4\r\n\r\n\
                    #EXT-X-DISCONTINUITY\r\n#EXTINF:4.000,\r\nlive-7.ts\r\n#EXTINF:3.9,a title\r\nlive-8.ts\r\n";
        let target_duration = Duration::from_secs(4);
        assert_eq!(
            parse_media_playlist(text),
            MediaPlaylist {
                sequence: 7,
                segments: 2,
                parts: 0,
                playable_end: Some((2, 0)),
                durations: vec![target_duration],
                target_duration,
                ..MediaPlaylist::default()
            }
        );
        assert_eq!(parse_media_playlist(text).next_sequence(), 9);
        assert!(parse_media_playlist(&format!("{text}#EXT-X-ENDLIST\n")).ended);
    }

    #[test]
    fn only_parts_after_the_last_segment_are_counted() {
        let part = "#EXT-X-PART:DURATION=0.33,URI=\"p.mp4\"\n";
        let segment = "#EXTINF:1.0,\ns.mp4\n";
        let hint = "#EXT-X-PRELOAD-HINT:TYPE=PART,URI=\"q.mp4\"\n";
        let text = |body: &str| format!("#EXTM3U\n#EXT-X-TARGETDURATION:1\n{body}");
        let position = |body: &str| {
            (parse_media_playlist(&text(body)).next_sequence(), parse_media_playlist(&text(body)).parts)
        };
        assert_eq!(position(&[part, part, segment].concat()), (1, 0));
        assert_eq!(position(&[part, part, segment, part, hint].concat()), (1, 1));
        assert_eq!(position(&[segment, part, part, part, hint].concat()), (1, 3));
    }

    #[test]
    fn byte_ranges_identify_the_segments_of_a_single_file() {
        let text = "#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXT-X-MAP:URI=\"a.m4s\",BYTERANGE=\"800@0\"\n\
                    #EXTINF:2,\n#EXT-X-BYTERANGE:5000@800\na.m4s\n#EXTINF:2,\n#EXT-X-BYTERANGE:4000\na.m4s\n";
        assert_eq!(parse_media_playlist(text).byte_offset, 5800);

        let segments = playable_segments(text.as_bytes()).map(|(_, segment)| segment);
        let resources = initialization_section(text.as_bytes()).into_iter().chain(segments);
        let ranges: Vec<_> =
            resources.filter_map(|resource| resource.range).map(|range| (range.offset, range.len)).collect();
        assert_eq!(ranges, [(0, 800), (800, 5000), (5800, 4000)]);
    }

    #[test]
    fn gaps_and_invalid_durations_do_not_describe_the_stream() {
        let text = "#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXT-X-PART-INF:PART-TARGET=0.5\n#EXTINF:2,\na.ts\n#EXTINF:NaN,\na.ts\n\
                    #EXTINF:1e99,\na.ts\n#EXT-X-GAP\n#EXTINF:9,\na.ts\n#EXT-X-PART:DURATION=1,URI=\"a.mp4\",GAP=YES\n";
        let media = parse_media_playlist(text);
        assert_eq!(media.durations, [Duration::from_secs(2)]);
        assert_eq!(media.part_duration, Some(Duration::from_millis(500)));
        assert_eq!(media.playable_end, Some((3, 0)));
    }

    #[test]
    fn master_playlist_yields_its_first_variant() {
        let text = "#EXTM3U\n#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID=\"a\",NAME=\"a\",URI=\"audio.m3u8\"\n\
                    #EXT-X-STREAM-INF:BANDWIDTH=1280000\nlow/a.m3u8\n#EXT-X-STREAM-INF:BANDWIDTH=7680000\nhi/a.m3u8\n";
        assert_eq!(parse_playlist(text.as_bytes()), Ok(HlsPlaylist::Master(b"low/a.m3u8")));
    }

    #[test]
    fn errors_explain_why_a_playlist_is_invalid() {
        let cases = [
            ("", "not an HLS playlist (first line is not #EXTM3U)"),
            ("<html>", "not an HLS playlist (first line is not #EXTM3U)"),
            ("#EXTM3U\n", "missing EXT-X-TARGETDURATION or EXT-X-STREAM-INF"),
            ("#EXTM3U\n#EXT-X-TARGETDURATION:soon\n", "EXT-X-TARGETDURATION is not a number"),
            ("#EXTM3U\n#EXT-X-MEDIA-SEQUENCE:-1\n", "EXT-X-MEDIA-SEQUENCE is not a number"),
            ("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\n", "master playlist has no variants"),
        ];
        for (text, error) in cases {
            assert_eq!(parse_playlist(text.as_bytes()), Err(error), "{text}");
        }
    }

    #[test]
    fn segment_names_and_titles_may_have_any_encoding() {
        let text = b"#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXTINF:2,caf\xe9\n\xb8\xdf 1.ts\n";
        assert!(matches!(parse_playlist(text), Ok(HlsPlaylist::Media(MediaPlaylist { segments: 1, .. }))));
    }

    #[test]
    fn variables_are_expanded_once_and_within_limits() {
        let text = b"#EXT-X-DEFINE:VALUE=\"NAME=\",NAME=\"a\"\r\n#EXT-X-DEFINE:NAME=\"b\",VALUE=\"{$b}\"\n\
                     #EXT-X-DEFINE:IMPORT=\"c\"\n";
        assert_eq!(expand_variables(b"{$b}/1.ts?{$a}1", text).unwrap(), b"{$b}/1.ts?NAME=1");
        for uri in ["{$c}", "{$}", "{$a", &"{$a}".repeat(MAX_VARIABLES_PER_URI + 1)] {
            assert_eq!(expand_variables(uri.as_bytes(), text), None, "{uri}");
        }
    }

    proptest! {
        // Parsing never panics, and never counts more segments than there are lines.
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..500)) {
            let _ = parse_playlist(&bytes);
        }

        #[test]
        fn segment_count_never_exceeds_line_count(lines in "(#EXT(INF|-X-PART|-X-MEDIA-SEQUENCE|-X-TARGETDURATION)?:?[0-9]{0,25}\r?\n|a\n){0,40}") {
            if let Ok(HlsPlaylist::Media(media)) = parse_playlist(format!("#EXTM3U\n{lines}").as_bytes()) {
                assert!(media.segments + media.parts <= lines.lines().count() as u64);
                media.next_sequence();
                let text = format!("#EXTM3U\n{lines}");
                assert_eq!(segment_uris(text.as_bytes()).count() as u64, media.segments);
            }
        }
    }
}
