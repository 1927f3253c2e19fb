//! Parses PEM private keys (RFC 7468) as Knot stores them and OpenSSL writes them: PKCS #8 (RFC 5958) or a
//! bare EC key (RFC 5915).

use base64::prelude::{BASE64_STANDARD, Engine as _};
use der::asn1::AnyRef;
use der::{Decode as _, Reader as _, SliceReader};

use super::key::PRIVATE_KEY_LEN;

const PEM_BEGIN_MARKER: &str = "-----BEGIN ";
/// The object identifiers of the curve P-256 (RFC 5480 §2.1.1.1) and of Ed25519 (RFC 8410 §3).
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];

pub fn is_pem(text: &str) -> bool {
    text.contains(PEM_BEGIN_MARKER)
}

/// Returns `None` if the algorithm is neither ECDSA P-256 nor Ed25519. The error is a sentence without a
/// subject, and never contains key material.
pub fn parse_private_key(text: &str) -> Result<Option<[u8; PRIVATE_KEY_LEN]>, &'static str> {
    const DAMAGED: &str = "is a malformed PEM file";
    let mut blocks = text.split(PEM_BEGIN_MARKER).skip(1).filter_map(|block| block.split_once("-----"));
    let (label, body) = blocks
        .find(|(label, _)| label.ends_with("PRIVATE KEY"))
        .ok_or("is a PEM file without a private key")?;
    if label.starts_with("ENCRYPTED") || body.contains("ENCRYPTED") {
        return Err("is an encrypted PEM file; decrypt it with `openssl pkey`");
    }
    let body: String = body.split("-----END").next().unwrap_or_default().split_whitespace().collect();
    let bytes = BASE64_STANDARD.decode(body).map_err(|_| DAMAGED)?;
    let fields = parse_der_sequence(&bytes).ok_or(DAMAGED)?;
    let secret = match (label, &fields[..]) {
        ("EC PRIVATE KEY", [_, secret, ..]) => return Ok(pad_ecdsa_key(secret)),
        ("PRIVATE KEY", [_, algorithm, key, ..]) => match parse_der_values(algorithm).ok_or(DAMAGED)?[..] {
            [_, P256] => parse_der_sequence(key).and_then(|fields| pad_ecdsa_key(fields.get(1)?)),
            [ED25519] => parse_der_values(key).and_then(|fields| (*fields.first()?).try_into().ok()),
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    secret.map(Some).ok_or(DAMAGED)
}

/// Returns the contents of consecutive DER values.
fn parse_der_values(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = SliceReader::new(bytes).ok()?;
    let mut values = Vec::new();
    while !reader.is_finished() {
        values.push(AnyRef::decode(&mut reader).ok()?.value());
    }
    Some(values)
}

/// Returns the contents of the fields of a SEQUENCE.
fn parse_der_sequence(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    parse_der_values(parse_der_values(bytes)?.first()?)
}

/// Normalizes an ECDSA key to its full length. GnuTLS, and therefore Knot, writes it as a signed integer,
/// which may add a leading zero or drop some.
fn pad_ecdsa_key(number: &[u8]) -> Option<[u8; PRIVATE_KEY_LEN]> {
    let number = &number[number.iter().take_while(|byte| **byte == 0).count()..];
    let mut padded = [0; PRIVATE_KEY_LEN];
    padded[PRIVATE_KEY_LEN.checked_sub(number.len())?..].copy_from_slice(number);
    Some(padded)
}
