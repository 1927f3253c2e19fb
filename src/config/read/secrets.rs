//! Parses files that contain secrets. Error messages never include their contents.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::text::decode_strictly;
use steerdns_core::base::text::decode_hex;
use steerdns_core::dns::wire::cookie::COOKIE_SECRET_LEN;
use steerdns_core::dns::wire::name::Name;

/// The minimum length of a key's secret or a token. A shorter one could be guessed.
const KEY_BYTES_MIN: usize = 16;
/// The maximum length of a key's secret or a token.
const KEY_BYTES_MAX: usize = 1024;
/// The maximum length of a token that another service issues. JSON Web Tokens often exceed 1 KiB.
const BEARER_TOKEN_BYTES_MAX: usize = 8192;
/// The maximum number of cookie secrets. Rotation needs only three: the current, previous and next secret.
const COOKIE_SECRETS_MAX: usize = 8;

pub(crate) fn decode_tsig_secret(text: &str) -> Result<Vec<u8>, String> {
    let plain: String = text.split_whitespace().collect();
    let bytes = STANDARD.decode(plain).map_err(|_| "is not valid base64 (RFC 4648 §4)".to_owned())?;
    match bytes.len() {
        0 => Err("is empty".into()),
        len if len < KEY_BYTES_MIN => {
            Err(format!("is too short: expected at least {KEY_BYTES_MIN} bytes after decoding, found {len}"))
        }
        len if len > KEY_BYTES_MAX => {
            Err(format!("is too long: expected at most {KEY_BYTES_MAX} bytes after decoding"))
        }
        _ => Ok(bytes),
    }
}

/// A TSIG key parsed from a key file.
#[derive(Clone, Default)]
pub(crate) struct TsigKeyFile {
    /// The key name, if the file specifies one.
    pub(crate) name: Option<Name>,
    /// The algorithm in lowercase, if the file specifies one.
    pub(crate) algorithm: Option<String>,
    pub(crate) secret: Vec<u8>,
}

/// Parses a TSIG key file: bare base64, the output of BIND's `tsig-keygen` or Knot's `keymgr -t`, or
/// `algorithm:name:secret` as for `dig -y`. If there are several keys, returns the one called `name`, or else
/// the first.
pub(crate) fn parse_tsig_key_file(bytes: &[u8], name: &Name) -> Result<TsigKeyFile, String> {
    let text = &*decode_strictly(bytes).ok_or("is not valid UTF-8 text")?;
    // Try bare base64 first, because a secret can start with `//` like a comment.
    if let (Ok(secret), false) = (decode_tsig_secret(text), text.trim().contains(char::is_whitespace)) {
        return Ok(TsigKeyFile { secret, ..TsigKeyFile::default() });
    }

    let is_comment = |line: &&str| ["#", "//"].iter().any(|mark| line.trim_start().starts_with(mark));
    let lines: Vec<&str> = text.lines().filter(|line| !is_comment(line)).collect();
    let text = lines.join("\n");

    let parse_name = |text: &str| Name::parse(text, Some(&Name::root())).ok();
    if let [algorithm, name, secret] = text.trim().split(':').collect::<Vec<_>>()[..]
        && algorithm.to_ascii_lowercase().starts_with("hmac-")
    {
        return Ok(TsigKeyFile {
            name: parse_name(name),
            algorithm: Some(algorithm.to_ascii_lowercase()),
            secret: decode_tsig_secret(secret)?,
        });
    }

    let mut keys: Vec<(TsigKeyFile, Option<&str>)> = vec![Default::default()];
    let mut tokens = tokenize_key_file(&text);
    while let Some(token) = tokens.next() {
        let (last, secret) = keys.last_mut().expect("the list of parsed TSIG keys should never be empty");
        match token.to_ascii_lowercase().as_str() {
            "key" | "id:" | "name:" => {
                keys.push((
                    TsigKeyFile { name: tokens.next().and_then(parse_name), ..TsigKeyFile::default() },
                    None,
                ));
            }
            "algorithm" | "algorithm:" => last.algorithm = tokens.next().map(str::to_ascii_lowercase),
            "secret" | "secret:" => *secret = secret.or(tokens.next()),
            _ => {}
        }
    }

    keys.retain(|(_, secret)| secret.is_some());
    let selected = keys.iter().find(|(key, _)| key.name.as_ref() == Some(name)).or(keys.first());
    let (selected, secret) = selected.cloned().unwrap_or_default();
    Ok(TsigKeyFile { secret: decode_tsig_secret(secret.unwrap_or(&text))?, ..selected })
}

/// Accepts named.conf and YAML syntax, and skips comments.
fn tokenize_key_file(mut text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| c.is_whitespace() || "{};".contains(c);
    std::iter::from_fn(move || {
        loop {
            text = text.trim_start_matches(is_separator);
            let end = match text.as_bytes() {
                [b'/', b'*', ..] => "*/",
                [b'#', ..] => "\n",
                // A secret in YAML is unquoted and may start like a comment.
                [b'/', b'/', ..] if decode_tsig_secret(text.split(is_separator).next()?).is_err() => "\n",
                _ => break,
            };
            text = text.split_once(end)?.1;
        }
        let token;
        (token, text) = match text.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => text.split_at(text.find(|c| is_separator(c) || c == '"').unwrap_or(text.len())),
        };
        (!token.is_empty() || !text.is_empty()).then_some(token)
    })
}

/// Parses a file of server cookie secrets: 32 hexadecimal digits per line, with `#` starting a comment.
pub(crate) fn parse_cookie_secrets(bytes: &[u8]) -> Result<Vec<[u8; COOKIE_SECRET_LEN]>, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "is not valid UTF-8 text".to_owned())?;
    let mut secrets = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let digits = line.split('#').next().unwrap_or_default().trim();
        if !digits.is_empty() {
            let invalid_line = || {
                format!(
                    "has an invalid secret on line {number}: expected {} hexadecimal digits",
                    COOKIE_SECRET_LEN * 2
                )
            };
            secrets.push(decode_hex_secret(digits).ok_or_else(invalid_line)?);
        }
    }
    match secrets.len() {
        0 => Err(
            "contains no secret; generate one with `openssl rand -hex 16` and add it to the file on its own \
                  line"
                .into(),
        ),
        count if count > COOKIE_SECRETS_MAX => {
            Err(format!("contains {count} secrets, but the maximum is {COOKIE_SECRETS_MAX}"))
        }
        _ => Ok(secrets),
    }
}

/// Parses the contents of an admin API token file: one line of visible ASCII, within the length limits.
pub(crate) fn parse_admin_token(bytes: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "is not valid UTF-8 text".to_owned())?.trim();
    match text.len() {
        0 => Err("contains no token".into()),
        len if len < KEY_BYTES_MIN => Err(format!(
            "must contain at least {KEY_BYTES_MIN} characters, but has {len}; generate a token with \
             `openssl rand -hex 16`"
        )),
        len if len > KEY_BYTES_MAX => Err(format!("contains more than {KEY_BYTES_MAX} characters")),
        _ if !text.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err("must contain a single line of printable ASCII without spaces".into())
        }
        _ => Ok(text.to_owned()),
    }
}

/// Accepts one word of visible ASCII. There is no minimum length, because the media server determines it.
pub(crate) fn parse_check_key(bytes: &[u8]) -> Result<String, String> {
    parse_ascii_word(bytes, KEY_BYTES_MAX)
}

pub fn parse_bearer_token(bytes: &[u8]) -> Result<String, String> {
    parse_ascii_word(bytes, BEARER_TOKEN_BYTES_MAX)
}

fn parse_ascii_word(bytes: &[u8], max_bytes: usize) -> Result<String, String> {
    match &*parse_single_line(bytes)? {
        "" => Err("contains no key".into()),
        key if key.len() > max_bytes => Err(format!("contains more than {max_bytes} characters")),
        key if !key.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err("must contain only printable ASCII without spaces".into())
        }
        key => Ok(key.into()),
    }
}

/// Parses an SRT passphrase file, which contains one line of 10 to 79 bytes, as libsrt requires.
pub(crate) fn parse_srt_passphrase(bytes: &[u8]) -> Result<String, String> {
    match parse_single_line(bytes)? {
        text if (10..=79).contains(&text.len()) => Ok(text),
        _ => Err("must contain a passphrase of 10 to 79 bytes".into()),
    }
}

/// Returns the only line of a file, without a byte order mark or surrounding whitespace.
fn parse_single_line(bytes: &[u8]) -> Result<String, String> {
    let text = decode_strictly(bytes).ok_or("is not valid UTF-8 text")?;
    let text = text.trim();
    if text.contains(char::is_control) {
        Err("must contain a single line without control characters".into())
    } else {
        Ok(text.into())
    }
}

fn decode_hex_secret(digits: &str) -> Option<[u8; COOKIE_SECRET_LEN]> {
    (*decode_hex(digits)?).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=";

    #[test]
    fn key_file_accepts_bare_base64_and_tsig_keygen_output() {
        let bytes = b"12345678901234567890123456789012";
        let bind = format!("key \"sin\" {{\n\talgorithm hmac-sha256;\n\tsecret \"{SECRET}\";\n}};\n");
        let named = bind.replace("\"sin\"", "\"secret-sin\"");
        for text in [SECRET, &format!("# the secret of \"sin\"\n{SECRET}\n"), &bind, &named] {
            assert_eq!(parse_tsig_key_file(text.as_bytes(), &Name::root()).unwrap().secret, bytes, "{text}");
        }
        assert_eq!(decode_tsig_secret("").unwrap_err(), "is empty");
        assert_eq!(
            decode_tsig_secret("YWJj").unwrap_err(),
            "is too short: expected at least 16 bytes after decoding, found 3"
        );
        assert_eq!(decode_tsig_secret("not base64!").unwrap_err(), "is not valid base64 (RFC 4648 §4)");
        assert_eq!(parse_tsig_key_file(&[0xff], &Name::root()).err().unwrap(), "is not valid UTF-8 text");
    }

    #[test]
    fn cookie_secrets_are_parsed_one_per_line() {
        let text = "# made in May\ne5e973e5a6b2a43f48e7dc849e37bfcf\n\n445536BCD2513298075A5D379663C962 # the next\n";
        let secrets = parse_cookie_secrets(text.as_bytes()).unwrap();
        assert_eq!((secrets.len(), secrets[0][..2].to_vec(), secrets[1][15]), (2, vec![0xe5, 0xe9], 0x62));
        assert!(parse_cookie_secrets(b"\n# nothing\n").unwrap_err().starts_with("contains no secret"));
        let error = parse_cookie_secrets(b"e5e973e5a6b2a43f48e7dc849e37bfcf\ne5e973\n").unwrap_err();
        assert_eq!(error, "has an invalid secret on line 2: expected 32 hexadecimal digits");
        assert_eq!(
            parse_cookie_secrets(b"zze973e5a6b2a43f48e7dc849e37bfcf").unwrap_err(),
            "has an invalid secret on line 1: expected 32 hexadecimal digits"
        );
    }
}
