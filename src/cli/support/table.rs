//! Formats tables for a terminal.

use std::io::{self, IsTerminal};
use std::time::Duration;

use steerdns_config::text::duration;
use unicode_width::UnicodeWidthStr;

/// The cell values that are colored, each with its SGR color code.
const CELL_COLORS: [(&str, &str); 7] = [
    ("down", "31"),
    ("critical", "31"),
    ("suspect", "33"),
    ("unknown", "33"),
    ("warning", "33"),
    ("drain", "36"),
    ("info", "36"),
];

/// Returns whether standard output is a terminal and color is not disabled (no-color.org).
pub(crate) fn is_color_enabled() -> bool {
    io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Formats each row as a line with aligned columns. Control characters are replaced with spaces, because
/// cells contain text from nodes, which must not move the cursor.
pub(crate) fn format_table(rows: &[Vec<String>], use_color: bool) -> Vec<String> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows
            .iter()
            .filter(|row| row.len() > column + 1)
            .map(|row| row[column].replace(char::is_control, " ").width());
        cells.max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| {
            let plain = cell.replace(char::is_control, " ");
            let padding = " ".repeat(width.saturating_sub(plain.width()));
            let color = CELL_COLORS.iter().find(|(value, _)| use_color && *value == plain);
            color
                .map_or(format!("{plain}{padding}"), |(_, sgr)| format!("\x1b[{sgr}m{plain}\x1b[0m{padding}"))
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// Formats seconds as a duration in its two largest units, such as `1d1h`.
pub(crate) fn format_age(seconds: u64) -> String {
    let unit = match seconds {
        86_400.. => 3600,
        3600.. => 60,
        _ => 1,
    };
    duration::format_duration(Duration::from_secs(seconds / unit * unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_and_control_characters_are_replaced() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let rows = [row(["sin-1", "down", "a\x1b[2J\nb"]), row(["é", "up", ""]), vec!["and 7 more".into()]];
        assert_eq!(format_table(&rows, false), ["sin-1  down  a [2J b", "é      up", "and 7 more"]);
        assert_eq!(format_table(&rows, true)[0], "sin-1  \x1b[31mdown\x1b[0m  a [2J b");
    }

    #[test]
    fn age_uses_its_two_largest_units() {
        assert_eq!([0, 59, 3599, 3601, 90_061].map(format_age), ["0s", "59s", "59m59s", "1h", "1d1h"]);
    }
}
