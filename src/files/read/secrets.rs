//! Secrets in files of their own. No issue shows their content.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::dns::wire::cookie::COOKIE_SECRET_LEN;
use crate::dns::wire::name::Name;

/// The shortest secret of a key and the shortest token, in octets: a shorter one can be guessed.
const KEY_OCTETS_MIN: usize = 16;
/// The longest secret of a key and the longest token, in octets.
const KEY_OCTETS_MAX: usize = 1024;
/// The most secrets of cookies. Three suffice to replace one: the one in use, the last one, the next one.
const COOKIE_SECRETS_MAX: usize = 8;

/// The octets of a key's secret in base64; the error is what is wrong with it.
pub(in crate::files) fn key(text: &str) -> Result<Vec<u8>, String> {
    let plain: String = text.split_whitespace().collect();
    let octets = STANDARD.decode(plain).map_err(|_| "is not base64 (RFC 4648 §4)".to_owned())?;
    match octets.len() {
        0 => Err("holds nothing".into()),
        len if len < KEY_OCTETS_MIN => Err(format!("has {len} octets, fewer than {KEY_OCTETS_MIN}")),
        len if len > KEY_OCTETS_MAX => Err(format!("has more than {KEY_OCTETS_MAX} octets")),
        _ => Ok(octets),
    }
}

/// A TSIG key in a file of its own.
#[derive(Clone, Default)]
pub(in crate::files) struct KeyFile {
    /// The name of the key, where the file has one.
    pub(in crate::files) name: Option<Name>,
    /// The algorithm in lower case, where the file has one.
    pub(in crate::files) algorithm: Option<String>,
    /// The octets of the secret.
    pub(in crate::files) secret: Vec<u8>,
}

/// The key in a file: base64 alone, what `tsig-keygen` of BIND or `keymgr -t` of Knot writes, or `algorithm:name:secret` as for
/// `dig -y`. Of several keys the one that is called `name`, else the first.
pub(in crate::files) fn key_file(octets: &[u8], name: &Name) -> Result<KeyFile, String> {
    let text =
        std::str::from_utf8(octets).map_err(|_| "is not text".to_owned())?.trim_start_matches('\u{feff}');
    // A secret may begin with `//`, too.
    if let (Ok(secret), false) = (key(text), text.trim().contains(char::is_whitespace)) {
        return Ok(KeyFile { secret, ..KeyFile::default() });
    }
    let is_comment = |line: &&str| ["#", "//"].iter().any(|mark| line.trim_start().starts_with(mark));
    let lines: Vec<&str> = text.lines().filter(|line| !is_comment(line)).collect();
    let text = lines.join("\n");
    let named = |text: &str| Name::parse(text, Some(&Name::root())).ok();
    if let [algorithm, name, secret] = text.trim().split(':').collect::<Vec<_>>()[..]
        && algorithm.to_ascii_lowercase().starts_with("hmac-")
    {
        return Ok(KeyFile {
            name: named(name),
            algorithm: Some(algorithm.to_ascii_lowercase()),
            secret: key(secret)?,
        });
    }
    let mut keys: Vec<(KeyFile, Option<&str>)> = vec![Default::default()];
    let mut words = words(&text);
    while let Some(word) = words.next() {
        let (last, secret) = keys.last_mut().expect("there is a first one");
        match word.to_ascii_lowercase().as_str() {
            "key" | "id:" | "name:" => {
                keys.push((KeyFile { name: words.next().and_then(named), ..KeyFile::default() }, None));
            }
            "algorithm" | "algorithm:" => last.algorithm = words.next().map(str::to_ascii_lowercase),
            "secret" | "secret:" => *secret = secret.or(words.next()),
            _ => {}
        }
    }
    keys.retain(|(_, secret)| secret.is_some());
    let meant = keys.iter().find(|(key, _)| key.name.as_ref() == Some(name)).or(keys.first());
    let (meant, secret) = meant.cloned().unwrap_or_default();
    Ok(KeyFile { secret: key(secret.unwrap_or(&text))?, ..meant })
}

/// The words and quoted strings of named.conf or of YAML, without comments.
fn words(mut text: &str) -> impl Iterator<Item = &str> {
    let is_between = |any: char| any.is_whitespace() || "{};".contains(any);
    std::iter::from_fn(move || {
        loop {
            text = text.trim_start_matches(is_between);
            let end = match text.as_bytes() {
                [b'/', b'*', ..] => "*/",
                [b'#', ..] => "\n",
                // A secret in YAML has no quotes, and may begin like a comment.
                [b'/', b'/', ..] if key(text.split(is_between).next()?).is_err() => "\n",
                _ => break,
            };
            text = text.split_once(end)?.1;
        }
        let word;
        (word, text) = match text.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => text.split_at(text.find(|any| is_between(any) || any == '"').unwrap_or(text.len())),
        };
        (!word.is_empty() || !text.is_empty()).then_some(word)
    })
}

/// The secrets of server cookies from a file: 32 hexadecimal digits a line, `#` begins a comment.
pub(in crate::files) fn cookies(octets: &[u8]) -> Result<Vec<[u8; COOKIE_SECRET_LEN]>, String> {
    let text = std::str::from_utf8(octets).map_err(|_| "is not text".to_owned())?;
    let mut secrets = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let digits = line.split('#').next().unwrap_or_default().trim();
        if !digits.is_empty() {
            let wrong = || format!("line {number} is not {} hexadecimal digits", COOKIE_SECRET_LEN * 2);
            secrets.push(hex(digits).ok_or_else(wrong)?);
        }
    }
    match secrets.len() {
        0 => {
            Err("holds no secret: write 32 hexadecimal digits a line, e.g. from `openssl rand -hex 16`"
                .into())
        }
        many if many > COOKIE_SECRETS_MAX => {
            Err(format!("holds {many} secrets, more than {COOKIE_SECRETS_MAX}"))
        }
        _ => Ok(secrets),
    }
}

/// A token from a file: one line of visible ASCII.
pub(in crate::files) fn token(octets: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(octets).map_err(|_| "is not text".to_owned())?.trim();
    match text.len() {
        0 => Err("holds no token".into()),
        len if len < KEY_OCTETS_MIN => Err(format!(
            "holds {len} characters, fewer than {KEY_OCTETS_MIN}: write e.g. the output of `openssl rand -hex 16`"
        )),
        len if len > KEY_OCTETS_MAX => Err(format!("holds more than {KEY_OCTETS_MAX} characters")),
        _ if !text.bytes().all(|octet| octet.is_ascii_graphic()) => {
            Err("is not one line of visible characters".into())
        }
        _ => Ok(text.to_owned()),
    }
}

/// The key of a check from a file: one word of visible ASCII. The media server decides how long it is.
pub(in crate::files) fn check_key(octets: &[u8]) -> Result<String, String> {
    match line(octets)? {
        "" => Err("holds no key".into()),
        key if key.len() > KEY_OCTETS_MAX => Err(format!("holds more than {KEY_OCTETS_MAX} characters")),
        key if !key.bytes().all(|octet| octet.is_ascii_graphic()) => Err("is not one word of ASCII".into()),
        key => Ok(key.into()),
    }
}

/// The passphrase of SRT from a file: one line of 10 to 79 octets, as libsrt demands.
pub(in crate::files) fn passphrase(octets: &[u8]) -> Result<String, String> {
    match line(octets)? {
        text if (10..=79).contains(&text.len()) => Ok(text.into()),
        _ => Err("holds no passphrase of 10 to 79 octets".into()),
    }
}

/// The one line of a file, without a byte order mark and white space around it.
fn line(octets: &[u8]) -> Result<&str, String> {
    let text = std::str::from_utf8(octets).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or("is not text in UTF-8")?.trim_start_matches('\u{feff}').trim();
    if text.contains(char::is_control) { Err("holds more than one line".into()) } else { Ok(text) }
}

fn hex(digits: &str) -> Option<[u8; COOKIE_SECRET_LEN]> {
    let digits = digits.as_bytes();
    let mut octets = [0; COOKIE_SECRET_LEN];
    if digits.len() != COOKIE_SECRET_LEN * 2 {
        return None;
    }
    for (octet, pair) in octets.iter_mut().zip(digits.chunks_exact(2)) {
        let digit = |digit: u8| char::from(digit).to_digit(16);
        *octet = (digit(pair[0])? << 4 | digit(pair[1])?) as u8;
    }
    Some(octets)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=";

    #[test]
    fn a_key_is_base64_alone_or_as_tsig_keygen_writes_it() {
        let octets = b"12345678901234567890123456789012";
        let bind = format!("key \"sin\" {{\n\talgorithm hmac-sha256;\n\tsecret \"{SECRET}\";\n}};\n");
        let named = bind.replace("\"sin\"", "\"secret-sin\"");
        for text in [SECRET, &format!("# the secret of \"sin\"\n{SECRET}\n"), &bind, &named] {
            assert_eq!(key_file(text.as_bytes(), &Name::root()).unwrap().secret, octets, "{text}");
        }
        assert_eq!(key("").unwrap_err(), "holds nothing");
        assert_eq!(key("YWJj").unwrap_err(), "has 3 octets, fewer than 16");
        assert_eq!(key("not base64!").unwrap_err(), "is not base64 (RFC 4648 §4)");
        assert_eq!(key_file(&[0xff], &Name::root()).err().unwrap(), "is not text");
    }

    #[test]
    fn secrets_of_cookies_stand_one_a_line() {
        let text = "# made in May\ne5e973e5a6b2a43f48e7dc849e37bfcf\n\n445536BCD2513298075A5D379663C962 # the next\n";
        let secrets = cookies(text.as_bytes()).unwrap();
        assert_eq!((secrets.len(), secrets[0][..2].to_vec(), secrets[1][15]), (2, vec![0xe5, 0xe9], 0x62));
        assert!(cookies(b"\n# nothing\n").unwrap_err().starts_with("holds no secret"));
        let wrong = cookies(b"e5e973e5a6b2a43f48e7dc849e37bfcf\ne5e973\n").unwrap_err();
        assert_eq!(wrong, "line 2 is not 32 hexadecimal digits");
        assert_eq!(
            cookies(b"zze973e5a6b2a43f48e7dc849e37bfcf").unwrap_err(),
            "line 1 is not 32 hexadecimal digits"
        );
    }
}
