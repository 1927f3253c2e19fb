//! HLS probes: the playlist is there, and it advances.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::time::{Duration, Instant};

use hyper::header::{self, HeaderMap};

use super::Probe;
use super::body::Reading;
use super::conversation::{Origin, Question};
use super::fault::Fault;
use super::playlist::{self, Media, Playlist};
use super::position::Positions;
use crate::base::lock::lock_ignore_poison;
use crate::base::uri;
use crate::health::check::HttpVersion;
use crate::health::http_resource::HlsCheck;
use crate::health::probe_details::ProbeDetail;

const LAYER: &str = "playlist";
/// The longest playlist that is read, in octets: hours of segments.
const PLAYLIST_MAX: usize = 1024 * 1024;
/// How many target durations a playlist may stay unchanged, unless the check sets `max_age`: players wait no longer.
const STANDSTILL_MAX: u32 = 3;
/// The most redirects that are followed for one playlist. MediaMTX sends one, to see whether a player keeps cookies.
const REDIRECTS_MAX: usize = 5;

/// Fetches the playlist, or the first variant of a master playlist, and checks that it has advanced.
pub(super) async fn look(
    probe: &Probe<'_>,
    hls: &HlsCheck,
    notes: &mut Vec<ProbeDetail>,
) -> Result<(), Fault> {
    let origin = Origin::of(probe, hls.resource.host.as_deref(), HttpVersion::Http1)?;
    let mut fetched = fetch(probe, hls, &origin, hls.resource.path.clone(), notes).await?;
    let media = match read(&fetched.text)? {
        Playlist::Media(media) => media,
        Playlist::Master(variant) => {
            // The variant's URI may carry a session that the server began for this probe.
            let path = origin.resolve(variant, &fetched.path).map_err(|why| {
                Fault::at(LAYER, format!("the first variant is `{}`: {why}", uri::encode_target(variant)))
            })?;
            fetched = fetch(probe, hls, &origin, path, notes).await?;
            match read(&fetched.text)? {
                Playlist::Media(media) => media,
                Playlist::Master(_) => {
                    return Err(Fault::at(LAYER, "the first variant is a master playlist"));
                }
            }
        }
    };
    let mut last = lock_ignore_poison(&probe.memory.playlist);
    last.discount_stall(probe.deadline.stalled());
    judge(hls, &media, fetched.age, &mut last, Instant::now())
}

/// A fetched playlist.
struct Fetched {
    text: Vec<u8>,
    /// The playlist's path after redirects, to which its references are relative.
    path: String,
    age: Duration,
}

/// Fetches a playlist as players do, following redirects within the same host.
async fn fetch(
    probe: &Probe<'_>,
    hls: &HlsCheck,
    origin: &Origin,
    mut path: String,
    notes: &mut Vec<ProbeDetail>,
) -> Result<Fetched, Fault> {
    for _ in 0..=REDIRECTS_MAX {
        let mut conversation = origin.open(&probe.deadline, notes).await?;
        let question = Question { headers: &hls.resource.headers, ..Question::get(&path) };
        let response = conversation.ask(question, &probe.deadline).await?;
        let status = response.status();
        let to = response.headers().get(header::LOCATION).filter(|_| status.is_redirection());
        if let Some(to) = to {
            path = origin.resolve(to.as_bytes(), &path).map_err(|why| {
                let to = uri::encode_target(to);
                Fault::at("status", format!("{} for `{path}` leads to `{to}`: {why}", status.as_u16()))
            })?;
            continue;
        }
        if !status.is_success() {
            return Err(Fault::at("status", format!("{} for `{path}`", status.as_u16())));
        }
        let age = age(response.headers());
        let mut body = Reading::new(response.into_body(), PLAYLIST_MAX);
        probe.deadline.step("body", body.whole()).await?;
        return Ok(Fetched { text: body.into_read(), path, age });
    }
    Err(Fault::at("status", format!("more than {REDIRECTS_MAX} redirects, the last to `{path}`")))
}

/// The playlist's age: the time from Last-Modified to Date, both by the server's own clock (RFC 9110 §6.6.1, §8.8.2); zero if unknown.
fn age(headers: &HeaderMap) -> Duration {
    let time = |name| httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok();
    let changed = time(header::DATE).zip(time(header::LAST_MODIFIED));
    changed.and_then(|(date, changed)| date.duration_since(changed).ok()).unwrap_or_default()
}

fn read(text: &[u8]) -> Result<Playlist<'_>, Fault> {
    playlist::read(text).map_err(|what| Fault::at(LAYER, what))
}

/// Judges whether a playlist is playable and advances.
///
/// A playlist that is already too old at the first probe is neither success nor failure; the next probe decides.
fn judge(
    hls: &HlsCheck,
    media: &Media,
    age: Duration,
    positions: &mut Positions,
    now: Instant,
) -> Result<(), Fault> {
    if media.segments == 0 && media.parts == 0 {
        return Err(Fault::at(LAYER, format!("empty at sequence {}", media.sequence)));
    }
    if !hls.live {
        return Ok(());
    }
    if media.ended {
        return Err(Fault::at(LAYER, format!("ended (EXT-X-ENDLIST) before sequence {}", media.next())));
    }
    let allowed = hls.max_age.unwrap_or(media.target.saturating_mul(STANDSTILL_MAX));
    let is_first = positions.is_new();
    let since = positions.see((media.next(), media.parts), age, allowed, now);
    let stands = now.saturating_duration_since(since);
    if stands <= allowed {
        return Ok(());
    }
    if is_first {
        let what = format!("the playlist is {} old: not seen to advance yet", seconds(stands));
        return Err(Fault::Local(what.into()));
    }
    let mut standing: Vec<u64> = positions.standing(allowed, now).map(|(next, _)| next).collect();
    standing.dedup();
    let (stands, allowed) = (seconds(stands), seconds(allowed));
    if let [one, other, ..] = standing[..] {
        let what = format!(
            "only positions seen before for {stands}, at most {allowed}: still before sequences {one} and {other}"
        );
        return Err(Fault::at(LAYER, what));
    }
    let parts = if media.parts > 0 { format!(" ({} parts of it)", media.parts) } else { String::new() };
    let next = media.next();
    let what =
        format!("has not advanced for {stands}, at most {allowed}: still before sequence {next}{parts}");
    Err(Fault::at(LAYER, what))
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::http_resource::HttpResource;

    fn hls(max_age: Option<Duration>) -> HlsCheck {
        let at = HttpResource { path: "/live.m3u8".into(), host: None, headers: vec![], tls: None };
        HlsCheck { resource: at, live: true, max_age }
    }

    fn media(sequence: u64, segments: u64, parts: u64) -> Media {
        Media { sequence, segments, parts, target: Duration::from_secs(2), ended: false }
    }

    /// The failures of a playlist that is seen in these states at these seconds.
    fn failures(hls: &HlsCheck, looks: &[(u64, Media)]) -> Vec<Option<String>> {
        failures_at_age(hls, Duration::ZERO, looks)
    }

    /// `failures` for a playlist of this age at the first look.
    fn failures_at_age(hls: &HlsCheck, age: Duration, looks: &[(u64, Media)]) -> Vec<Option<String>> {
        let (start, mut last) = (Instant::now() + age, Positions::default());
        let look = |(second, media): &(u64, Media)| {
            let now = start + Duration::from_secs(*second);
            match judge(hls, media, age, &mut last, now) {
                Ok(()) => None,
                Err(Fault::Target(cause)) => Some(cause.to_string()),
                Err(Fault::Local(what) | Fault::Unsent(what)) => Some(format!("local: {what}")),
            }
        };
        looks.iter().map(look).collect()
    }

    #[test]
    fn a_playlist_that_is_old_at_the_first_look_must_advance() {
        let stood = Duration::from_secs(3600);
        let stands = [(0, media(5, 3, 0)), (1, media(5, 3, 0)), (2, media(6, 3, 0))];
        let words = [
            Some("local: the playlist is 3600.0 s old: not seen to advance yet".into()),
            Some("playlist: has not advanced for 3601.0 s, at most 6.0 s: still before sequence 8".into()),
            None,
        ];
        assert_eq!(failures_at_age(&hls(None), stood, &stands), words);
        assert_eq!(failures_at_age(&hls(None), Duration::from_secs(6), &stands[..1]), [None]);
        // A playlist with a wrong modification time is good as soon as it advances.
        assert_eq!(failures_at_age(&hls(None), stood, &[(0, media(5, 3, 0)), (1, media(6, 3, 0))])[1], None);
    }

    #[test]
    fn the_age_is_computed_from_the_servers_own_clock() {
        let age_s = |date: &str, changed: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::DATE, date.parse().unwrap());
            headers.insert(header::LAST_MODIFIED, changed.parse().unwrap());
            age(&headers).as_secs()
        };
        let (earlier, later) = ("Sun, 06 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:50:00 GMT");
        assert_eq!(age_s(later, earlier), 23);
        assert_eq!(age_s(earlier, later), 0);
        assert_eq!(age_s(later, "yesterday"), 0);
        assert_eq!(age(&HeaderMap::new()), Duration::ZERO);
    }

    #[test]
    fn a_playlist_that_stands_still_fails_with_its_position_and_age() {
        let words = "playlist: has not advanced for 7.0 s, at most 6.0 s: still before sequence 9";
        let looks = [
            (0, media(5, 3, 0)),
            (2, media(6, 3, 0)),
            (8, media(6, 3, 0)),
            (9, media(6, 3, 0)),
            (10, media(7, 3, 0)),
        ];
        assert_eq!(failures(&hls(None), &looks), [None, None, None, Some(words.into()), None]);
    }

    #[test]
    fn a_new_part_and_a_restart_count_as_advancing() {
        let looks = [
            (0, media(5, 3, 1)),
            (6, media(5, 3, 2)),
            (12, media(0, 1, 0)),
            (18, media(0, 2, 0)),
            (24, media(1, 2, 0)),
        ];
        assert_eq!(failures(&hls(None), &looks), [const { None }; 5]);
        let words =
            "playlist: has not advanced for 7.0 s, at most 6.0 s: still before sequence 8 (1 parts of it)";
        assert_eq!(
            failures(&hls(None), &[(0, media(5, 3, 1)), (7, media(5, 3, 1))])[1].as_deref(),
            Some(words)
        );
    }

    #[test]
    fn two_packagers_that_stand_still_behind_one_address_fail_with_both_positions() {
        let looks: Vec<_> = (0..9).map(|second| (second, media(117 + second % 2, 3, 0))).collect();
        let words = "playlist: only positions seen before for 8.0 s, at most 6.0 s: still before sequences 120 and 121";
        let failures = failures(&hls(None), &looks);
        assert!(failures[..7].iter().all(Option::is_none), "{failures:?}");
        assert_eq!(failures[8].as_deref(), Some(words));
    }

    #[test]
    fn max_age_sets_how_long_a_playlist_may_stand_still() {
        let patient = hls(Some(Duration::from_secs(60)));
        let looks = [(0, media(5, 3, 0)), (60, media(5, 3, 0)), (61, media(5, 3, 0))];
        let words = "playlist: has not advanced for 61.0 s, at most 60.0 s: still before sequence 8";
        assert_eq!(failures(&patient, &looks), [None, None, Some(words.into())]);
    }

    #[test]
    fn an_end_or_nothing_to_play_is_a_failure() {
        let ended = Media { ended: true, ..media(5, 3, 0) };
        assert_eq!(
            failures(&hls(None), &[(0, ended.clone()), (0, media(5, 0, 0))]),
            [
                Some("playlist: ended (EXT-X-ENDLIST) before sequence 8".into()),
                Some("playlist: empty at sequence 5".into()),
            ]
        );
        let recorded = HlsCheck { live: false, ..hls(None) };
        assert_eq!(failures(&recorded, &[(0, ended.clone()), (100, ended)]), [None, None]);
        assert!(failures(&recorded, &[(0, media(5, 0, 0))])[0].is_some());
    }
}
