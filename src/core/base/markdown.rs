//! Escapes text from the configuration, nodes and operators so that GitHub and GitLab do not render it as
//! Markdown.

/// An `@` followed by a zero-width space, which stops the Git host from notifying the named user. On GitHub,
/// a backslash does not.
const AT_WITHOUT_MENTION: &str = "@&#8203;";

/// Escapes all Markdown markup in `text` and replaces control characters with spaces, so the result is also
/// safe to print on a terminal.
pub(crate) fn escape_markup(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if "\\`*_[]<|&~$".contains(character) {
            out.push('\\');
        }
        out.push(if character.is_control() { ' ' } else { character });
    }
    out
}

/// Escapes a sentence for a comment on a Git host. Values in backticks become code spans; nothing else
/// becomes markup, a user mention or a GitLab quick action (`/close`). The result is safe at the start of a
/// line and in a table cell.
pub fn escape_sentence(text: &str) -> String {
    let escape_prose = |text: &str| escape_markup(text).replace('@', AT_WITHOUT_MENTION);
    let parts: Vec<&str> = text.split('`').collect();
    // A `|` ends a table cell even inside a code span.
    let is_code = |part: &&str| !part.is_empty() && !part.contains(|c: char| c == '|' || c.is_control());
    let out = if parts.len() % 2 == 1 && parts.iter().skip(1).step_by(2).all(is_code) {
        let escape_part = |(index, part): (usize, &&str)| {
            if index % 2 == 1 { format!("`{part}`") } else { escape_prose(part) }
        };
        parts.iter().enumerate().map(escape_part).collect()
    } else {
        escape_prose(text)
    };
    if out.starts_with(['/', '#', '>', '+', '-']) { format!("\\{out}") } else { out }
}
