//! The values of RTMP's commands, in AMF0.

/// AMF0's null.
pub(super) const NULL: u8 = 5;

/// The start of a command in AMF0: its name and transaction id.
pub(super) fn called(name: &str, transaction: f64) -> Vec<u8> {
    let mut body = Vec::new();
    string(&mut body, name);
    number(&mut body, transaction);
    body
}

/// A number, in AMF0.
pub(super) fn number(body: &mut Vec<u8>, number: f64) {
    body.push(0);
    body.extend(number.to_be_bytes());
}

/// A string, in AMF0.
pub(super) fn string(body: &mut Vec<u8>, text: &str) {
    body.push(2);
    counted(body, text);
}

/// A text prefixed by its length in two octets; longer texts are cut.
pub(super) fn counted(body: &mut Vec<u8>, text: &str) {
    let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
    body.extend(length.to_be_bytes());
    body.extend(&text.as_bytes()[..usize::from(length)]);
}

/// Reads an AMF0 number, and returns the rest.
pub(super) fn read_number(octets: &[u8]) -> Option<(f64, &[u8])> {
    let (number, rest) = octets.strip_prefix(&[0])?.split_first_chunk::<8>()?;
    Some((f64::from_be_bytes(*number), rest))
}

/// Reads a text that is prefixed by its length, and returns the rest.
pub(super) fn read_string(octets: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = octets.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
}

/// Finds the string value of a property anywhere in the body.
pub(super) fn property(body: &[u8], name: &str) -> Option<String> {
    let mut wanted = Vec::new();
    counted(&mut wanted, name);
    wanted.push(2);
    let at = body.windows(wanted.len()).position(|window| window == wanted)?;
    let (text, _) = read_string(&body[at + wanted.len()..])?;
    Some(String::from_utf8_lossy(text).into_owned())
}
