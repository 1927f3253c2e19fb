//! A report as sentences and tables of plain text, and its Markdown.

use std::fmt::Write as _;

use crate::base::markdown::escape_markup;

/// A report for people. No text in it is markup.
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
    /// The headings of the columns.
    pub columns: Vec<&'static str>,
    /// The rows; a section without any has no table.
    pub rows: Vec<ReportRow>,
    /// What stands below the table, or in its place.
    pub remarks: Vec<String>,
}

/// A row of a table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReportRow {
    /// A cell for each column.
    pub cells: Vec<String>,
    /// When the row's subject began and ended, in milliseconds since 1970, for a timeline.
    pub span: Option<(u64, u64)>,
    /// Whether the row tells of a broken promise or of a failure that people must mend.
    pub is_grave: bool,
}

impl ReportDocument {
    /// The report in Markdown, with tables as GitHub and GitLab have them.
    pub fn markdown(&self) -> String {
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
