//! Expands the `file` setting of knot.conf, a pattern for the paths of zone files.

/// Expands a Knot DNS `file` pattern for the zone `domain`. `%s` is the zone's name, `%c[N]` and `%c[N-M]` are
/// its characters counted from the left, `%l[N]` is a label counted from the right, and `%%` is `%`.
pub(super) fn expand_file_pattern(pattern: &str, domain: &str) -> String {
    // Knot lowercases the name, and replaces the slash of an RFC 2317 zone.
    let name = domain.trim_end_matches('.').to_ascii_lowercase().replace('/', "_");
    let mut path = String::new();
    let mut rest = pattern;
    while let Some((before, after)) = rest.split_once('%') {
        let (text, remainder) = expand_formatter(after, &name).unwrap_or_else(|| ("%".into(), after));
        path.extend([before, text.as_str()]);
        rest = remainder;
    }
    path + rest
}

/// Expands the formatter at the start of `text`, which follows a `%`. Also returns the remaining text.
fn expand_formatter<'t>(text: &'t str, name: &str) -> Option<(String, &'t str)> {
    let (letter, rest) = text.split_at_checked(1)?;
    match letter {
        "%" => Some(("%".into(), rest)),
        "s" => Some((name.into(), rest)),
        "l" => {
            let (index, rest) = rest.strip_prefix('[')?.split_once(']')?;
            Some((name.rsplit('.').nth(index.parse().ok()?).unwrap_or_default().into(), rest))
        }
        "c" => {
            let (range, rest) = rest.strip_prefix('[')?.split_once(']')?;
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let first = first.parse::<u8>().ok()?;
            let last = last.parse::<u8>().ok()?;
            let characters = name.chars().chain(['.']).take(usize::from(last) + 1).skip(first.into());
            Some((characters.collect(), rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_is_expanded_as_in_knot() {
        let path = expand_file_pattern("%s-%c[0-2]-%c[11]-%l[1]-%l[9]-%%.z", "0/25.Ex.org.");
        assert_eq!(path, "0_25.ex.org-0_2-.-ex--%.z");
        assert_eq!(expand_file_pattern("%%s %é %c[x] %", "a"), "%s %é %c[x] %");
    }
}
