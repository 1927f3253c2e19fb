//! Encodes and decodes the AMF0 values used in RTMP commands.

/// The AMF0 null marker.
pub(super) const NULL: u8 = 5;

/// Returns the start of an AMF0 command: its name and transaction ID.
pub(super) fn begin_command(name: &str, transaction_id: f64) -> Vec<u8> {
    let mut body = Vec::new();
    write_string(&mut body, name);
    write_number(&mut body, transaction_id);
    body
}

pub(super) fn write_number(body: &mut Vec<u8>, number: f64) {
    body.push(0);
    body.extend(number.to_be_bytes());
}

pub(super) fn write_string(body: &mut Vec<u8>, text: &str) {
    body.push(2);
    write_length_prefixed(body, text);
}

/// Appends a strict array of strings.
pub(super) fn write_strings(body: &mut Vec<u8>, texts: &[&str]) {
    body.push(10);
    body.extend((texts.len() as u32).to_be_bytes());
    for text in texts {
        write_string(body, text);
    }
}

/// Appends `text` as an AMF0 string with a two-byte length prefix and no type marker. Truncates text that is
/// too long.
pub(super) fn write_length_prefixed(body: &mut Vec<u8>, text: &str) {
    let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
    body.extend(length.to_be_bytes());
    body.extend(&text.as_bytes()[..usize::from(length)]);
}

/// Parses an AMF0 number, and returns it with the remaining bytes.
pub(super) fn read_number(bytes: &[u8]) -> Option<(f64, &[u8])> {
    let (number, rest) = bytes.strip_prefix(&[0])?.split_first_chunk::<8>()?;
    Some((f64::from_be_bytes(*number), rest))
}

/// Parses a string with a two-byte length prefix and no type marker, and returns it with the remaining bytes.
pub(super) fn read_length_prefixed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
}

/// Searches the AMF0-encoded `body` of an RTMP command for the property `name`, and returns its string value.
pub(super) fn find_string_property(body: &[u8], name: &str) -> Option<String> {
    let mut pattern = Vec::new();
    write_length_prefixed(&mut pattern, name);
    pattern.push(2);
    let offset = body.windows(pattern.len()).position(|window| window == pattern)?;
    let (text, _) = read_length_prefixed(&body[offset + pattern.len()..])?;
    Some(String::from_utf8_lossy(text).into_owned())
}
