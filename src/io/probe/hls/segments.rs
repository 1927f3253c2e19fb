//! Identifies the newest segments of an HLS playlist, so that the playlists of different nodes can be
//! compared.

use url::Url;

use super::playlist::segment_uris;
use steerdns_core::base::uri;
use steerdns_core::health::segments::{MAX_WINDOW_SEGMENTS, SegmentWindow};
use steerdns_core::health::stream::playlist::MediaPlaylist;

/// `text` was fetched from `path` and parsed as `media`. Returns `None` if one of the newest URIs is invalid.
///
/// Only the path identifies a segment, because nodes that serve the same segments may each use their own
/// hostname, and a query string usually identifies the session.
pub(super) fn segment_window(text: &[u8], path: &str, media: &MediaPlaylist) -> Option<SegmentWindow> {
    let base = Url::parse(&format!("http://node.invalid{path}")).ok()?;
    let resolve_path = |reference: &[u8]| {
        base.join(&uri::encode_target(reference.trim_ascii())).ok().map(|url| url.path().to_owned())
    };
    let older = usize::try_from(media.segments).ok()?.saturating_sub(MAX_WINDOW_SEGMENTS);
    let paths = segment_uris(text).skip(older).map(resolve_path).collect::<Option<Vec<String>>>()?;
    Some(SegmentWindow::new(media.next_sequence(), &paths, media.target_duration))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::hls::playlist::{HlsPlaylist, parse_playlist};

    /// Returns the window of a playlist at `/show/index.m3u8` with `count` segments. `{}` in `pattern` stands
    /// for the media sequence number.
    fn window_for(pattern: &str, count: u64) -> Option<SegmentWindow> {
        let mut text = String::from("#EXTM3U\r\n#EXT-X-TARGETDURATION:2\r\n#EXT-X-MEDIA-SEQUENCE:0\r\n");
        for sequence in 0..count {
            text += &format!("#EXTINF:2.0,\r\n\r\n{}\r\n", pattern.replace("{}", &sequence.to_string()));
        }
        let Ok(HlsPlaylist::Media(media)) = parse_playlist(text.as_bytes()) else { panic!("{text}") };
        segment_window(text.as_bytes(), "/show/index.m3u8?session=1", &media)
    }

    #[test]
    fn hosts_and_query_strings_do_not_distinguish_segments() {
        let plain = window_for("seg{}.ts", 3).unwrap();
        for pattern in [
            "seg{}.ts?session=4f1c9a",
            "/show/seg{}.ts",
            "http://sin-1.example.com/show/seg{}.ts",
            "https://192.0.2.12:8443/show/seg{}.ts?token=b7e203",
        ] {
            assert_eq!(window_for(pattern, 3).as_ref(), Some(&plain), "{pattern}");
        }
        for pattern in ["4f1c9a_seg{}.ts", "4f1c9a/seg{}.ts"] {
            assert_ne!(window_for(pattern, 3).unwrap(), plain, "{pattern}");
        }
    }

    #[test]
    fn a_long_playlist_yields_its_newest_segments() {
        let paths: Vec<String> = (0..500).map(|sequence| format!("/show/seg{sequence}.ts")).collect();
        let expected = SegmentWindow::new(500, &paths, std::time::Duration::from_secs(2));
        assert_eq!(window_for("seg{}.ts", 500), Some(expected));
    }

    #[test]
    fn a_playlist_with_an_invalid_uri_is_not_compared() {
        assert_eq!(window_for("http://[node/seg{}.ts", 3), None);
    }
}
