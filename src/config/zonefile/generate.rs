//! Parses and expands BIND 9's `$GENERATE range owner [ttl] [class] type data` directive.

use std::fmt::Write as _;
use std::ops::Range;

use crate::zonefile::lexer::{ZoneSyntaxError, ZoneToken, parse_decimal, truncate_token};

/// The maximum width to which a number is padded.
const WIDTH_MAX: usize = 255;
/// The maximum index and offset, as in BIND.
const INDEX_MAX: u64 = 0x7fff_ffff;

/// A parsed `$GENERATE` directive: a range of indices, and a template for the record of each.
pub(super) struct GenerateDirective {
    first: u64,
    last: u64,
    step: usize,
    owner: Vec<TemplatePart>,
    /// The TTL, class and type, verbatim.
    header: String,
    data: Vec<TemplatePart>,
}

enum TemplatePart {
    /// Verbatim text, including escapes.
    Literal(String),
    /// The index plus `offset`, formatted in `base` and padded to `width`.
    Number { offset: i64, width: usize, base: NumberBase },
}

#[derive(Clone, Copy)]
enum NumberBase {
    Decimal,
    Octal,
    Hex,
    HexUpper,
    /// Dot-separated hexadecimal digits, least significant first, as in `ip6.arpa`.
    Nibbles,
    NibblesUpper,
}

impl GenerateDirective {
    /// The first token is `$GENERATE` itself.
    pub(super) fn parse(text: &str, tokens: &[ZoneToken]) -> Result<GenerateDirective, ZoneSyntaxError> {
        let [directive, range, owner, header @ .., data] = tokens else {
            let range = tokens.last().map_or(0..0, ZoneToken::range);
            return Err(usage_error(range, "too few arguments for `$GENERATE`"));
        };
        if header.is_empty() {
            return Err(usage_error(directive.range(), "too few arguments for `$GENERATE`"));
        }
        if header.len() > 3 {
            return Err(usage_error(header[3].range(), "too many arguments for `$GENERATE`")
                .with_hint("quote record data that contains spaces, for example `MX \"10 mx$\"`"));
        }
        let (first, last, step) = parse_range(range.raw_text(text)).ok_or_else(|| {
            usage_error(range.range(), &format!("invalid range `{}`", truncate_token(range.raw_text(text))))
        })?;
        let parse_token = |token: &ZoneToken| {
            let raw = token.raw_text(text);
            let raw = if token.is_quoted() { raw.replace("\\\"", "\"") } else { raw.to_string() };
            parse_template(&raw).map_err(|message| ZoneSyntaxError::new(token.range(), message))
        };
        let header: Vec<&str> = header.iter().map(|token| &text[token.range()]).collect();
        Ok(GenerateDirective {
            first,
            last,
            step,
            owner: parse_token(owner)?,
            header: header.join(" "),
            data: parse_token(data)?,
        })
    }

    pub(super) fn indices(&self) -> impl Iterator<Item = u64> + use<> {
        (self.first..=self.last).step_by(self.step)
    }

    pub(super) fn expand(&self, index: u64) -> Result<String, String> {
        let mut text = String::new();
        expand_parts(&self.owner, index, &mut text)?;
        text.push(' ');
        text.push_str(&self.header);
        text.push(' ');
        expand_parts(&self.data, index, &mut text)?;
        Ok(text)
    }
}

/// Creates an error whose hint shows the syntax of `$GENERATE`.
fn usage_error(range: Range<usize>, message: &str) -> ZoneSyntaxError {
    ZoneSyntaxError::new(range, message)
        .with_hint("the syntax is `$GENERATE 1-100[/step] owner [ttl] [class] type data`")
}

/// Parses a `$GENERATE` range, `first-last` or `first-last/step`, into `(first, last, step)`.
fn parse_range(text: &str) -> Option<(u64, u64, usize)> {
    let (range, step) = text.split_once('/').unwrap_or((text, "1"));
    let (first, last) = range.split_once('-')?;
    let first = parse_decimal(first)?;
    let last = parse_decimal(last)?;
    let step = parse_decimal(step)?;
    let fits = first <= last && last <= INDEX_MAX && (1..=INDEX_MAX).contains(&step);
    fits.then_some((first, last, usize::try_from(step).ok()?))
}

/// Splits a template into literal text and the placeholders `$` and `${offset,width,base}`. `\$` and `$$` are
/// literal dollar signs.
fn parse_template(raw: &str) -> Result<Vec<TemplatePart>, String> {
    let mut parts = Vec::new();
    let mut literal = String::new();
    let mut rest = raw.chars();

    while let Some(char) = rest.next() {
        match char {
            '\\' => {
                literal.push('\\');
                literal.extend(rest.next());
            }
            '$' if rest.as_str().starts_with('$') => {
                rest.next();
                literal.push_str("\\$");
            }
            '$' => {
                parts.push(TemplatePart::Literal(std::mem::take(&mut literal)));
                let Some(modifiers) = rest.as_str().strip_prefix('{') else {
                    parts.push(TemplatePart::Number { offset: 0, width: 0, base: NumberBase::Decimal });
                    continue;
                };
                let (modifiers, remainder) =
                    modifiers.split_once('}').ok_or("unclosed `${`: expected `}`")?;
                parts.push(parse_modifiers(modifiers).ok_or_else(|| {
                    format!(
                        "invalid modifier `${{{}}}`: expected `${{offset,width,base}}`, where the base is \
                         `d`, `o`, `x`, `X`, `n` or `N`",
                        truncate_token(modifiers)
                    )
                })?);
                rest = remainder.chars();
            }
            _ => literal.push(char),
        }
    }

    parts.push(TemplatePart::Literal(literal));
    Ok(parts)
}

/// Parses the `offset[,width[,base]]` inside a `${…}` placeholder of a `$GENERATE` directive.
fn parse_modifiers(modifiers: &str) -> Option<TemplatePart> {
    let mut fields = modifiers.split(',');
    let offset = fields.next()?;
    let (sign, digits) = match offset.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, offset.trim_prefix('+')),
    };
    let offset = sign * i64::try_from(parse_decimal(digits).filter(|&offset| offset <= INDEX_MAX)?).ok()?;
    let width = match fields.next() {
        None => 0,
        Some(width) => usize::try_from(parse_decimal(width)?).ok().filter(|&width| width <= WIDTH_MAX)?,
    };
    let base = match fields.next() {
        None | Some("d") => NumberBase::Decimal,
        Some("o") => NumberBase::Octal,
        Some("x") => NumberBase::Hex,
        Some("X") => NumberBase::HexUpper,
        Some("n") => NumberBase::Nibbles,
        Some("N") => NumberBase::NibblesUpper,
        Some(_) => return None,
    };
    fields.next().is_none().then_some(TemplatePart::Number { offset, width, base })
}

/// Fails if a placeholder's offset takes `index` out of range.
fn expand_parts(parts: &[TemplatePart], index: u64, text: &mut String) -> Result<(), String> {
    for part in parts {
        let (offset, width, base) = match part {
            TemplatePart::Literal(literal) => {
                text.push_str(literal);
                continue;
            }
            TemplatePart::Number { offset, width, base } => (*offset, *width, *base),
        };
        let value =
            index.checked_add_signed(offset).filter(|&value| value <= INDEX_MAX).ok_or_else(|| {
                format!("index {index} with offset {offset} is out of range (0 to {INDEX_MAX})")
            })?;
        let result = match base {
            NumberBase::Decimal => write!(text, "{value:0width$}"),
            NumberBase::Octal => write!(text, "{value:0width$o}"),
            NumberBase::Hex => write!(text, "{value:0width$x}"),
            NumberBase::HexUpper => write!(text, "{value:0width$X}"),
            NumberBase::Nibbles | NumberBase::NibblesUpper => {
                text.push_str(&format_nibbles(value, width, matches!(base, NumberBase::NibblesUpper)));
                Ok(())
            }
        };
        result.expect("writing to a String cannot fail");
    }
    Ok(())
}

/// Pads as in BIND: `width` counts both digits and dots, so padding to an even width ends with a dot.
fn format_nibbles(mut value: u64, mut width: usize, upper: bool) -> String {
    let mut text = String::new();
    loop {
        let digit = char::from_digit((value & 15) as u32, 16)
            .expect("a 4-bit value should be a valid hexadecimal digit");
        text.push(if upper { digit.to_ascii_uppercase() } else { digit });
        value >>= 4;
        width = width.saturating_sub(1);
        if width > 0 || value != 0 {
            text.push('.');
            width = width.saturating_sub(1);
        }
        if value == 0 && width == 0 {
            return text;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand_template(raw: &str, index: u64) -> String {
        let mut text = String::new();
        expand_parts(&parse_template(raw).unwrap(), index, &mut text).unwrap();
        text
    }

    #[test]
    fn dollar_sign_is_replaced_by_the_index() {
        assert_eq!(expand_template("host-$", 7), "host-7");
        assert_eq!(expand_template("$.$", 7), "7.7");
        assert_eq!(expand_template(r"a\$b", 7), r"a\$b");
        assert_eq!(expand_template("a$$b", 7), r"a\$b");
        assert_eq!(expand_template("${100}", 7), "107");
        assert_eq!(expand_template("${-5}", 7), "2");
    }

    #[test]
    fn modifiers_set_width_and_base() {
        assert_eq!(expand_template("${0,3}", 7), "007");
        assert_eq!(expand_template("${0,3,d}", 7), "007");
        assert_eq!(expand_template("${0,2,x}", 255), "ff");
        assert_eq!(expand_template("${0,4,X}", 255), "00FF");
        assert_eq!(expand_template("${0,0,o}", 8), "10");
    }

    #[test]
    fn nibble_format_matches_ip6_arpa() {
        assert_eq!(expand_template("${0,7,n}", 0xabc), "c.b.a.0");
        assert_eq!(expand_template("${0,0,N}", 0xab), "B.A");
        assert_eq!(expand_template("${0,1,n}", 5), "5");
    }

    #[test]
    fn ranges_have_an_end_and_a_step() {
        assert_eq!(parse_range("1-3"), Some((1, 3, 1)));
        assert_eq!(parse_range("0-10/5"), Some((0, 10, 5)));
        for bad in ["1", "3-1", "1-3/0", "-3", "1-", "a-b", "1-99999999999"] {
            assert_eq!(parse_range(bad), None, "{bad}");
        }
    }
}
