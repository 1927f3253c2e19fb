//! gdnsd's configuration language: hashes, arrays and texts (gdnsd.config(5), "LOW-LEVEL SYNTAX").

use std::sync::Arc;

use super::sources::Sources;
use super::tree::{DEPTH_MAX, Entry, Form, Value};
use crate::dns::wire::name::parse_escape;
use crate::files::issue::{At, Issue, Source};

/// What ends an unquoted text, beside blanks.
const META: &[u8] = b"][}{;#,\"=";

/// A file and all that it includes: a hash without braces, or an array.
pub(super) fn read(source: &Arc<Source>, sources: &Sources<'_>) -> Result<Value, Issue> {
    file(source, sources, 0)
}

fn file(source: &Arc<Source>, sources: &Sources<'_>, depth: usize) -> Result<Value, Issue> {
    let mut reader = Reader { source, sources, at: 0 };
    reader.blanks();
    let form = match reader.peek() {
        Some(b'[') => reader.value(depth)?.form,
        _ => Form::Table(reader.entries(None, depth)?),
    };
    reader.blanks();
    match reader.peek() {
        None => Ok(Value { at: reader.here(0), form }),
        Some(_) => Err(Issue::error(reader.here(1), "something stands behind the end of the array")),
    }
}

struct Reader<'a> {
    source: &'a Arc<Source>,
    sources: &'a Sources<'a>,
    at: usize,
}

impl Reader<'_> {
    fn peek(&self) -> Option<u8> {
        self.source.text.as_bytes().get(self.at).copied()
    }

    /// The place of the next `len` octets, for an error.
    fn here(&self, len: usize) -> At {
        let end = (self.at + len).min(self.source.text.len());
        At { source: self.source.clone(), span: self.at.min(end)..end }
    }

    /// Blanks, and comments, which run from `#` or `;` to the end of the line.
    fn blanks(&mut self) {
        while let Some(octet) = self.peek() {
            match octet {
                b'#' | b';' => {
                    let rest = &self.source.text.as_bytes()[self.at..];
                    self.at += rest.iter().position(|octet| *octet == b'\n').unwrap_or(rest.len());
                }
                _ if octet.is_ascii_whitespace() => self.at += 1,
                _ => return,
            }
        }
    }

    /// The entries of a hash up to its `}`. `open`: the place of its `{`; `None` for a whole file, which has no braces.
    fn entries(&mut self, open: Option<At>, depth: usize) -> Result<Vec<Entry>, Issue> {
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            self.blanks();
            match (self.peek(), &open) {
                (None, None) => return Ok(entries),
                (None, Some(open)) => {
                    return Err(Issue::error(open.clone(), "a `{` that nothing closes")
                        .remedy("the file may have been cut off"));
                }
                (Some(b'}'), Some(_)) => {
                    self.at += 1;
                    return Ok(entries);
                }
                _ => {}
            }
            let merged = match self.include(depth)? {
                Some(included) => included.into_iter().flat_map(|value| value.entries().to_vec()).collect(),
                None => vec![self.entry(depth)?],
            };
            for entry in merged {
                if let Some(first) = entries.iter().find(|first| first.key == entry.key) {
                    let issue = Issue::error(entry.key_at, format!("`{}` is written twice", entry.key));
                    return Err(issue.also(first.key_at.clone(), "first written here"));
                }
                entries.push(entry);
            }
            self.comma();
        }
    }

    fn entry(&mut self, depth: usize) -> Result<Entry, Issue> {
        let key = self.text()?;
        self.blanks();
        if self.peek() != Some(b'=') {
            let what = format!("`{}` is a key without a value", key.0);
            return Err(Issue::error(key.1, what).remedy("between them stands `=>` or `=`"));
        }
        self.at += 1;
        if self.peek() == Some(b'>') {
            self.at += 1;
        }
        let value = self.value(depth + 1)?;
        Ok(Entry { key: key.0, key_at: key.1, value })
    }

    fn comma(&mut self) {
        self.blanks();
        if self.peek() == Some(b',') {
            self.at += 1;
        }
    }

    fn value(&mut self, depth: usize) -> Result<Value, Issue> {
        self.blanks();
        let start = self.here(1);
        if depth > DEPTH_MAX {
            return Err(Issue::error(start, format!("hashes and arrays nest more than {DEPTH_MAX} deep")));
        }
        if let Some(included) = self.include(depth)? {
            let mut included = included.into_iter();
            return match (included.next(), included.next()) {
                (Some(value), None) => Ok(value),
                _ => Err(Issue::error(start, "a value is one file, no more and no less")),
            };
        }
        let form = match self.peek() {
            None => return Err(Issue::error(start, "the file ends where a value ought to stand")),
            Some(b'{') => {
                self.at += 1;
                Form::Table(self.entries(Some(start.clone()), depth)?)
            }
            Some(b'[') => {
                self.at += 1;
                let mut list = Vec::new();
                loop {
                    self.blanks();
                    match self.peek() {
                        Some(b']') => break self.at += 1,
                        None => {
                            return Err(Issue::error(start, "a `[` that nothing closes")
                                .remedy("the file may have been cut off"));
                        }
                        Some(_) => list.push(self.value(depth + 1)?),
                    }
                    self.comma();
                }
                Form::List(list)
            }
            Some(_) => {
                let (text, at) = self.text()?;
                return Ok(Value { at, form: Form::Text(text) });
            }
        };
        Ok(Value { at: start, form })
    }

    /// A text, quoted or not, and where it stands.
    fn text(&mut self) -> Result<(String, At), Issue> {
        let start = self.at;
        let octets = self.source.text.as_bytes();
        let quoted = self.peek() == Some(b'"');
        self.at += usize::from(quoted);
        let mut text = Vec::new();
        while let Some(&octet) = octets.get(self.at) {
            match octet {
                b'\\' => {
                    let Some((octet, behind)) = parse_escape(&octets[self.at + 1..]) else {
                        let what = "a `\\` must be followed by a character or by three digits up to 255";
                        return Err(Issue::error(self.here(1), what));
                    };
                    text.push(octet);
                    self.at = octets.len() - behind.len();
                }
                b'"' if quoted => break,
                _ if !quoted && (octet.is_ascii_whitespace() || META.contains(&octet)) => break,
                _ => {
                    text.push(octet);
                    self.at += 1;
                }
            }
        }
        if quoted {
            if self.peek().is_none() {
                let at = At { source: self.source.clone(), span: start..start + 1 };
                return Err(Issue::error(at, "a `\"` that nothing closes"));
            }
            self.at += 1;
        } else if self.at == start {
            return Err(Issue::error(self.here(1), "a text ought to stand here"));
        }
        let at = At { source: self.source.clone(), span: start..self.at };
        Ok((String::from_utf8_lossy(&text).into_owned(), at))
    }

    /// `$include{…}`: the contents of the files that it names. `None`: something else stands here.
    fn include(&mut self, depth: usize) -> Result<Option<Vec<Value>>, Issue> {
        const WORD: &str = "$include{";
        let start = self.here(WORD.len());
        if !self.source.text.as_bytes()[self.at..].starts_with(WORD.as_bytes()) {
            return Ok(None);
        }
        if depth > DEPTH_MAX {
            return Err(Issue::error(start, format!("files include one another more than {DEPTH_MAX} deep")));
        }
        self.at += WORD.len();
        self.blanks();
        let (path, at) = self.text()?;
        self.blanks();
        if self.peek() != Some(b'}') {
            return Err(Issue::error(start, "an `$include{` that nothing closes"));
        }
        self.at += 1;
        let found = self.sources.glob(&self.source.path, &path);
        let found = found.map_err(|why| Issue::error(at.clone(), why))?;
        let read = found.iter().map(|path| {
            let source = self.sources.text(path).map_err(|why| Issue::error(at.clone(), why))?;
            file(&source, self.sources, depth + 1)
        });
        read.collect::<Result<_, _>>().map(Some)
    }
}
