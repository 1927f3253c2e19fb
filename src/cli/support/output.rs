//! Output formats.

use steerdns_config::diagnostic::{Diagnostic, render};

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(crate) enum OutputFormat {
    Text,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(crate) enum ImpactFormat {
    /// Plain text
    Text,
    /// JSON
    Json,
    /// Markdown, for tickets and pull requests
    Markdown,
}

/// The output format for diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DiagnosticFormatArg {
    /// Human-readable, with source excerpts (alias: `text`)
    #[value(alias = "text")]
    Full,
    /// One line per diagnostic, for editors
    Short,
    /// One JSON object per line
    Json,
}

impl DiagnosticFormatArg {
    /// The full format is colored on a terminal.
    pub(crate) fn to_render_format(self, is_terminal: bool) -> render::DiagnosticFormat {
        match self {
            DiagnosticFormatArg::Full if is_terminal => render::DiagnosticFormat::Colored,
            DiagnosticFormatArg::Full => render::DiagnosticFormat::Full,
            DiagnosticFormatArg::Short => render::DiagnosticFormat::Short,
            DiagnosticFormatArg::Json => render::DiagnosticFormat::Json,
        }
    }
}

/// Renders diagnostics with source excerpts and without color, for use in an error message.
pub(crate) fn format_full_diagnostics(diagnostics: impl AsRef<[Diagnostic]>) -> String {
    render::render_diagnostics(diagnostics.as_ref(), render::DiagnosticFormat::Full)
}
