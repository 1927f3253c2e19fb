//! Private keys in PEM (RFC 7468), as Knot keeps them and openssl writes them: PKCS #8 (RFC 5958), or an EC key alone (RFC 5915).

use base64::prelude::{BASE64_STANDARD, Engine as _};
use der::asn1::AnyRef;
use der::{Decode as _, Reader as _, SliceReader};

use super::key::SECRET_OCTETS;

const BEGIN: &str = "-----BEGIN ";
/// The object identifiers of the curve P-256 (RFC 5480 §2.1.1.1) and of Ed25519 (RFC 8410 §3).
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];

/// Whether a text is PEM.
pub fn is_pem(text: &str) -> bool {
    text.contains(BEGIN)
}

/// The private key in a PEM file; `None`: it is of another algorithm than ECDSA P-256 and Ed25519.
///
/// # Errors
/// What is wrong with the file, in a sentence without its subject, which reveals nothing of the key.
pub fn read_secret(text: &str) -> Result<Option<[u8; SECRET_OCTETS]>, &'static str> {
    const DAMAGED: &str = "is a damaged PEM file";
    let mut blocks = text.split(BEGIN).skip(1).filter_map(|block| block.split_once("-----"));
    let (label, body) = blocks
        .find(|(label, _)| label.ends_with("PRIVATE KEY"))
        .ok_or("is a PEM file without a private key")?;
    if label.starts_with("ENCRYPTED") || body.contains("ENCRYPTED") {
        return Err("is an encrypted PEM file: `openssl pkey` decrypts it");
    }
    let body: String = body.split("-----END").next().unwrap_or_default().split_whitespace().collect();
    let octets = BASE64_STANDARD.decode(body).map_err(|_| DAMAGED)?;
    let fields = sequence(&octets).ok_or(DAMAGED)?;
    let secret = match (label, &fields[..]) {
        ("EC PRIVATE KEY", [_, secret, ..]) => return Ok(padded(secret)),
        ("PRIVATE KEY", [_, algorithm, key, ..]) => match values(algorithm).ok_or(DAMAGED)?[..] {
            [_, P256] => sequence(key).and_then(|fields| padded(fields.get(1)?)),
            [ED25519] => values(key).and_then(|fields| (*fields.first()?).try_into().ok()),
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    secret.map(Some).ok_or(DAMAGED)
}

/// The contents of consecutive values in DER.
fn values(octets: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut reader, mut values) = (SliceReader::new(octets).ok()?, Vec::new());
    while !reader.is_finished() {
        values.push(AnyRef::decode(&mut reader).ok()?.value());
    }
    Some(values)
}

/// The contents of the fields of a SEQUENCE.
fn sequence(octets: &[u8]) -> Option<Vec<&[u8]>> {
    values(values(octets)?.first()?)
}

/// An ECDSA key in its full length. GnuTLS, and so Knot, writes it as a signed number: with a zero in front, or without leading ones.
fn padded(number: &[u8]) -> Option<[u8; SECRET_OCTETS]> {
    let number = &number[number.iter().take_while(|octet| **octet == 0).count()..];
    let mut padded = [0; SECRET_OCTETS];
    padded[SECRET_OCTETS.checked_sub(number.len())?..].copy_from_slice(number);
    Some(padded)
}
