//! Tables for a terminal.

use std::io::{self, IsTerminal};
use std::time::Duration;

use crate::files::text::duration;

/// Coloured cells, and their colour (SGR).
const PAINTED: [(&str, &str); 7] = [
    ("down", "31"),
    ("critical", "31"),
    ("suspect", "33"),
    ("unknown", "33"),
    ("warning", "33"),
    ("drain", "36"),
    ("info", "36"),
];

/// Whether standard output is a terminal on which colours are wanted (no-color.org).
pub(super) fn is_coloured() -> bool {
    io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|no| no.is_empty())
}

/// A line for each row, in aligned columns. Control characters become blanks, since cells hold text of nodes, which must not move the
/// cursor.
pub(super) fn lines(rows: &[Vec<String>], is_coloured: bool) -> Vec<String> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows.iter().filter(|row| row.len() > column + 1).map(|row| row[column].chars().count());
        cells.max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| {
            let plain: String = cell.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
            let room = " ".repeat(width.saturating_sub(plain.chars().count()));
            let colour = PAINTED.iter().find(|(word, _)| is_coloured && *word == plain);
            colour.map_or(format!("{plain}{room}"), |(_, sgr)| format!("\x1b[{sgr}m{plain}\x1b[0m{room}"))
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// Seconds as a duration in its two largest units: `1d1h`.
pub(super) fn age(seconds: u64) -> String {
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
    fn columns_stand_below_each_other_and_strangers_words_stay_in_their_place() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let rows = [row(["sin-1", "down", "a\x1b[2J\nb"]), row(["é", "up", ""]), vec!["and 7 more".into()]];
        assert_eq!(lines(&rows, false), ["sin-1  down  a [2J b", "é      up", "and 7 more"]);
        assert_eq!(lines(&rows, true)[0], "sin-1  \x1b[31mdown\x1b[0m  a [2J b");
    }

    #[test]
    fn an_age_has_two_units() {
        assert_eq!([0, 59, 3599, 3601, 90_061].map(age), ["0s", "59s", "59m59s", "1h", "1d1h"]);
    }
}
