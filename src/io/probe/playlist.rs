//! Parses HLS playlists (RFC 8216) as far as probes need it.

use std::time::Duration;

/// A playlist.
#[derive(Debug, PartialEq)]
pub(super) enum Playlist<'t> {
    /// A master playlist: the URI of its first variant.
    Master(&'t [u8]),
    /// A media playlist.
    Media(Media),
}

/// The state of a media playlist.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Media {
    /// The sequence number of the first segment; 0 unless the playlist has one (RFC 8216 §4.3.3.2).
    pub(super) sequence: u64,
    /// How many segments the playlist has.
    pub(super) segments: u64,
    /// How many parts follow the last whole segment (RFC 8216bis §4.4.4.9).
    pub(super) parts: u64,
    /// The target duration: no segment is longer, rounded to seconds.
    pub(super) target: Duration,
    /// Whether the playlist has ended (EXT-X-ENDLIST).
    pub(super) ended: bool,
}

impl Media {
    /// The sequence number of the next segment.
    pub(super) fn next(&self) -> u64 {
        self.sequence.saturating_add(self.segments)
    }
}

/// Parses a playlist. Tags without meaning for a probe are skipped, as unknown ones must be (RFC 8216 §6.3.1). Names and
/// titles need not be UTF-8: packagers write file names as they are, and players accept that.
pub(super) fn read(text: &[u8]) -> Result<Playlist<'_>, &'static str> {
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    if lines.next() != Some(b"#EXTM3U") {
        return Err("not a playlist: it does not begin with #EXTM3U");
    }
    let mut media = Media { sequence: 0, segments: 0, parts: 0, target: Duration::ZERO, ended: false };
    let (mut target, mut segment, mut variant) = (None, false, false);
    for line in lines.filter(|line| !line.is_empty()) {
        if !line.starts_with(b"#") {
            if variant {
                return Ok(Playlist::Master(line));
            }
            if std::mem::take(&mut segment) {
                media.segments += 1;
                media.parts = 0;
            }
            continue;
        }
        let line = String::from_utf8_lossy(line);
        let (tag, value) = line.split_once(':').unwrap_or((&line, ""));
        match tag {
            "#EXTINF" => segment = true,
            "#EXT-X-PART" => media.parts += 1,
            "#EXT-X-STREAM-INF" => variant = true,
            "#EXT-X-ENDLIST" => media.ended = true,
            "#EXT-X-MEDIA-SEQUENCE" => {
                media.sequence = value.trim().parse().map_err(|_| "EXT-X-MEDIA-SEQUENCE is not a number")?;
            }
            "#EXT-X-TARGETDURATION" => {
                let seconds: u32 =
                    value.trim().parse().map_err(|_| "EXT-X-TARGETDURATION is not a number")?;
                target = Some(Duration::from_secs(seconds.into()));
            }
            _ => {}
        }
    }
    if variant {
        return Err("a master playlist without a variant");
    }
    media.target = target.ok_or("neither EXT-X-TARGETDURATION nor EXT-X-STREAM-INF is in it")?;
    Ok(Playlist::Media(media))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::*;

    fn media(text: &str) -> Media {
        match read(text.as_bytes()) {
            Ok(Playlist::Media(media)) => media,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_media_playlist_tells_where_it_is() {
        let text = "#EXTM3U\r\n#EXT-X-VERSION:3\r\n#EXT-X-MEDIA-SEQUENCE:7\r\n#EXT-X-TARGETDURATION:4\r\n\r\n\
                    #EXT-X-DISCONTINUITY\r\n#EXTINF:4.000,\r\nlive-7.ts\r\n#EXTINF:3.9,a title\r\nlive-8.ts\r\n";
        let target = Duration::from_secs(4);
        assert_eq!(media(text), Media { sequence: 7, segments: 2, parts: 0, target, ended: false });
        assert_eq!(media(text).next(), 9);
        assert!(media(&format!("{text}#EXT-X-ENDLIST\n")).ended);
    }

    #[test]
    fn parts_count_behind_the_last_segment() {
        let part = "#EXT-X-PART:DURATION=0.33,URI=\"p.mp4\"\n";
        let segment = "#EXTINF:1.0,\ns.mp4\n";
        let hint = "#EXT-X-PRELOAD-HINT:TYPE=PART,URI=\"q.mp4\"\n";
        let text = |body: &str| format!("#EXTM3U\n#EXT-X-TARGETDURATION:1\n{body}");
        let at = |body: &str| (media(&text(body)).next(), media(&text(body)).parts);
        assert_eq!(at(&[part, part, segment].concat()), (1, 0));
        assert_eq!(at(&[part, part, segment, part, hint].concat()), (1, 1));
        assert_eq!(at(&[segment, part, part, part, hint].concat()), (1, 3));
    }

    #[test]
    fn a_master_playlist_tells_its_first_variant() {
        let text = "#EXTM3U\n#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID=\"a\",NAME=\"a\",URI=\"audio.m3u8\"\n\
                    #EXT-X-STREAM-INF:BANDWIDTH=1280000\nlow/a.m3u8\n#EXT-X-STREAM-INF:BANDWIDTH=7680000\nhi/a.m3u8\n";
        assert_eq!(read(text.as_bytes()), Ok(Playlist::Master(b"low/a.m3u8")));
    }

    #[test]
    fn errors_say_why_a_text_is_no_playlist() {
        let cases = [
            ("", "not a playlist: it does not begin with #EXTM3U"),
            ("<html>", "not a playlist: it does not begin with #EXTM3U"),
            ("#EXTM3U\n", "neither EXT-X-TARGETDURATION nor EXT-X-STREAM-INF is in it"),
            ("#EXTM3U\n#EXT-X-TARGETDURATION:soon\n", "EXT-X-TARGETDURATION is not a number"),
            ("#EXTM3U\n#EXT-X-MEDIA-SEQUENCE:-1\n", "EXT-X-MEDIA-SEQUENCE is not a number"),
            ("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\n", "a master playlist without a variant"),
        ];
        for (text, error) in cases {
            assert_eq!(read(text.as_bytes()), Err(error), "{text}");
        }
    }

    #[test]
    fn segment_names_and_titles_may_have_any_encoding() {
        let text = b"#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXTINF:2,caf\xe9\n\xb8\xdf 1.ts\n";
        assert!(matches!(read(text), Ok(Playlist::Media(Media { segments: 1, .. }))));
    }

    proptest! {
        // Reading never panics, and counts no more segments than there are lines.
        #[test]
        fn any_octets_are_read(octets in prop::collection::vec(any::<u8>(), 0..500)) {
            let _ = read(&octets);
        }

        #[test]
        fn any_lines_are_read(lines in "(#EXT(INF|-X-PART|-X-MEDIA-SEQUENCE|-X-TARGETDURATION)?:?[0-9]{0,25}\r?\n|a\n){0,40}") {
            if let Ok(Playlist::Media(media)) = read(format!("#EXTM3U\n{lines}").as_bytes()) {
                assert!(media.segments + media.parts <= lines.lines().count() as u64);
                media.next();
            }
        }
    }
}
