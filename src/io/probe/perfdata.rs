//! Parses Nagios plugin performance data: `'label'=value[UOM];[warn];[crit];[min];[max]` entries separated by
//! whitespace.

/// Maximum number of entries that are parsed.
const MAX_ENTRIES: usize = 64;

/// Returns the performance data in a Nagios plugin's output: the text after the first `|` on the first line,
/// plus the text after the first `|` in the remaining lines.
pub(super) fn extract_perfdata(output: &str) -> String {
    let (first, rest) = output.split_once('\n').unwrap_or((output, ""));
    let after_pipe =
        |text: &str| text.split_once('|').map_or(String::new(), |(_, perfdata)| perfdata.to_owned());
    after_pipe(first) + "\n" + &after_pipe(rest)
}

/// Returns the value of `label` in Nagios performance data as a ratio, computed from a percentage or from its
/// `max` field. Returns `None` if the label is missing or has neither.
pub(super) fn find_utilization(perfdata: &str, label: &str) -> Option<f64> {
    let mut rest = perfdata;
    for _ in 0..MAX_ENTRIES {
        let (name, fields);
        (name, fields, rest) = split_first_entry(rest)?;
        if name == label {
            return parse_utilization(fields);
        }
    }
    None
}

/// Returns the first entry's label, the fields after the `=`, and the remaining text.
fn split_first_entry(text: &str) -> Option<(String, &str, &str)> {
    let text = text.trim_start();
    let (name, rest) = match text.strip_prefix('\'') {
        Some(quoted) => parse_quoted_label(quoted)?,
        None => text.split_once('=').map(|(name, rest)| (name.to_owned(), rest))?,
    };
    let (fields, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    Some((name, fields, rest))
}

/// The opening quote is already removed; a doubled quote is a literal quote. Returns the label and the text
/// after its `=`.
fn parse_quoted_label(text: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    let mut rest = text;
    loop {
        let (part, tail) = rest.split_once('\'')?;
        name.push_str(part);
        match tail.strip_prefix('\'') {
            Some(tail) => {
                name.push('\'');
                rest = tail;
            }
            None => return Some((name, tail.strip_prefix('=')?)),
        }
    }
}

/// Parses `value;warn;crit;min;max` into a ratio: the value divided by 100 for a percentage, or else by
/// `max`.
fn parse_utilization(fields: &str) -> Option<f64> {
    let mut fields = fields.split(';');
    let (value, unit) = split_unit(fields.next()?);
    let value = parse_finite_number(value)?;
    let full_scale = match unit {
        "%" => 100.0,
        _ => parse_finite_number(fields.nth(3)?).filter(|max| *max > 0.0)?,
    };
    let ratio = value / full_scale;
    (ratio.is_finite() && ratio >= 0.0).then_some(ratio)
}

/// Splits `1.5e+08B` into the number and its unit. An `E` that no number follows is part of the unit, as in `EB`.
fn split_unit(text: &str) -> (&str, &str) {
    let is_numeric = |c: char| matches!(c, '0'..='9' | '.' | ',' | '-' | '+');
    let mut unit = text.trim_start_matches(is_numeric);
    if let Some(exponent) = unit.strip_prefix(['e', 'E'])
        && exponent.starts_with(is_numeric)
    {
        unit = exponent.trim_start_matches(is_numeric);
    }
    text.split_at(text.len() - unit.len())
}

/// Parses a floating-point number, which may have a decimal comma. Returns `None` if it is invalid, infinite or NaN.
fn parse_finite_number(text: &str) -> Option<f64> {
    text.replace(',', ".").parse().ok().filter(|number: &f64| number.is_finite())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    #[test]
    fn utilization_is_a_percentage_or_a_fraction_of_the_maximum() {
        assert_eq!(find_utilization("time=0.01s;;;0;10 load=37%;80;90", "load"), Some(0.37));
        assert_eq!(find_utilization("load=450;;;0;900", "load"), Some(0.5));
        assert_eq!(find_utilization("load=9c;;;0;6", "load"), Some(1.5));
        assert_eq!(
            find_utilization("'out of it''s port'=30B;;;0;120 load=1%", "out of it's port"),
            Some(0.25)
        );
    }

    #[test]
    fn whole_number_is_read_whatever_its_unit() {
        for value in ["1.5e+02B", "1.5E2", "1500e-1c", "150EB", "150e", "150MB", "150,0", "7.5e1%", "75,0%"] {
            assert_eq!(find_utilization(&format!("load={value};;;0;2e2"), "load"), Some(0.75), "{value}");
        }
        assert_eq!(find_utilization("load=1e+B;;;0;200", "load"), None);
    }

    #[test]
    fn value_without_percent_or_maximum_has_no_utilization() {
        for perfdata in ["load=0.7", "load=0.7;1;2", "load=5;;;0;0", "load=U;;;0;1", "load=-1%", "load=", ""]
        {
            assert_eq!(find_utilization(perfdata, "load"), None, "{perfdata}");
        }
        assert_eq!(find_utilization("load1=5%", "load"), None);
    }

    #[test]
    fn performance_data_may_follow_later_lines_of_text() {
        let output =
            "DISK OK - 2 disks | /=37%;80;90\n/ has 63% left\n/srv has 25% left | /srv=75%;80;90\nload=5%\n";
        for (label, expected) in [("/", Some(0.37)), ("/srv", Some(0.75)), ("load", Some(0.05)), ("x", None)]
        {
            assert_eq!(find_utilization(&extract_perfdata(output), label), expected, "{label}");
        }
        assert_eq!(find_utilization(&extract_perfdata("OK\nall is well | load=50%"), "load"), Some(0.5));
        assert_eq!(find_utilization(&extract_perfdata("OK load=50%"), "load"), None);
    }

    proptest! {
        #[test]
        fn parsing_never_panics(perfdata in ".{0,200}") {
            let _ = find_utilization(&perfdata, "load");
        }
    }
}
