//! Reads ACME challenge records in the format of releases that predate the dynamic record journal. The file
//! is read at startup and never written.

use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::Deserialize;

use super::{read_json, time_until};
use steerdns_core::base::text::decode_hex;
use steerdns_core::dns::wire::name::Name;

pub(crate) const LEGACY_CHALLENGES_FILE: &str = "challenges.json";

/// An ACME challenge record from the legacy file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LegacyChallenge {
    pub owner: Name,
    pub rdata: Box<[u8]>,
    /// The time until the record expires, or zero if it has expired.
    pub remaining: Duration,
}

#[derive(Deserialize)]
struct ChallengeRow {
    name: String,
    /// The record's RDATA in hexadecimal.
    rdata: String,
    until_unix_ms: u64,
}

/// The list is empty if the file does not exist.
pub fn read_legacy_challenges(directory: &Path, now: SystemTime) -> Result<Vec<LegacyChallenge>, String> {
    let challenge = |row: ChallengeRow| {
        let rdata = decode_hex(&row.rdata)?;
        Some(LegacyChallenge {
            owner: Name::parse(&row.name, None).ok()?,
            rdata,
            remaining: time_until(row.until_unix_ms, now),
        })
    };
    read_json(
        directory,
        LEGACY_CHALLENGES_FILE,
        "the stored ACME challenges are lost",
        |rows: Vec<ChallengeRow>| {
            let challenges: Option<Vec<LegacyChallenge>> = rows.into_iter().map(challenge).collect();
            challenges.ok_or_else(|| "invalid record name or data".into())
        },
    )
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn legacy_challenges_are_read_with_their_expiry() {
        let directory = tempfile::tempdir().unwrap();
        let time_at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
        assert_eq!(read_legacy_challenges(directory.path(), time_at(0)), Ok(Vec::new()));
        let challenge = |remaining_secs| LegacyChallenge {
            owner: Name::parse("_acme-challenge.play.", None).unwrap(),
            rdata: b"\x03a\xff\"".as_slice().into(),
            remaining: Duration::from_secs(remaining_secs),
        };
        let json = r#"[{"name":"_acme-challenge.play.","rdata":"0361ff22","until_unix_ms":1800000100000}]"#;
        std::fs::write(directory.path().join(LEGACY_CHALLENGES_FILE), json).unwrap();
        assert_eq!(read_legacy_challenges(directory.path(), time_at(30)), Ok(vec![challenge(70)]));
        assert_eq!(read_legacy_challenges(directory.path(), time_at(300)), Ok(vec![challenge(0)]));
        std::fs::write(
            directory.path().join(LEGACY_CHALLENGES_FILE),
            "[{\"name\":\"a.\",\"rdata\":\"0é\",\"until_unix_ms\":1}]",
        )
        .unwrap();
        assert!(read_legacy_challenges(directory.path(), time_at(0)).unwrap_err().ends_with("are lost"));
    }
}
