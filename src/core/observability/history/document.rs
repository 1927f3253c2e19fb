//! A report as plain-text sentences and tables, and its rendering as Markdown.

use std::fmt::Write as _;

use crate::base::markdown::escape_markup;

/// A human-readable report. None of its text is markup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReportDocument {
    pub title: String,
    /// What a reader must know before the summary, such as a drill's result or that data is missing.
    pub findings: Vec<String>,
    /// The lines of the summary, each a label and a few sentences.
    pub summary: Vec<(&'static str, String)>,
    /// Sentences below the summary that say what did not happen, in place of empty sections.
    pub remarks: Vec<String>,
    /// The timeline chart, or `None` if there was no incident. Markdown omits it.
    pub chart: Option<ReportChart>,
    pub sections: Vec<ReportSection>,
}

/// A section with one table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReportSection {
    pub title: String,
    pub columns: Vec<&'static str>,
    /// The rows. A section without rows has no table.
    pub rows: Vec<ReportRow>,
    /// Text shown below the table, or instead of it.
    pub remarks: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReportRow {
    /// A cell for each column.
    pub cells: Vec<String>,
    /// Whether the row reports a missed detection deadline, or a failure that needs to be fixed.
    pub is_severe: bool,
}

/// A timeline: the affected share of traffic above rows of bars, on one time axis. Horizontal positions range
/// from 0 at the left edge to 1 at the right.
#[derive(Clone, Debug, PartialEq)]
pub struct ReportChart {
    /// The title of the vertical axis, which says what the shares are shares of.
    pub share_label: String,
    /// The share at the top of the vertical axis.
    pub top_share: f64,
    /// The affected share, as consecutive steps.
    pub steps: Vec<ReportChartStep>,
    /// The rows of bars, from top to bottom.
    pub lanes: Vec<ReportChartLane>,
    /// The title of the time axis: its range and time zone.
    pub time_label: String,
    /// The position and the label of each mark on the time axis.
    pub ticks: Vec<(f64, String)>,
}

/// The affected share of traffic between two positions of a [`ReportChart`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReportChartStep {
    pub left: f64,
    pub right: f64,
    /// The share that did not get healthy nodes of its preferred cluster.
    pub affected_share: f64,
    /// The share that got down nodes or no answer, which is included in `affected_share`.
    pub failed_share: f64,
}

/// A row of bars in a [`ReportChart`].
#[derive(Clone, Debug, PartialEq)]
pub struct ReportChartLane {
    /// The text above the bars.
    pub label: String,
    pub kind: ReportLaneKind,
    /// The left and the right position of each bar. They are equal for an instant.
    pub bars: Vec<(f64, f64)>,
}

/// What the bars of a [`ReportChartLane`] stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportLaneKind {
    /// Times in which nodes were down.
    Failures,
    /// Instants, such as changes or alerts.
    Events,
    /// Times for which a server's history is missing.
    Gaps,
}

impl ReportDocument {
    /// Renders the report as Markdown, with tables in the syntax of GitHub and GitLab.
    pub fn to_markdown(&self) -> String {
        let mut out = format!("# {}\n\n", escape_markup(&self.title));
        for finding in &self.findings {
            let _ = writeln!(out, "> {}\n", escape_markup(finding));
        }
        for (label, text) in &self.summary {
            let _ = writeln!(out, "- **{label}:** {}", escape_markup(text));
        }
        if !self.remarks.is_empty() {
            let _ = writeln!(out, "\n{}", escape_markup(&self.remarks.join(" ")));
        }
        out.extend(self.sections.iter().map(ReportSection::to_markdown));
        out
    }
}

impl ReportSection {
    /// Starts with an empty line.
    pub fn to_markdown(&self) -> String {
        let mut out = format!("\n## {}\n", escape_markup(&self.title));
        if !self.rows.is_empty() {
            let _ =
                writeln!(out, "\n| {} |\n|{}", self.columns.join(" | "), " --- |".repeat(self.columns.len()));
        }
        for row in &self.rows {
            let cells: Vec<String> = row.cells.iter().map(|cell| escape_markup(cell)).collect();
            let _ = writeln!(out, "| {} |", cells.join(" | "));
        }
        for remark in &self.remarks {
            let _ = writeln!(out, "\n{}", escape_markup(remark));
        }
        out
    }
}
