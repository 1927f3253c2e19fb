//! Why a probe did not succeed, and whose fault it was.

use std::io;
use std::sync::Arc;

use crate::base::io_error;
use crate::health::verdict::FailureCause;

/// The longest text that is taken from a target, in characters.
const WORDS_MAX: usize = 160;

/// Why a probe did not succeed.
#[derive(Debug)]
pub(super) enum Fault {
    /// The target's fault.
    Target(FailureCause),
    /// This server's fault: nothing was learned about the target.
    Local(Arc<str>),
    /// This server's fault: the probe cannot leave it, e.g. for lack of a route or because of its own firewall.
    Unsent(Arc<str>),
}

impl Fault {
    /// A fault of the target at `layer`; `what` may contain text from the target, and paths, which lose their queries.
    pub(super) fn at(layer: &'static str, what: impl AsRef<str>) -> Fault {
        Fault::Target(FailureCause { layer, message: one_line(&without_queries(what.as_ref())) })
    }

    /// A fault of an established connection.
    pub(super) fn io(layer: &'static str, error: &io::Error) -> Fault {
        match error.raw_os_error() {
            Some(libc::ENOBUFS | libc::ENOMEM) => Fault::Local(one_line(&error.to_string())),
            _ => Fault::at(layer, io_error::describe_error(error)),
        }
    }
}

/// Makes foreign text one short line without control characters, for logs, terminals and answers.
pub(super) fn one_line(words: &str) -> Arc<str> {
    let plain: String = words.chars().take(WORDS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
    plain.trim().into()
}

/// Replaces the query of each path, URL or stream name in a text by `?…`: queries hold keys and tokens.
pub(super) fn without_queries(words: &str) -> String {
    let word = |word: &str| {
        let is_end = |c: char| c.is_whitespace() || c == '`';
        let (word, end) = word.split_at(word.find(is_end).unwrap_or(word.len()));
        match word.split_once('?') {
            Some((before, query)) if query.contains(char::is_alphanumeric) => format!("{before}?…{end}"),
            _ => format!("{word}{end}"),
        }
    };
    words.split_inclusive(|c: char| c.is_whitespace() || c == '`').map(word).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_has_no_query() {
        let words = "401 for `/api?secret=abc`, rtmp://a/b?k=1&l=2 is refused: is the key right? Why?!";
        assert_eq!(
            without_queries(words),
            "401 for `/api?…`, rtmp://a/b?… is refused: is the key right? Why?!"
        );
    }

    #[test]
    fn foreign_text_becomes_one_short_line() {
        assert_eq!(&*one_line("\x1b[2J evil\r\nlog line\0"), "[2J evil  log line");
        assert_eq!(one_line(&"x".repeat(100_000)).len(), WORDS_MAX);
    }
}
