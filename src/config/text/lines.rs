//! Converts byte offsets in a text to lines and columns.

use std::sync::Arc;

use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};

/// Returns a warning if a file does not end with a newline, because it may have been truncated while it was
/// written or copied.
pub(crate) fn lint_missing_final_newline(source: &Arc<SourceFile>) -> Option<Diagnostic> {
    let end = source.text.len();
    let last_line = || SourceSpan {
        source: Arc::clone(source),
        range: source.text.rfind('\n').map_or(0, |newline| newline + 1)..end,
    };
    let is_truncated = end > 0 && !source.text.ends_with('\n');
    is_truncated.then(|| {
        Diagnostic::warning(last_line(), "no newline at end of file; the file may be truncated")
            .with_hint("if the file is complete, add a final newline")
    })
}

/// An index of the line starts in a text.
#[derive(Debug)]
pub struct LineIndex<'t> {
    text: &'t str,
    /// The byte offset of each line. The first is 0.
    starts: Vec<usize>,
}

/// A 1-based line and column. Columns count characters, excluding a byte order mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LineColumn {
    pub line: usize,
    pub column: usize,
}

impl<'t> LineIndex<'t> {
    pub fn new(text: &'t str) -> LineIndex<'t> {
        let newlines = text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n');
        let starts = std::iter::once(0).chain(newlines.map(|(offset, _)| offset + 1)).collect();
        LineIndex { text, starts }
    }

    /// Returns the 0-based index of the line that contains byte `offset`, or of the last line if `offset` is
    /// past the end.
    pub fn line_at_offset(&self, offset: usize) -> usize {
        self.starts.partition_point(|start| *start <= offset) - 1
    }

    /// Returns the number of lines, which is at least one.
    pub(crate) fn line_count(&self) -> usize {
        self.starts.len()
    }

    /// Returns the byte offset of the line at `index`.
    pub(crate) fn line_start(&self, index: usize) -> usize {
        self.starts[index.min(self.starts.len() - 1)]
    }

    /// Returns the line at `index`, without its line terminator.
    pub(crate) fn line_text(&self, index: usize) -> &'t str {
        let start = self.line_start(index);
        let end = self.starts.get(index + 1).copied().unwrap_or(self.text.len());
        self.text[start..end].trim_end_matches(['\n', '\r'])
    }

    /// Returns the line and column of byte `offset`, clamped to the end of the text and rounded down to a
    /// character boundary.
    pub(crate) fn position(&self, offset: usize) -> LineColumn {
        let mut offset = offset.min(self.text.len());
        while !self.text.is_char_boundary(offset) {
            offset -= 1;
        }
        let index = self.line_at_offset(offset);
        let before = &self.text[self.line_start(index)..offset];
        let bom_columns = usize::from(index == 0 && before.starts_with('\u{feff}'));
        LineColumn { line: index + 1, column: before.chars().count() + 1 - bom_columns }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_count_characters_from_one() {
        let lines = LineIndex::new("a\né = 1\r\n\tb");
        assert_eq!(lines.position(0), LineColumn { line: 1, column: 1 });
        assert_eq!(lines.position(2), LineColumn { line: 2, column: 1 });
        assert_eq!(lines.position(3), LineColumn { line: 2, column: 1 }, "within the é");
        assert_eq!(lines.position(4), LineColumn { line: 2, column: 2 });
        assert_eq!(lines.position(99), LineColumn { line: 3, column: 3 });
        assert_eq!(lines.line_text(1), "é = 1");
    }

    #[test]
    fn a_byte_order_mark_takes_no_column() {
        assert_eq!(LineIndex::new("\u{feff}a").position(3), LineColumn { line: 1, column: 1 });
        assert_eq!(LineIndex::new("\u{feff}a").position(4), LineColumn { line: 1, column: 2 });
        assert_eq!(LineIndex::new("").position(5), LineColumn { line: 1, column: 1 });
    }
}
