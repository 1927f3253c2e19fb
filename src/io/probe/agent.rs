//! Probes an HAProxy agent-check, which sends a status line such as `up`, `weight:75%`, `drain` or
//! `down#disk full`.
//!
//! A line without `drain` ends a drain, whereas HAProxy keeps any state that a line does not mention. A
//! reported load applies until another line replaces it, or until it is too old to use for balancing.

use tokio::io::{AsyncRead, AsyncReadExt};

use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use steerdns_core::health::probe_details::ProbeDetail;

const LAYER: &str = "agent";
/// Maximum length of the status line.
const MAX_LINE_BYTES: usize = 256;

#[derive(Debug, Default, PartialEq)]
struct AgentStatus {
    /// The keyword that marks the node as down, such as `down` or `maint`.
    down_keyword: Option<String>,
    drain: bool,
    weight_percent: Option<u32>,
    /// Whether any token was recognized.
    is_recognized: bool,
    /// The text after `#`.
    reason: String,
}

/// Fails if the status line reports the node as down or is unrecognized. Adds the drain state and load to
/// `details`.
pub(super) async fn probe_agent(
    mut stream: impl AsyncRead + Unpin,
    details: &mut Vec<ProbeDetail>,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let line = deadline.run_step(LAYER, read_line(&mut stream)).await?;
    let status = parse_status(&line);
    if let Some(token) = status.down_keyword {
        let reason = if status.reason.is_empty() { String::new() } else { format!(" ({})", status.reason) };
        return Err(ProbeError::at_layer(LAYER, format!("reported `{token}`{reason}")));
    }
    if !status.is_recognized {
        return Err(ProbeError::at_layer(LAYER, format!("unrecognized status line `{}`", line.trim())));
    }
    details.push(ProbeDetail::Drain(status.drain));
    if let Some(percent) = status.weight_percent {
        details.push(ProbeDetail::Load { used: 1.0 - f64::from(percent.min(100)) / 100.0 });
    }
    Ok(())
}

/// Reads up to the first CR or LF. Fails if the line is too long or the connection closes first.
async fn read_line(stream: &mut (impl AsyncRead + Unpin)) -> Result<String, ProbeError> {
    let mut line = Vec::with_capacity(MAX_LINE_BYTES);
    loop {
        if let Some(end) = line.iter().position(|byte| matches!(byte, b'\r' | b'\n')) {
            return Ok(String::from_utf8_lossy(&line[..end]).into_owned());
        }
        if line.len() >= MAX_LINE_BYTES {
            return Err(ProbeError::at_layer(LAYER, "status line exceeds 256 bytes"));
        }
        let mut buf = [0; MAX_LINE_BYTES];
        let capacity = MAX_LINE_BYTES - line.len();
        let len =
            stream.read(&mut buf[..capacity]).await.map_err(|error| ProbeError::from_io(LAYER, &error))?;
        if len == 0 {
            return Err(ProbeError::at_layer(LAYER, "connection closed before the end of the status line"));
        }
        line.extend_from_slice(&buf[..len]);
    }
}

/// The line has case-insensitive tokens separated by whitespace or commas. Unknown tokens are ignored.
fn parse_status(line: &str) -> AgentStatus {
    let (tokens, reason) = line.split_once('#').unwrap_or((line, ""));
    let mut status = AgentStatus { reason: reason.trim().into(), ..AgentStatus::default() };
    for token in tokens.split([' ', '\t', ',']).filter(|token| !token.is_empty()) {
        let token = token.to_ascii_lowercase();
        match token.as_str() {
            "up" | "ready" => {}
            "down" | "fail" | "failed" | "stopped" | "maint" => {
                status.down_keyword = status.down_keyword.or(Some(token))
            }
            "drain" => status.drain = true,
            _ => match parse_weight(&token) {
                // HAProxy treats weight 0 as drain.
                Some(AgentWeight::Percent(0) | AgentWeight::Absolute(0)) => {
                    (status.drain, status.weight_percent) = (true, Some(0))
                }
                Some(AgentWeight::Percent(percent)) => status.weight_percent = Some(percent),
                // Absolute weights only have meaning within HAProxy's configuration, which is unknown here.
                Some(AgentWeight::Absolute(_)) => {}
                None if parse_digits(token.strip_prefix("maxconn:")).is_some() => {}
                None => continue,
            },
        }
        status.is_recognized = true;
    }
    status
}

/// A relative or absolute weight.
enum AgentWeight {
    Percent(u32),
    Absolute(u32),
}

/// Parses `75%`, or the forms `weight:75%` and `weight:128` that HAProxy prefers since 3.1.
fn parse_weight(token: &str) -> Option<AgentWeight> {
    let value = token.trim_prefix("weight:");
    match value.strip_suffix('%') {
        Some(percent) => parse_digits(Some(percent)).map(AgentWeight::Percent),
        None if value == token => None,
        None => parse_digits(Some(value)).map(AgentWeight::Absolute),
    }
}

/// Parses a decimal number. Returns `None` if it is missing, too large, or contains anything but digits.
fn parse_digits(digits: Option<&str>) -> Option<u32> {
    digits.filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    #[test]
    fn keywords_can_be_combined() {
        let status = parse_status("ready UP,\t75% maxconn:30");
        assert_eq!(
            status,
            AgentStatus { weight_percent: Some(75), is_recognized: true, ..AgentStatus::default() }
        );
        let status = parse_status("up drain 0%");
        assert_eq!(
            status,
            AgentStatus {
                drain: true,
                weight_percent: Some(0),
                is_recognized: true,
                ..AgentStatus::default()
            }
        );
    }

    #[test]
    fn down_overrides_other_keywords_and_includes_the_reason() {
        let status = parse_status("up down 50% # disk full");
        assert_eq!(status.down_keyword.as_deref(), Some("down"));
        assert_eq!(status.reason, "disk full");
        for token in ["down", "fail", "failed", "stopped", "maint"] {
            assert_eq!(parse_status(token).down_keyword.as_deref(), Some(token));
        }
    }

    #[tokio::test]
    async fn only_relative_weights_report_load() {
        for (line, used) in [
            ("up 75%\n", Some(0.25)),
            ("up 100%\n", Some(0.0)),
            ("150%\n", Some(0.0)),
            ("weight:128\n", None),
            ("up\n", None),
        ] {
            let mut details = Vec::new();
            let deadline = ProbeDeadline::from_now(std::time::Duration::from_secs(5));
            assert!(probe_agent(line.as_bytes(), &mut details, &deadline).await.is_ok());
            let load = details.iter().find_map(|detail| match detail {
                ProbeDetail::Load { used } => Some(*used),
                _ => None,
            });
            assert_eq!(load, used, "{line}");
        }
    }

    #[test]
    fn a_weight_of_zero_is_a_drain() {
        assert!(parse_status("0%").drain);
        assert!(!parse_status("1%").drain);
    }

    #[test]
    fn a_weight_may_have_a_prefix() {
        for line in ["weight:75%", "up weight:75%", "Weight:75%,ready"] {
            assert_eq!(
                parse_status(line),
                AgentStatus { weight_percent: Some(75), is_recognized: true, ..AgentStatus::default() },
                "{line}"
            );
        }
        for line in ["weight:128", "maxconn:30"] {
            assert_eq!(
                parse_status(line),
                AgentStatus { is_recognized: true, ..AgentStatus::default() },
                "{line}"
            );
        }
        assert!(parse_status("weight:0").drain && parse_status("weight:0%").drain);
    }

    #[test]
    fn unknown_tokens_are_not_recognized() {
        for line in
            ["", "# up", "HTTP/1.1 400 Bad Request", "-5%", "%", "upward", "75", "weight:", "maxconn:"]
        {
            assert!(!parse_status(line).is_recognized, "{line}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(line in ".{0,256}") {
            let _ = parse_status(&line);
        }
    }
}
