//! Formats lists and counts for messages.

/// Joins `items` in backticks for a message, such as `` `a`, `b` or `c` `` if `conjunction` is `or`.
pub fn format_list<T: AsRef<str>>(items: &[T], conjunction: &str) -> String {
    let quoted: Vec<String> = items.iter().map(|item| format!("`{}`", item.as_ref())).collect();
    match quoted.split_last() {
        None => String::new(),
        Some((only, [])) => only.clone(),
        Some((end, front)) => format!("{} {conjunction} {end}", front.join(", ")),
    }
}

/// Formats a count with a singular or plural noun: `1 error`, `2 errors`.
pub fn format_count(count: usize, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}
