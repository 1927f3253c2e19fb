//! The records at ACME challenge names, as releases without the journal of written records kept them. A start reads the file, and nothing
//! writes it.

use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::Deserialize;

use super::{left, read_json};
use crate::dns::dynamic::journal_entry::decode_hex;
use crate::dns::wire::name::Name;

/// The file of challenge records.
pub const PROOFS: &str = "challenges.json";

/// A challenge record as the file stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptProof {
    /// The record's owner name.
    pub owner: Name,
    /// The record's RDATA.
    pub rdata: Box<[u8]>,
    /// The time until the record expires; zero if it has.
    pub left: Duration,
}

#[derive(Deserialize)]
struct Row {
    name: String,
    /// The record's RDATA, in hexadecimal digits.
    rdata: String,
    until_unix_ms: u64,
}

/// Reads the challenge records; none if there is no file.
///
/// # Errors
/// Why the file is unusable, in a sentence.
pub fn read_proofs(directory: &Path, now: SystemTime) -> Result<Vec<KeptProof>, String> {
    let proof = |row: Row| {
        let rdata = decode_hex(&row.rdata)?;
        Some(KeptProof {
            owner: Name::parse(&row.name, None).ok()?,
            rdata,
            left: left(row.until_unix_ms, now),
        })
    };
    read_json(directory, PROOFS, "the records at challenge names are lost", |rows: Vec<Row>| {
        let proofs: Option<Vec<KeptProof>> = rows.into_iter().map(proof).collect();
        proofs.ok_or_else(|| "a name or its octets are not readable".into())
    })
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn proofs_of_an_earlier_release_are_read_with_their_expiry() {
        let directory = tempfile::tempdir().unwrap();
        let at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
        assert_eq!(read_proofs(directory.path(), at(0)), Ok(Vec::new()));
        let proof = |left| KeptProof {
            owner: Name::parse("_acme-challenge.play.", None).unwrap(),
            rdata: b"\x03a\xff\"".as_slice().into(),
            left: Duration::from_secs(left),
        };
        let kept = r#"[{"name":"_acme-challenge.play.","rdata":"0361ff22","until_unix_ms":1800000100000}]"#;
        std::fs::write(directory.path().join(PROOFS), kept).unwrap();
        assert_eq!(read_proofs(directory.path(), at(30)), Ok(vec![proof(70)]));
        assert_eq!(read_proofs(directory.path(), at(300)), Ok(vec![proof(0)]));
        std::fs::write(
            directory.path().join(PROOFS),
            "[{\"name\":\"a.\",\"rdata\":\"0é\",\"until_unix_ms\":1}]",
        )
        .unwrap();
        assert!(read_proofs(directory.path(), at(0)).unwrap_err().ends_with("are lost"));
    }
}
