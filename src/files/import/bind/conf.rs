//! The syntax of named.conf: statements of words, with blocks of further statements.

use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::files::import::sources::{Sources, beside};
use crate::files::import::tree::DEPTH_MAX;
use crate::files::issue::{At, Issue, Source};
use crate::files::text::words::shown;

/// `zone "example.com" IN { … };`
pub(super) struct Statement {
    /// The words, without their quotes.
    pub(super) words: Vec<String>,
    /// The statements within its braces.
    pub(super) block: Vec<Statement>,
    /// Where the first word stands.
    pub(super) at: At,
}

impl Statement {
    /// The word with this index, the keyword being the first; empty if there is none.
    pub(super) fn word(&self, at: usize) -> &str {
        self.words.get(at).map_or("", String::as_str)
    }

    /// Whether the statement begins with a keyword, in any letter case.
    pub(super) fn is(&self, keyword: &str) -> bool {
        self.word(0).eq_ignore_ascii_case(keyword)
    }

    /// The first statement of the block that begins with a keyword.
    pub(super) fn get(&self, keyword: &str) -> Option<&Statement> {
        self.block.iter().find(|own| own.is(keyword))
    }
}

/// The statements of a named.conf, with those of included files in place of each `include`, and the directory at which its relative paths
/// begin.
pub(super) fn read(
    source: &Arc<Source>,
    sources: &Sources<'_>,
    remarks: &mut Vec<Issue>,
) -> (Vec<Statement>, PathBuf) {
    let path = Path::new(&*source.path);
    let mut reader = Reader { directory: beside(path, ""), open: Vec::new(), first: path, sources, remarks };
    (reader.file(source, 0), reader.directory)
}

struct Reader<'a> {
    /// The `directory` of `options`, once it is read.
    directory: PathBuf,
    /// The paths of the files being read, each included by the one before.
    open: Vec<Arc<str>>,
    /// The path of named.conf itself.
    first: &'a Path,
    sources: &'a Sources<'a>,
    remarks: &'a mut Vec<Issue>,
}

type Tokens = Peekable<std::vec::IntoIter<(Token, At)>>;

impl Reader<'_> {
    fn file(&mut self, source: &Arc<Source>, depth: usize) -> Vec<Statement> {
        self.open.push(source.path.clone());
        let mut tokens = tokens(source).into_iter().peekable();
        let mut statements = self.block(&mut tokens, depth);
        while let Some((_, at)) = tokens.next() {
            self.remarks.push(Issue::warning(at, "a `}` that closes nothing").remedy("it is passed over"));
            statements.extend(self.block(&mut tokens, depth));
        }
        self.open.pop();
        statements
    }

    /// The statements up to the `}` of their block, or the end of the file.
    fn block(&mut self, tokens: &mut Tokens, depth: usize) -> Vec<Statement> {
        let mut statements = Vec::new();
        while let Some((_, at)) = tokens.peek().filter(|(token, _)| *token != Token::Close) {
            let mut statement = Statement { words: Vec::new(), block: Vec::new(), at: at.clone() };
            let mut is_closed = false;
            // PowerDNS takes a zone whose `;` is missing.
            let ends = |token: &Token, is_closed| {
                *token == Token::Close || is_closed && matches!(token, Token::Word(word) if word == "zone")
            };
            while let Some((token, at)) = tokens.next_if(|(token, _)| !ends(token, is_closed)) {
                match token {
                    Token::Word(word) => statement.words.push(word),
                    Token::Open if depth < DEPTH_MAX => {
                        statement.block.extend(self.block(tokens, depth + 1));
                        is_closed = tokens.next().is_some();
                        if !is_closed {
                            let issue = Issue::warning(at, "a `{` that nothing closes");
                            self.remarks
                                .push(issue.remedy("the file may have been cut off, and zones with it"));
                        }
                    }
                    Token::Open => {
                        self.remarks
                            .push(Issue::error(at, format!("blocks nest more than {DEPTH_MAX} deep")));
                        tokens.for_each(drop);
                    }
                    Token::End | Token::Close => break,
                }
            }
            if statement.is("include") {
                statements.extend(self.included(&statement, depth));
                continue;
            }
            if let Some(directory) = statement.get("directory").filter(|_| statement.is("options")) {
                self.directory = beside(self.first, directory.word(1));
            }
            if !statement.words.is_empty() || !statement.block.is_empty() {
                statements.push(statement);
            }
        }
        statements
    }

    /// The statements of the files that an `include` names. BIND looks in its `directory`; people also mean the one of the file.
    fn included(&mut self, include: &Statement, depth: usize) -> Vec<Statement> {
        let (written, parent) = (include.word(1), &include.at.source.path);
        let within = self.directory.join(written);
        let paths = match self.sources.has(&within) {
            true => Ok(vec![within]),
            false if written.contains(['*', '?']) => self.sources.glob(parent, written),
            false => Ok(vec![beside(Path::new(&**parent), written)]),
        };
        let lost = |why: String| {
            Issue::warning(include.at.clone(), why).remedy("left out, with the zones that it may have")
        };
        let mut statements = Vec::new();
        for path in paths.map_err(|why| self.remarks.push(lost(why))).unwrap_or_default() {
            match self.sources.text(&path) {
                Ok(source) if self.open.contains(&source.path) || depth >= DEPTH_MAX => {
                    self.remarks.push(lost(format!("`{}` includes itself", shown(written))));
                }
                Ok(source) => statements.extend(self.file(&source, depth + 1)),
                Err(why) => self.remarks.push(lost(why)),
            }
        }
        statements
    }
}

#[derive(PartialEq)]
enum Token {
    Word(String),
    Open,
    Close,
    /// `;`
    End,
}

/// The tokens of a file, without its comments.
fn tokens(source: &Arc<Source>) -> Vec<(Token, At)> {
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(first) = source.text[at..].chars().next() {
        let rest = &source.text[at..];
        let (token, len) = match first {
            '#' | '/' if first == '#' || rest.starts_with("//") => {
                (None, rest.find('\n').unwrap_or(rest.len()))
            }
            '/' if rest.starts_with("/*") => (None, rest[2..].find("*/").map_or(rest.len(), |end| end + 4)),
            '"' | '\'' => {
                let word = rest[1..].split(first).next().unwrap_or_default();
                (Some(Token::Word(word.into())), rest.len().min(word.len() + 2))
            }
            '{' => (Some(Token::Open), 1),
            '}' => (Some(Token::Close), 1),
            ';' => (Some(Token::End), 1),
            _ if first.is_whitespace() || first == '\u{feff}' => (None, first.len_utf8()),
            _ => {
                let len =
                    rest.find(|c: char| c.is_whitespace() || ";{}\"#".contains(c)).unwrap_or(rest.len());
                (Some(Token::Word(rest[..len].into())), len)
            }
        };
        tokens.extend(token.map(|token| (token, At { source: source.clone(), span: at..at + len })));
        at += len;
    }
    tokens
}
