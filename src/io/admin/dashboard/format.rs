//! Formats JSON values, numbers and times for display.

use std::time::Duration;

use maud::{Html, html};
use serde_json::Value;

use steerdns_core::base::text::format_time_span;

/// Returns the value of a JSON string, or an empty string for any other type.
pub(super) fn json_str(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Renders a shell command. It wraps only at spaces, never inside a flag such as `--duration`.
pub(super) fn render_command(line: &str) -> Html {
    html! { code { @for (index, arg) in line.split(' ').enumerate() { @if index > 0 { " " } span.word { (arg) } } } }
}

/// Renders a message that was written for a terminal, showing text between backticks as code. A backtick
/// without a partner is left as it is.
pub(super) fn render_message(message: &str) -> Html {
    let parts: Vec<&str> = message.split('`').collect();
    html! {
        @for (index, part) in parts.iter().enumerate() {
            @if index.is_multiple_of(2) { (part) }
            @else if index + 1 < parts.len() { code { (part) } }
            @else { "`" (part) }
        }
    }
}

pub(super) fn format_duration(seconds: u64) -> String {
    format_time_span(Duration::from_secs(seconds))
}

/// Formats a count with its noun: `1 answer`, `1,234 answers`.
pub(super) fn format_count(count: u64, singular: &str, plural: &str) -> String {
    format!("{} {}", format_number(count), if count == 1 { singular } else { plural })
}

/// Formats a number with thousands separators: `1,234,567`.
pub(super) fn format_number(count: u64) -> String {
    let digits = count.to_string();
    let mut formatted = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            formatted.push(',');
        }
        formatted.push(digit);
    }
    formatted
}

/// Formats a fraction as a percentage: 0.048 becomes `4.8%`.
pub(super) fn format_percent(share: f64) -> String {
    match share * 100.0 {
        percent if percent <= 0.0 => "0%".into(),
        percent if percent < 0.1 => "<0.1%".into(),
        percent if percent < 10.0 => format!("{percent:.1}%"),
        percent => format!("{percent:.0}%"),
    }
}

/// Returns the time of day in an RFC 3339 timestamp, such as `03:12:10`.
pub(super) fn time_part(timestamp: &str) -> &str {
    timestamp.get(11..19).unwrap_or(timestamp)
}

/// Returns the date in an RFC 3339 timestamp, such as `2026-12-17`.
pub(super) fn date_part(timestamp: &str) -> &str {
    timestamp.get(..10).unwrap_or(timestamp)
}

/// Returns a domain name without its trailing dot.
pub(super) fn strip_trailing_dot(owner: &str) -> &str {
    owner.trim_suffix('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_between_backticks_becomes_code() {
        let render = |message: &str| render_message(message).into_string();
        assert_eq!(render("run `a <b>` or `c`"), "run <code>a &lt;b&gt;</code> or <code>c</code>");
        assert_eq!(render("`a` and ` alone"), "<code>a</code> and ` alone");
    }

    #[test]
    fn formats_counts_and_percentages() {
        assert_eq!(format_count(1_234_567, "answer", "answers"), "1,234,567 answers");
        assert_eq!([0.0, 0.0001, 0.051, 0.48].map(format_percent), ["0%", "<0.1%", "5.1%", "48%"]);
    }
}
