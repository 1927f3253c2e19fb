//! A report as plain-text sentences and tables, and its rendering as Markdown.

use std::fmt::Write as _;

use crate::base::markdown::escape_markup;

/// A human-readable report. None of its text is markup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReportDocument {
    /// The title.
    pub title: String,
    /// The findings, a sentence or two each.
    pub findings: Vec<String>,
    /// The sections, in order.
    pub sections: Vec<ReportSection>,
}

/// A section with one table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReportSection {
    /// The heading.
    pub title: String,
    /// The column headings.
    pub columns: Vec<&'static str>,
    /// The rows. A section without rows has no table.
    pub rows: Vec<ReportRow>,
    /// Text shown below the table, or instead of it.
    pub remarks: Vec<String>,
}

/// A row of a table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReportRow {
    /// A cell for each column.
    pub cells: Vec<String>,
    /// When the row's subject started and ended, in Unix milliseconds, for a timeline.
    pub span: Option<(u64, u64)>,
    /// Whether the row reports a missed detection deadline, or a failure that needs to be fixed.
    pub is_severe: bool,
}

impl ReportDocument {
    /// Renders the report as Markdown, with tables in the syntax of GitHub and GitLab.
    pub fn to_markdown(&self) -> String {
        let mut out = format!("# {}\n\n", escape_markup(&self.title));
        for finding in &self.findings {
            let _ = writeln!(out, "- {}", escape_markup(finding));
        }
        for section in &self.sections {
            let _ = writeln!(out, "\n## {}", escape_markup(&section.title));
            if !section.rows.is_empty() {
                let _ = writeln!(
                    out,
                    "\n| {} |\n|{}",
                    section.columns.join(" | "),
                    " --- |".repeat(section.columns.len())
                );
            }
            for row in &section.rows {
                let cells: Vec<String> = row.cells.iter().map(|cell| escape_markup(cell)).collect();
                let _ = writeln!(out, "| {} |", cells.join(" | "));
            }
            for remark in &section.remarks {
                let _ = writeln!(out, "\n{}", escape_markup(remark));
            }
        }
        out
    }
}
