//! Parses named.conf syntax: statements made of words and nested blocks.

use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::loader::{ImportFileLoader, is_glob, resolve_relative_to};
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::foreign::value::{MAX_NESTING_DEPTH, SourceContent, SourceEntry, SourceValue};
use steerdns_config::text::wording::format_value;

/// Pairs of space-separated keywords and the maximum number of arguments of those statements. Lists the
/// statements that can be consumed without a warning.
const MAX_ARGUMENT_COUNTS: [(&str, usize); 3] = [
    ("options logging controls match-clients match-destinations allow-query", 0),
    (
        "include acl directory type file journal in-view match-recursive-only dnssec-policy auto-dnssec \
         recursion notify auth-nxdomain inline-signing allow-new-zones dnssec-enable ixfr-from-differences",
        1,
    ),
    ("zone view", 2),
];

/// A named.conf statement, such as `zone "example.com" IN { … };`.
pub(super) struct BindStatement {
    /// The keyword and its arguments, without quotes.
    pub(super) args: Vec<String>,
    /// The statements inside the braces.
    pub(super) block: Vec<BindStatement>,
    /// The span of the first word.
    pub(super) span: SourceSpan,
    /// Stands for the statement in the ledger of unread settings, if its block is empty.
    marker: SourceValue,
}

impl BindStatement {
    /// Returns the word at `index` (0 is the keyword), or an empty string if there is none.
    pub(super) fn arg(&self, index: usize) -> &str {
        self.args.get(index).map_or("", String::as_str)
    }

    /// Returns whether the statement starts with `keyword`, ignoring case.
    pub(super) fn has_keyword(&self, keyword: &str) -> bool {
        self.arg(0).eq_ignore_ascii_case(keyword)
    }

    pub(super) fn find_child(&self, keyword: &str) -> Option<&BindStatement> {
        self.block.iter().find(|child| child.has_keyword(keyword))
    }

    /// Marks the statement and everything in its block as accounted for, so that it is not reported as left
    /// over when the import ends.
    pub(super) fn consume(&self) {
        self.marker.consume();
        self.block.iter().for_each(BindStatement::consume);
    }

    /// Returns the first argument of the first child with `keyword`, and marks that statement as imported.
    pub(super) fn read_child(&self, keyword: &str) -> Option<&str> {
        let child = self.find_child(keyword)?;
        child.consume();
        Some(child.arg(1))
    }

    /// Also checks the settings in an `options`, `view` or `zone` block. After a missing `;`, the extra
    /// arguments are the whole next statement.
    fn warn_extra_arguments(&self, diagnostics: &mut Vec<Diagnostic>) {
        let is_any = |keywords: &str| keywords.split_whitespace().any(|keyword| self.has_keyword(keyword));
        let limit = MAX_ARGUMENT_COUNTS.iter().find(|(keywords, _)| is_any(keywords));
        if let Some(extra) = limit.and_then(|&(_, count)| self.args.get(count + 1)) {
            let message = format!("unexpected `{}` in the `{}` statement", format_value(extra), self.arg(0));
            let hint = "the rest of the statement is not imported; check for a missing `;`";
            diagnostics.push(Diagnostic::warning(self.span.clone(), message).with_hint(hint).omitting(1));
        }
        if is_any("options view zone") {
            for setting in &self.block {
                setting.warn_extra_arguments(diagnostics);
            }
        }
    }
}

/// Converts `statements` into a table for the ledger, keyed by keyword. Marking a statement as read also
/// marks its entry.
pub(super) fn build_ledger_table(statements: &[BindStatement], span: &SourceSpan) -> SourceValue {
    let entries = statements.iter().map(|statement| SourceEntry {
        key: statement.arg(0).to_ascii_lowercase(),
        key_span: statement.span.clone(),
        value: match &statement.block[..] {
            [] => statement.marker.clone(),
            block => build_ledger_table(block, &statement.span),
        },
    });
    SourceValue::new(span.clone(), SourceContent::Table(entries.collect()))
}

/// Parses a named.conf and expands each `include`. Returns the statements and the base directory for relative
/// paths.
pub(super) fn parse_named_conf(
    source: &Arc<SourceFile>,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> (Vec<BindStatement>, PathBuf) {
    let path = Path::new(&*source.path);
    let mut parser = NamedConfParser {
        directory: resolve_relative_to(path, ""),
        include_stack: Vec::new(),
        main_path: path,
        loader,
        diagnostics,
    };
    let statements = parser.parse_file(source, 0);
    for statement in &statements {
        statement.warn_extra_arguments(parser.diagnostics);
    }
    (statements, parser.directory)
}

struct NamedConfParser<'a> {
    /// The `directory` setting of `options`, once it has been parsed.
    directory: PathBuf,
    /// The paths of the files being parsed, each included by the previous one.
    include_stack: Vec<Arc<str>>,
    main_path: &'a Path,
    loader: &'a ImportFileLoader<'a>,
    diagnostics: &'a mut Vec<Diagnostic>,
}

type BindTokens = Peekable<std::vec::IntoIter<(BindToken, SourceSpan)>>;

impl NamedConfParser<'_> {
    /// Parses all statements of one file. `depth` counts the enclosing blocks and includes.
    fn parse_file(&mut self, source: &Arc<SourceFile>, depth: usize) -> Vec<BindStatement> {
        self.include_stack.push(source.path.clone());
        let mut tokens = tokenize(source).into_iter().peekable();
        let mut statements = self.parse_block(&mut tokens, depth);
        while let Some((_, span)) = tokens.next() {
            self.diagnostics.push(
                Diagnostic::warning(span, "unmatched `}`").with_hint("the brace is ignored").advisory(),
            );
            statements.extend(self.parse_block(&mut tokens, depth));
        }
        self.include_stack.pop();
        statements
    }

    /// Parses statements up to the closing `}` of the block, or to the end of the file.
    fn parse_block(&mut self, tokens: &mut BindTokens, depth: usize) -> Vec<BindStatement> {
        let mut statements = Vec::new();
        while let Some((_, span)) = tokens.peek().filter(|(token, _)| *token != BindToken::CloseBrace) {
            let marker = SourceValue::new(span.clone(), SourceContent::Scalar(String::new()));
            let mut statement =
                BindStatement { args: Vec::new(), block: Vec::new(), span: span.clone(), marker };
            let mut is_closed = false;

            // PowerDNS accepts a zone statement without the final `;`.
            let ends_statement = |token: &BindToken, is_closed| {
                *token == BindToken::CloseBrace
                    || is_closed && matches!(token, BindToken::Word(text) if text == "zone")
            };
            while let Some((token, span)) = tokens.next_if(|(token, _)| !ends_statement(token, is_closed)) {
                match token {
                    BindToken::Word(text) => statement.args.push(text),
                    BindToken::OpenBrace if depth < MAX_NESTING_DEPTH => {
                        statement.block.extend(self.parse_block(tokens, depth + 1));
                        is_closed = tokens.next().is_some();
                        if !is_closed {
                            let diagnostic = Diagnostic::warning(span, "unclosed `{`");
                            self.diagnostics.push(
                                diagnostic.with_hint("the file may be truncated, so zones may be missing"),
                            );
                        }
                    }
                    BindToken::OpenBrace => {
                        self.diagnostics.push(Diagnostic::error(
                            span,
                            format!("blocks are nested more than {MAX_NESTING_DEPTH} levels deep"),
                        ));
                        tokens.for_each(drop);
                    }
                    BindToken::Semicolon | BindToken::CloseBrace => break,
                }
            }

            if statement.has_keyword("include") {
                statement.warn_extra_arguments(self.diagnostics);
                statements.extend(self.parse_include(&statement, depth));
                continue;
            }
            if let Some(directory) = statement.find_child("directory")
                && statement.has_keyword("options")
            {
                directory.consume();
                self.directory = resolve_relative_to(self.main_path, directory.arg(1));
            }
            if !statement.args.is_empty() || !statement.block.is_empty() {
                statements.push(statement);
            }
        }
        statements
    }

    /// Parses the files that an `include` statement names.
    ///
    /// BIND resolves the path against its `directory`. Users may also mean the including file's directory, so
    /// that is tried next.
    fn parse_include(&mut self, include: &BindStatement, depth: usize) -> Vec<BindStatement> {
        let pattern = include.arg(1);
        let parent = &include.span.source.path;
        let in_directory = self.directory.join(pattern);
        let paths = match self.loader.exists(&in_directory) {
            true => Ok(vec![in_directory]),
            false if is_glob(pattern) => self.loader.expand_glob(parent, pattern),
            false => Ok(vec![resolve_relative_to(Path::new(&**parent), pattern)]),
        };
        let include_warning = |reason: String| {
            Diagnostic::warning(include.span.clone(), reason)
                .with_hint("the include is skipped, so any zones it defines are not imported")
                .omitting(1)
        };
        let mut statements = Vec::new();
        for path in paths.map_err(|reason| self.diagnostics.push(include_warning(reason))).unwrap_or_default()
        {
            match self.loader.read_text(&path) {
                Ok(source) if self.include_stack.contains(&source.path) || depth >= MAX_NESTING_DEPTH => {
                    self.diagnostics.push(include_warning(format!(
                        "include `{}` is recursive or nested too deeply",
                        format_value(pattern)
                    )));
                }
                Ok(source) => statements.extend(self.parse_file(&source, depth + 1)),
                Err(reason) => self.diagnostics.push(include_warning(reason)),
            }
        }
        statements
    }
}

#[derive(PartialEq)]
enum BindToken {
    Word(String),
    OpenBrace,
    CloseBrace,
    Semicolon,
}

fn tokenize(source: &Arc<SourceFile>) -> Vec<(BindToken, SourceSpan)> {
    let mut tokens = Vec::new();
    let mut offset = 0;
    while let Some(first) = source.text[offset..].chars().next() {
        let rest = &source.text[offset..];
        let (token, len) = match first {
            '#' | '/' if first == '#' || rest.starts_with("//") => {
                (None, rest.find('\n').unwrap_or(rest.len()))
            }
            '/' if rest.starts_with("/*") => (None, rest[2..].find("*/").map_or(rest.len(), |end| end + 4)),
            '"' | '\'' => {
                let text = rest[1..].split(first).next().unwrap_or_default();
                (Some(BindToken::Word(text.into())), rest.len().min(text.len() + 2))
            }
            '{' => (Some(BindToken::OpenBrace), 1),
            '}' => (Some(BindToken::CloseBrace), 1),
            ';' => (Some(BindToken::Semicolon), 1),
            _ if first.is_whitespace() => (None, first.len_utf8()),
            _ => {
                let len =
                    rest.find(|c: char| c.is_whitespace() || ";{}\"#".contains(c)).unwrap_or(rest.len());
                (Some(BindToken::Word(rest[..len].into())), len)
            }
        };
        tokens.extend(
            token.map(|token| (token, SourceSpan { source: source.clone(), range: offset..offset + len })),
        );
        offset += len;
    }
    tokens
}
