//! Domain names in lowercase wire format, and their presentation format (RFC 1035 §5.1).

use std::fmt;

/// The maximum length of a name in bytes, including the root label (RFC 1035 §2.3.4).
pub(crate) const NAME_LEN_MAX: usize = 255;
/// The maximum length of a label in bytes (RFC 1035 §2.3.4).
pub(crate) const LABEL_LEN_MAX: usize = 63;

/// A domain name in uncompressed wire format: 1 to 255 bytes, with ASCII letters in lowercase.
///
/// Names compare equal regardless of their original case (RFC 4343).
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Debug)]
#[debug("{self}")]
pub struct Name(Box<[u8]>);

/// Why a string is not a valid domain name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum NameError {
    #[display("the name is empty")]
    Empty,
    /// Two consecutive dots, or a leading dot.
    #[display("the name contains an empty label")]
    EmptyLabel,
    #[display("a label is longer than 63 bytes")]
    LabelTooLong,
    #[display("the name is longer than 255 bytes")]
    TooLong,
    #[display("`\\` must be followed by a non-digit or by three digits (000 to 255)")]
    BadEscape,
    #[display("the name is relative, but no origin is set")]
    Relative,
}

impl Name {
    pub fn root() -> Name {
        Name(Box::new([0]))
    }

    /// Parses a name in presentation format. `origin` is appended to a relative name; `@` is the origin
    /// itself.
    pub fn parse(text: &str, origin: Option<&Name>) -> Result<Name, NameError> {
        let origin = origin.map(Name::as_wire);
        // The exact length of a name without escapes.
        let origin_len = if text.ends_with('.') { 0 } else { origin.map_or(0, <[u8]>::len) };
        let mut bytes = Vec::with_capacity(text.len() + 1 + origin_len);
        encode_name(text.as_bytes(), origin, &mut bytes)?;
        bytes.make_ascii_lowercase();
        Ok(Name(bytes.into()))
    }

    /// Parses the uncompressed name at the start of `wire`. Returns `None` if it is invalid.
    pub fn from_wire(wire: &[u8]) -> Option<Name> {
        let end = wire_len(wire)?;
        let mut bytes = wire[..end].to_vec();
        bytes.make_ascii_lowercase();
        Some(Name(bytes.into()))
    }

    /// Parses the possibly compressed name at `offset` in a message, and advances `offset` past it. Returns
    /// `None` if it is invalid.
    ///
    /// Only backward pointers are followed (RFC 1035 §4.1.4), and the name length limit ends any loop.
    pub fn from_message(message: &[u8], offset: &mut usize) -> Option<Name> {
        let mut bytes = decompress_name(message, offset)?;
        bytes.make_ascii_lowercase();
        Some(Name(bytes.into()))
    }

    /// Returns the lowercase wire format, including the root label.
    pub fn as_wire(&self) -> &[u8] {
        &self.0
    }

    /// Returns the labels from left to right, excluding the root label.
    pub fn labels(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (&len, tail) = rest.split_first()?;
            if len == 0 {
                return None;
            }
            let (label, next) = tail.split_at(usize::from(len));
            rest = next;
            Some(label)
        })
    }

    /// Returns the number of labels, excluding the root label.
    pub fn label_count(&self) -> usize {
        self.labels().count()
    }

    /// Returns the name without its first label, or `None` for the root.
    pub fn parent(&self) -> Option<Name> {
        let len = usize::from(self.0[0]);
        (len > 0).then(|| Name(self.0[1 + len..].into()))
    }

    /// Returns whether the name is `ancestor` or a subdomain of it.
    pub fn is_within(&self, ancestor: &Name) -> bool {
        let mut offset = 0;
        while self.0.len() - offset > ancestor.0.len() {
            offset += 1 + usize::from(self.0[offset]);
        }
        self.0[offset..] == *ancestor.0
    }

    /// Returns whether the first label is `*` (RFC 4592 §2.1.1).
    pub fn is_wildcard(&self) -> bool {
        is_wildcard(&self.0)
    }

    /// Returns the name with `label` prepended, or `None` if the label is empty or too long, or the result is
    /// too long.
    pub fn prepend_label(&self, label: &[u8]) -> Option<Name> {
        let len = u8::try_from(label.len()).ok()?;
        let fits =
            (1..=LABEL_LEN_MAX).contains(&label.len()) && label.len() + 1 + self.0.len() <= NAME_LEN_MAX;
        fits.then(|| {
            let mut bytes = Vec::with_capacity(label.len() + 1 + self.0.len());
            bytes.push(len);
            bytes.extend(label.iter().map(u8::to_ascii_lowercase));
            bytes.extend(&*self.0);
            Name(bytes.into())
        })
    }
}

/// Returns the uncompressed wire format of the name at `offset` in a message, preserving case, and advances
/// `offset`. See [`Name::from_message`].
pub fn decompress_name(message: &[u8], offset: &mut usize) -> Option<Vec<u8>> {
    let mut bytes = [0; NAME_LEN_MAX];
    let len = decompress_name_into(message, offset, &mut bytes)?;
    Some(bytes[..len].to_vec())
}

/// Like [`decompress_name`], but writes the name to `out` and returns its length.
pub(crate) fn decompress_name_into(
    message: &[u8],
    offset: &mut usize,
    out: &mut [u8; NAME_LEN_MAX],
) -> Option<usize> {
    let mut len = 0;
    let mut pos = *offset;
    let mut first_pointer_end = None;
    loop {
        let byte = *message.get(pos)?;
        match usize::from(byte) {
            label_len @ 0..=LABEL_LEN_MAX => {
                let label = message.get(pos..pos + 1 + label_len)?;
                out.get_mut(len..len + label.len())?.copy_from_slice(label);
                len += label.len();
                pos += label.len();

                if label_len == 0 {
                    *offset = first_pointer_end.unwrap_or(pos);
                    return Some(len);
                }
            }
            0xc0.. => {
                let target = usize::from(u16::from_be_bytes([byte & 0x3f, *message.get(pos + 1)?]));
                first_pointer_end.get_or_insert(pos + 2);
                if target >= pos {
                    return None;
                }
                pos = target;
            }
            _ => return None,
        }
    }
}

/// Iterates over the valid wire-format `name` and its ancestors, ending with the root.
pub fn name_and_ancestors(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(name), |name| (name[0] > 0).then(|| &name[1 + usize::from(name[0])..]))
}

/// Returns whether the first label of the wire-format `name` is `*`.
pub(crate) fn is_wildcard(name: &[u8]) -> bool {
    name.starts_with(b"\x01*")
}

/// Returns the length of the uncompressed name at the start of `wire`, or `None` if it is invalid.
pub fn wire_len(wire: &[u8]) -> Option<usize> {
    let mut offset = 0;
    loop {
        let len = usize::from(*wire.get(offset)?);
        offset += 1 + len;
        if len > LABEL_LEN_MAX || offset > NAME_LEN_MAX {
            return None;
        }
        if len == 0 {
            return Some(offset);
        }
    }
}

/// Converts a name from presentation format to wire format, preserving case, and appends it to `out`.
///
/// `origin`, in wire format, is appended to a relative name; `@` is the origin itself. If the name is
/// invalid, `out` is unchanged.
pub fn encode_name(text: &[u8], origin: Option<&[u8]>, out: &mut Vec<u8>) -> Result<(), NameError> {
    let start = out.len();
    let result = encode_labels(text, origin, out, start);
    if result.is_err() {
        out.truncate(start);
    }
    result
}

/// Converts the presentation-format name `text` to wire format and appends it to `out`, where the name begins
/// at offset `start`. `origin`, in wire format, completes a relative name. May leave partial output on error.
fn encode_labels(
    text: &[u8],
    origin: Option<&[u8]>,
    out: &mut Vec<u8>,
    start: usize,
) -> Result<(), NameError> {
    match text {
        b"" => return Err(NameError::Empty),
        b"." => {
            out.push(0);
            return Ok(());
        }
        b"@" => {
            out.extend(origin.ok_or(NameError::Relative)?);
            return Ok(());
        }
        _ => {}
    }

    let mut label_start = out.len();
    out.push(0);
    let mut rest = text;
    let mut absolute = false;
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        absolute = false;
        let literal = match byte {
            b'.' => {
                finish_label(out, label_start)?;
                label_start = out.len();
                out.push(0);
                absolute = true;
                continue;
            }
            b'\\' => {
                let (literal, tail) = parse_escape(rest).ok_or(NameError::BadEscape)?;
                rest = tail;
                literal
            }
            other => other,
        };
        if out.len() - label_start > LABEL_LEN_MAX {
            return Err(NameError::LabelTooLong);
        }
        out.push(literal);
    }

    if !absolute {
        finish_label(out, label_start)?;
        out.extend(origin.ok_or(NameError::Relative)?);
    }
    if out.len() - start > NAME_LEN_MAX {
        return Err(NameError::TooLong);
    }
    Ok(())
}

/// Fills in the length byte of the label that runs from `label_start` to the end of `out`.
fn finish_label(out: &mut [u8], label_start: usize) -> Result<(), NameError> {
    let len = out.len() - label_start - 1;
    if len == 0 {
        return Err(NameError::EmptyLabel);
    }
    out[label_start] = u8::try_from(len).map_err(|_| NameError::LabelTooLong)?;
    Ok(())
}

/// Parses a zone file escape sequence, `\DDD` or `\X`; `rest` starts after the backslash. Returns the byte
/// and the remaining input, or `None` if the sequence is invalid.
pub fn parse_escape(rest: &[u8]) -> Option<(u8, &[u8])> {
    let (&first, tail) = rest.split_first()?;
    if !first.is_ascii_digit() {
        return Some((first, tail));
    }
    let digits = rest.get(..3).filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
    let value = digits.iter().fold(0u16, |value, digit| value * 10 + u16::from(digit - b'0'));
    Some((u8::try_from(value).ok()?, &rest[3..]))
}

/// Lets maps look up a name by its lowercase wire format without allocating.
impl std::borrow::Borrow<[u8]> for Name {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Name {
    /// Writes the name in presentation format, with a trailing dot and with special and non-printable bytes
    /// escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0[0] == 0 {
            return f.write_str(".");
        }
        for label in self.labels() {
            for &byte in label {
                match byte {
                    b'.' | b'\\' | b'"' | b';' | b'(' | b')' | b'@' | b'$' => {
                        write!(f, "\\{}", char::from(byte))?
                    }
                    0x21..=0x7e => write!(f, "{}", char::from(byte))?,
                    _ => write!(f, "\\{byte:03}")?,
                }
            }
            f.write_str(".")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_name(text: &str) -> Name {
        Name::parse(text, Some(&Name::parse("live.example.com.", None).unwrap())).unwrap()
    }

    #[test]
    fn a_relative_name_is_completed_and_case_does_not_matter() {
        assert_eq!(parse_name("Play"), parse_name("play.LIVE.example.com."));
        assert_eq!(parse_name("@"), parse_name("live.example.com."));
        assert_eq!(parse_name("play").to_string(), "play.live.example.com.");
        assert_eq!(parse_name(".").to_string(), ".");
    }

    #[test]
    fn escapes_decode_to_bytes() {
        assert_eq!(parse_name(r"a\.b.example.").labels().next(), Some(&b"a.b"[..]));
        assert_eq!(parse_name(r"\042.example.").labels().next(), Some(&b"*"[..]));
        assert_eq!(parse_name(r"a\.b\000.").to_string(), r"a\.b\000.");
        for bad in [r"\", r"\25", r"\256.", r"a\"] {
            assert_eq!(Name::parse(bad, Some(&Name::root())), Err(NameError::BadEscape), "{bad}");
        }
    }

    #[test]
    fn length_limits_match_the_rfc() {
        let root = Name::root();
        let longest = "a".repeat(63);
        assert!(Name::parse(&longest, Some(&root)).is_ok());
        assert_eq!(Name::parse(&format!("{longest}a"), Some(&root)), Err(NameError::LabelTooLong));
        let full = format!("{longest}.{longest}.{longest}.{}", "a".repeat(61));
        assert_eq!(Name::parse(&full, Some(&root)).unwrap().as_wire().len(), 255);
        assert_eq!(Name::parse(&format!("{full}a"), Some(&root)), Err(NameError::TooLong));
        assert_eq!(Name::parse("a..b", Some(&root)), Err(NameError::EmptyLabel));
        assert_eq!(Name::parse("", Some(&root)), Err(NameError::Empty));
        assert_eq!(Name::parse("a", None), Err(NameError::Relative));
    }

    #[test]
    fn is_within_includes_the_name_and_its_subdomains() {
        assert!(parse_name("a.b").is_within(&parse_name("b")));
        assert!(parse_name("b").is_within(&parse_name("b")));
        assert!(parse_name("b").is_within(&Name::root()));
        assert!(!parse_name("ab").is_within(&parse_name("b")));
        assert!(!parse_name("b").is_within(&parse_name("a.b")));
        assert_eq!(parse_name("a.b").parent(), Some(parse_name("b")));
        assert_eq!(parse_name("b").prepend_label(b"A"), Some(parse_name("a.b")));
    }
}
