//! Parses gdnsd's configuration language: hashes, arrays and scalars (gdnsd.config(5), "LOW-LEVEL SYNTAX").

use std::sync::Arc;

use super::loader::ImportFileLoader;
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::foreign::value::{MAX_NESTING_DEPTH, SourceContent, SourceEntry, SourceValue};
use steerdns_core::dns::wire::name::parse_escape;

/// The characters, other than whitespace, that end an unquoted scalar.
const DELIMITERS: &[u8] = b"][}{;#,\"=";

/// Also parses the included files. The top level is a hash without braces, or an array.
pub(super) fn parse_vscf(
    source: &Arc<SourceFile>,
    loader: &ImportFileLoader<'_>,
) -> Result<SourceValue, Diagnostic> {
    parse_file(source, loader, 0)
}

/// `depth` counts the enclosing hashes, arrays and includes.
fn parse_file(
    source: &Arc<SourceFile>,
    loader: &ImportFileLoader<'_>,
    depth: usize,
) -> Result<SourceValue, Diagnostic> {
    let mut parser = VscfParser { source, loader, pos: 0 };
    parser.skip_whitespace();
    let content = match parser.peek() {
        Some(b'[') => parser.parse_value(depth)?.content,
        _ => SourceContent::Table(parser.parse_entries(None, depth)?),
    };
    parser.skip_whitespace();
    match parser.peek() {
        None => Ok(SourceValue::new(parser.span_at_cursor(0), content)),
        Some(_) => {
            Err(Diagnostic::error(parser.span_at_cursor(1), "unexpected text after the end of the array"))
        }
    }
}

struct VscfParser<'a> {
    source: &'a Arc<SourceFile>,
    loader: &'a ImportFileLoader<'a>,
    pos: usize,
}

impl VscfParser<'_> {
    fn peek(&self) -> Option<u8> {
        self.source.text.as_bytes().get(self.pos).copied()
    }

    fn span_at_cursor(&self, len: usize) -> SourceSpan {
        let end = (self.pos + len).min(self.source.text.len());
        SourceSpan { source: self.source.clone(), range: self.pos.min(end)..end }
    }

    /// Skips whitespace and comments, which run from `#` or `;` to the end of the line.
    fn skip_whitespace(&mut self) {
        while let Some(byte) = self.peek() {
            match byte {
                b'#' | b';' => {
                    let rest = &self.source.text.as_bytes()[self.pos..];
                    self.pos += rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
                }
                _ if byte.is_ascii_whitespace() => self.pos += 1,
                _ => return,
            }
        }
    }

    /// Parses a hash up to its `}`. `open_brace` is `None` for a whole file, which has no braces.
    fn parse_entries(
        &mut self,
        open_brace: Option<SourceSpan>,
        depth: usize,
    ) -> Result<Vec<SourceEntry>, Diagnostic> {
        let mut entries: Vec<SourceEntry> = Vec::new();
        loop {
            self.skip_whitespace();
            match (self.peek(), &open_brace) {
                (None, None) => return Ok(entries),
                (None, Some(open_brace)) => {
                    return Err(Diagnostic::error(open_brace.clone(), "unclosed `{`")
                        .with_hint("the file may be truncated"));
                }
                (Some(b'}'), Some(_)) => {
                    self.pos += 1;
                    return Ok(entries);
                }
                _ => {}
            }
            let merged = match self.parse_include(depth)? {
                Some(included) => included.into_iter().flat_map(|value| value.entries().to_vec()).collect(),
                None => vec![self.parse_entry(depth)?],
            };
            for entry in merged {
                if let Some(first) = entries.iter().find(|first| first.key == entry.key) {
                    let diagnostic =
                        Diagnostic::error(entry.key_span, format!("duplicate key `{}`", entry.key));
                    return Err(diagnostic.with_related(first.key_span.clone(), "first defined here"));
                }
                entries.push(entry);
            }
            self.skip_comma();
        }
    }

    fn parse_entry(&mut self, depth: usize) -> Result<SourceEntry, Diagnostic> {
        let key = self.parse_scalar()?;
        self.skip_whitespace();
        if self.peek() != Some(b'=') {
            let message = format!("missing value for key `{}`", key.0);
            return Err(Diagnostic::error(key.1, message)
                .with_hint("separate the key and its value with `=>` or `=`"));
        }
        self.pos += 1;
        if self.peek() == Some(b'>') {
            self.pos += 1;
        }
        let value = self.parse_value(depth + 1)?;
        Ok(SourceEntry { key: key.0, key_span: key.1, value })
    }

    fn skip_comma(&mut self) {
        self.skip_whitespace();
        if self.peek() == Some(b',') {
            self.pos += 1;
        }
    }

    /// Parses a hash, an array, a scalar, or an `$include` of exactly one file. Fails if `depth` exceeds the
    /// nesting limit.
    fn parse_value(&mut self, depth: usize) -> Result<SourceValue, Diagnostic> {
        self.skip_whitespace();
        let start = self.span_at_cursor(1);
        if depth > MAX_NESTING_DEPTH {
            return Err(Diagnostic::error(
                start,
                format!("hashes and arrays are nested more than {MAX_NESTING_DEPTH} levels deep"),
            ));
        }

        if let Some(included) = self.parse_include(depth)? {
            let mut included = included.into_iter();
            return match (included.next(), included.next()) {
                (Some(value), None) => Ok(value),
                _ => {
                    Err(Diagnostic::error(start, "an `$include` used as a value must match exactly one file"))
                }
            };
        }

        let content = match self.peek() {
            None => return Err(Diagnostic::error(start, "unexpected end of file: expected a value")),
            Some(b'{') => {
                self.pos += 1;
                SourceContent::Table(self.parse_entries(Some(start.clone()), depth)?)
            }
            Some(b'[') => {
                self.pos += 1;
                let mut list = Vec::new();
                loop {
                    self.skip_whitespace();
                    match self.peek() {
                        Some(b']') => break self.pos += 1,
                        None => {
                            return Err(Diagnostic::error(start, "unclosed `[`")
                                .with_hint("the file may be truncated"));
                        }
                        Some(_) => list.push(self.parse_value(depth + 1)?),
                    }
                    self.skip_comma();
                }
                SourceContent::List(list)
            }
            Some(_) => {
                let (text, span) = self.parse_scalar()?;
                return Ok(SourceValue::new(span, SourceContent::Scalar(text)));
            }
        };
        Ok(SourceValue::new(start, content))
    }

    fn parse_scalar(&mut self) -> Result<(String, SourceSpan), Diagnostic> {
        let start = self.pos;
        let bytes = self.source.text.as_bytes();
        let is_quoted = self.peek() == Some(b'"');
        self.pos += usize::from(is_quoted);

        let mut text = Vec::new();
        while let Some(&byte) = bytes.get(self.pos) {
            match byte {
                b'\\' => {
                    let Some((byte, rest)) = parse_escape(&bytes[self.pos + 1..]) else {
                        let message = "invalid escape sequence: `\\` must be followed by a non-digit or by three digits \
         (000 to 255)";
                        return Err(Diagnostic::error(self.span_at_cursor(1), message));
                    };
                    text.push(byte);
                    self.pos = bytes.len() - rest.len();
                }
                b'"' if is_quoted => break,
                _ if !is_quoted && (byte.is_ascii_whitespace() || DELIMITERS.contains(&byte)) => break,
                _ => {
                    text.push(byte);
                    self.pos += 1;
                }
            }
        }

        if is_quoted {
            if self.peek().is_none() {
                let span = SourceSpan { source: self.source.clone(), range: start..start + 1 };
                return Err(Diagnostic::error(span, "unterminated string"));
            }
            self.pos += 1;
        } else if self.pos == start {
            return Err(Diagnostic::error(self.span_at_cursor(1), "expected a string"));
        }

        let span = SourceSpan { source: self.source.clone(), range: start..self.pos };
        Ok((String::from_utf8_lossy(&text).into_owned(), span))
    }

    /// Returns the contents of each file that `$include{…}` matches, or `None` if no include follows.
    fn parse_include(&mut self, depth: usize) -> Result<Option<Vec<SourceValue>>, Diagnostic> {
        const DIRECTIVE: &str = "$include{";
        let start = self.span_at_cursor(DIRECTIVE.len());
        if !self.source.text.as_bytes()[self.pos..].starts_with(DIRECTIVE.as_bytes()) {
            return Ok(None);
        }
        if depth > MAX_NESTING_DEPTH {
            return Err(Diagnostic::error(
                start,
                format!("includes are nested more than {MAX_NESTING_DEPTH} levels deep"),
            ));
        }
        self.pos += DIRECTIVE.len();
        self.skip_whitespace();
        let (path, span) = self.parse_scalar()?;
        self.skip_whitespace();
        if self.peek() != Some(b'}') {
            return Err(Diagnostic::error(start, "unclosed `$include{`"));
        }
        self.pos += 1;
        let paths = self.loader.expand_glob(&self.source.path, &path);
        let paths = paths.map_err(|reason| Diagnostic::error(span.clone(), reason))?;
        let parsed = paths.iter().map(|path| {
            let source =
                self.loader.read_text(path).map_err(|reason| Diagnostic::error(span.clone(), reason))?;
            parse_file(&source, self.loader, depth + 1)
        });
        parsed.collect::<Result<_, _>>().map(Some)
    }
}
