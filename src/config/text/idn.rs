//! Converts internationalized domain names to the ASCII form that clients query (RFC 5891; Punycode:
//! RFC 3492).

/// Returns a hint that suggests the `xn--` form of a name with non-ASCII characters.
pub(crate) fn ascii_form_hint(name: &str) -> String {
    match to_ascii_name(name) {
        Some(ascii) => {
            format!("use the Punycode form `{ascii}`, which is the name that browsers look up (RFC 5891)")
        }
        None => "use the Punycode (`xn--`) form, which is the name that browsers look up (RFC 5891)".into(),
    }
}

/// Converts an internationalized domain name to ASCII, encoding each non-ASCII label in its `xn--` form.
/// Returns `None` if the name has escapes, or combining characters, which would need Unicode tables to
/// compose.
pub fn to_ascii_name(name: &str) -> Option<String> {
    let is_combining = |c: char| matches!(c, '\u{300}'..='\u{36f}' | '\\');
    if name.contains(is_combining) {
        return None;
    }
    let label = |label: &str| match label.is_ascii() {
        true => Some(label.to_owned()),
        false => encode_punycode(&label.to_lowercase()).map(|encoded| format!("xn--{encoded}")),
    };
    let labels: Option<Vec<String>> = name.split('.').map(label).collect();
    Some(labels?.join("."))
}

const BASE: u32 = 36;
const T_MIN: u32 = 1;
const T_MAX: u32 = 26;

/// Encodes a label as Punycode (RFC 3492 §6.3), without the `xn--` prefix. Returns `None` on overflow.
fn encode_punycode(label: &str) -> Option<String> {
    let mut out: String = label.chars().filter(char::is_ascii).collect();
    let basic = u32::try_from(out.len()).ok()?;
    let total = u32::try_from(label.chars().count()).ok()?;
    if basic > 0 {
        out.push('-');
    }
    let (mut next, mut delta, mut bias, mut handled) = (128, 0u32, 72, basic);
    while handled < total {
        let least = label.chars().map(u32::from).filter(|code| *code >= next).min()?;
        delta = delta.checked_add((least - next).checked_mul(handled + 1)?)?;
        next = least;
        for code in label.chars().map(u32::from) {
            if code < next {
                delta = delta.checked_add(1)?;
            }
            if code == next {
                push_variable_length_integer(delta, bias, &mut out);
                bias = adapt_bias(delta, handled + 1, handled == basic);
                (delta, handled) = (0, handled + 1);
            }
        }
        (delta, next) = (delta.checked_add(1)?, next + 1);
    }
    Some(out)
}

/// Appends a generalized variable-length integer to `out` (RFC 3492 §3.3).
fn push_variable_length_integer(mut number: u32, bias: u32, out: &mut String) {
    let digit = |digit: u32| char::from(b"abcdefghijklmnopqrstuvwxyz0123456789"[digit as usize]);
    for weight in (BASE..).step_by(BASE as usize) {
        let threshold = weight.saturating_sub(bias).clamp(T_MIN, T_MAX);
        if number < threshold {
            break;
        }
        out.push(digit(threshold + (number - threshold) % (BASE - threshold)));
        number = (number - threshold) / (BASE - threshold);
    }
    out.push(digit(number));
}

/// Computes the Punycode bias for the next delta (RFC 3492 §6.1).
fn adapt_bias(delta: u32, count: u32, is_first: bool) -> u32 {
    let mut delta = if is_first { delta / 700 } else { delta / 2 };
    delta += delta / count;
    let mut bias = 0;
    while delta > (BASE - T_MIN) * T_MAX / 2 {
        delta /= BASE - T_MIN;
        bias += BASE;
    }
    bias + (BASE - T_MIN + 1) * delta / (delta + 38)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_encoded_as_punycode() {
        for (name, encoded) in [
            ("exämple.com", "xn--exmple-cua.com"),
            ("Bücher.example.", "xn--bcher-kva.example."),
            ("münchen", "xn--mnchen-3ya"),
            ("例え.テスト", "xn--r8jz45g.xn--zckzah"),
            ("пример.испытание", "xn--e1afmkfd.xn--80akhbyknj4f"),
            ("www", "www"),
        ] {
            assert_eq!(to_ascii_name(name).as_deref(), Some(encoded));
        }
        assert_eq!(to_ascii_name("exa\u{308}mple.com"), None);
    }
}
