//! HAProxy's agent-check: a status line such as `up`, `weight:75%`, `drain` or `down#disk full`.
//!
//! A line without `drain` ends a drain, whereas HAProxy keeps what a line does not mention. A load stays until a line
//! reports another, or until it is too old to balance by.

use tokio::io::{AsyncRead, AsyncReadExt};

use super::deadline::Deadline;
use super::fault::Fault;
use crate::health::probe_details::ProbeDetail;

const LAYER: &str = "agent";
/// The longest line, in octets.
const LINE_MAX: usize = 256;

/// The content of a status line.
#[derive(Debug, Default, PartialEq)]
struct Status {
    /// The word that takes the node out, e.g. `down` or `maint`.
    down: Option<String>,
    drain: bool,
    /// The weight in percent.
    percent: Option<u32>,
    /// Whether any word was recognized.
    known: bool,
    /// The text after `#`.
    reason: String,
}

/// Reads the status line and judges the node by it.
pub(super) async fn hear(
    mut stream: impl AsyncRead + Unpin,
    notes: &mut Vec<ProbeDetail>,
    deadline: &Deadline,
) -> Result<(), Fault> {
    let line = deadline.step(LAYER, line(&mut stream)).await?;
    let status = read(&line);
    if let Some(word) = status.down {
        let reason = if status.reason.is_empty() { String::new() } else { format!(": {}", status.reason) };
        return Err(Fault::at(LAYER, format!("{word}{reason}")));
    }
    if !status.known {
        return Err(Fault::at(LAYER, format!("says `{}`", line.trim())));
    }
    notes.push(ProbeDetail::Drain(status.drain));
    if let Some(percent) = status.percent {
        // A weight of 75 % means a load of 25 %. 100 % and more say nothing about load: many agents always send that.
        if percent < 100 {
            notes.push(ProbeDetail::Load { used: 1.0 - f64::from(percent) / 100.0 });
        }
    }
    Ok(())
}

/// Reads up to the first CR or LF.
async fn line(stream: &mut (impl AsyncRead + Unpin)) -> Result<String, Fault> {
    let mut line = Vec::with_capacity(LINE_MAX);
    loop {
        if let Some(end) = line.iter().position(|octet| matches!(octet, b'\r' | b'\n')) {
            return Ok(String::from_utf8_lossy(&line[..end]).into_owned());
        }
        if line.len() >= LINE_MAX {
            return Err(Fault::at(LAYER, "no end of the line within 256 octets"));
        }
        let mut octets = [0; LINE_MAX];
        let room = LINE_MAX - line.len();
        let more = stream.read(&mut octets[..room]).await.map_err(|error| Fault::io(LAYER, &error))?;
        if more == 0 {
            return Err(Fault::at(LAYER, "closed before the end of the line"));
        }
        line.extend_from_slice(&octets[..more]);
    }
}

/// Parses a status line: words in any case, separated by blanks and commas. Unknown words are ignored.
fn read(line: &str) -> Status {
    let (words, reason) = line.split_once('#').unwrap_or((line, ""));
    let mut status = Status { reason: reason.trim().into(), ..Status::default() };
    for word in words.split([' ', '\t', ',']).filter(|word| !word.is_empty()) {
        let word = word.to_ascii_lowercase();
        match word.as_str() {
            "up" | "ready" => {}
            "down" | "fail" | "failed" | "stopped" | "maint" => status.down = status.down.or(Some(word)),
            "drain" => status.drain = true,
            _ => match weight(&word) {
                // HAProxy treats weight 0 as drain.
                Some(Weight::Percent(0) | Weight::Absolute(0)) => {
                    (status.drain, status.percent) = (true, Some(0))
                }
                Some(Weight::Percent(percent)) => status.percent = Some(percent),
                // Absolute weights are relative to HAProxy's configuration, which we do not know.
                Some(Weight::Absolute(_)) => {}
                None if number(word.strip_prefix("maxconn:")).is_some() => {}
                None => continue,
            },
        }
        status.known = true;
    }
    status
}

/// A weight, relative or absolute.
enum Weight {
    Percent(u32),
    Absolute(u32),
}

/// Parses `75%`, or `weight:75%` and `weight:128`, as HAProxy prefers since 3.1.
fn weight(word: &str) -> Option<Weight> {
    let value = word.strip_prefix("weight:").unwrap_or(word);
    match value.strip_suffix('%') {
        Some(percent) => number(Some(percent)).map(Weight::Percent),
        None => number(Some(value)).filter(|_| value != word).map(Weight::Absolute),
    }
}

fn number(digits: Option<&str>) -> Option<u32> {
    digits.filter(|digits| digits.bytes().all(|octet| octet.is_ascii_digit()))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    #[test]
    fn words_may_be_combined() {
        let status = read("ready UP,\t75% maxconn:30");
        assert_eq!(status, Status { percent: Some(75), known: true, ..Status::default() });
        let status = read("up drain 0%");
        assert_eq!(status, Status { drain: true, percent: Some(0), known: true, ..Status::default() });
    }

    #[test]
    fn down_outranks_other_words_and_has_its_reason() {
        let status = read("up down 50% # disk full");
        assert_eq!(status.down.as_deref(), Some("down"));
        assert_eq!(status.reason, "disk full");
        for word in ["down", "fail", "failed", "stopped", "maint"] {
            assert_eq!(read(word).down.as_deref(), Some(word));
        }
    }

    #[tokio::test]
    async fn a_weight_tells_of_load_only_where_it_is_not_the_whole() {
        for (line, used) in [("up 75%\n", Some(0.25)), ("up 100%\n", None), ("150%\n", None), ("up\n", None)]
        {
            let mut notes = Vec::new();
            let deadline = Deadline::from_now(std::time::Duration::from_secs(5));
            assert!(hear(line.as_bytes(), &mut notes, &deadline).await.is_ok());
            let load = notes.iter().find_map(|note| match note {
                ProbeDetail::Load { used } => Some(*used),
                _ => None,
            });
            assert_eq!(load, used, "{line}");
        }
    }

    #[test]
    fn a_weight_of_zero_is_a_drain() {
        assert!(read("0%").drain);
        assert!(!read("1%").drain);
    }

    #[test]
    fn a_weight_may_have_a_prefix() {
        for line in ["weight:75%", "up weight:75%", "Weight:75%,ready"] {
            assert_eq!(read(line), Status { percent: Some(75), known: true, ..Status::default() }, "{line}");
        }
        for line in ["weight:128", "maxconn:30"] {
            assert_eq!(read(line), Status { known: true, ..Status::default() }, "{line}");
        }
        assert!(read("weight:0").drain && read("weight:0%").drain);
    }

    #[test]
    fn unknown_words_are_not_recognized() {
        for line in
            ["", "# up", "HTTP/1.1 400 Bad Request", "-5%", "%", "upward", "75", "weight:", "maxconn:"]
        {
            assert!(!read(line).known, "{line}");
        }
    }

    proptest! {
        #[test]
        fn reading_never_panics(line in ".{0,256}") {
            let _ = read(&line);
        }
    }
}
