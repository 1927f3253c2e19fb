//! Parses the subset of HLS playlists (RFC 8216) that probes need.

use std::time::Duration;

use super::position::PlaylistPosition;
use crate::probe::http::body::find_bytes;
use crate::probe::uri_reference::MAX_PATH_BYTES;

/// Each variable in a URI costs a pass over the playlist.
const MAX_VARIABLES_PER_URI: usize = 16;

#[derive(Debug, PartialEq)]
pub(super) enum HlsPlaylist<'t> {
    /// A master playlist, represented by the URI of its first variant.
    Master(&'t [u8]),
    Media(MediaPlaylist),
}

/// The state of a media playlist.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct MediaPlaylist {
    /// The sequence number of the first segment. Defaults to 0 (RFC 8216 §4.3.3.2).
    pub(super) sequence: u64,
    pub(super) segments: u64,
    /// The number of partial segments after the last complete one (RFC 8216bis §4.4.4.9).
    pub(super) parts: u64,
    /// `segments` and `parts` up to the last one that is not a gap; `None` if all are.
    pub(super) playable_end: Option<(u64, u64)>,
    /// The maximum segment duration, rounded to seconds.
    pub(super) target_duration: Duration,
    /// Whether the playlist has ended (EXT-X-ENDLIST).
    pub(super) ended: bool,
}

impl MediaPlaylist {
    pub(super) fn next_sequence(&self) -> u64 {
        self.sequence.saturating_add(self.segments)
    }

    pub(super) fn playable_position(&self) -> Option<PlaylistPosition> {
        self.playable_end.map(|(segments, parts)| (self.sequence.saturating_add(segments), parts))
    }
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
                }
            }
            continue;
        }

        let line = String::from_utf8_lossy(line);
        let (tag, value) = line.split_once(':').unwrap_or((&line, ""));
        match tag {
            "#EXTINF" => expects_segment = true,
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
    Ok(HlsPlaylist::Media(media))
}

/// Yields the first URI line after each `#EXTINF` tag, oldest first. These are the segments that
/// [`parse_playlist`] counts.
pub(super) fn segment_uris(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    segments(text).map(|(uri, _)| uri)
}

/// Yields the index and URI of each segment that is not marked as missing (RFC 8216bis §4.4.4.7).
pub(super) fn playable_segments(text: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    (0..).zip(segments(text)).filter_map(|(index, (uri, is_gap))| (!is_gap).then_some((index, uri)))
}

/// Returns the URI in the last `EXT-X-MAP` tag (RFC 8216 §4.3.2.5), without which no new viewer can play fMP4.
pub(super) fn initialization_uri(text: &[u8]) -> Option<&[u8]> {
    let tag = text.rsplit(|byte| *byte == b'\n').find(|line| line.starts_with(b"#EXT-X-MAP:"))?;
    quoted_attribute(tag, b"URI=")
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

/// Yields the URI of each segment, and whether it is a gap.
fn segments(text: &[u8]) -> impl Iterator<Item = (&[u8], bool)> {
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    let mut expects_segment = false;
    let mut is_gap = false;
    lines.filter_map(move |line| {
        expects_segment |=
            line.starts_with(b"#EXTINF") && matches!(line.get(b"#EXTINF".len()), None | Some(b':'));
        is_gap |= line == b"#EXT-X-GAP";
        let is_segment = !line.is_empty() && !line.starts_with(b"#") && std::mem::take(&mut expects_segment);
        is_segment.then(|| (line, std::mem::take(&mut is_gap)))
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
                target_duration,
                ended: false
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
