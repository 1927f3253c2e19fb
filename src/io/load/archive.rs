//! Extracts a GeoIP database from its download archive: .tar.gz from MaxMind, .mmdb.gz from DB-IP.

use std::io::{self, Read};

use flate2::read::MultiGzDecoder;

use steerdns_config::text::file_kind::{FileKind, has_mmdb_marker};
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::format_list;
use steerdns_core::topology::geo::database::DatabaseError;

/// The maximum decompressed size, so that a small file cannot exhaust memory. Databases compress to between a
/// third and a fifth.
const MAX_UNPACKED_BYTES: u64 = 1 << 30;
/// How many names are listed in the error about an archive with several databases.
const MAX_LISTED_NAMES: usize = 5;

/// Unpacks the .mmdb file from gzip or tar. Returns `bytes` unchanged if they are not an archive, and fails
/// if they are recognizably another kind of file.
pub(super) fn extract_database(name: &str, bytes: Vec<u8>) -> Result<Vec<u8>, DatabaseError> {
    let invalid = |cause: String| DatabaseError::Corrupt { name: name.into(), cause };
    let corrupt_archive = |error: io::Error| {
        invalid(format!("cannot unpack the archive: {}", format_value(&error.to_string())))
    };

    let bytes = match FileKind::detect(&bytes) {
        None | Some(FileKind::GeoipDatabase) => return Ok(bytes),
        Some(FileKind::Gzip) => gunzip(&bytes, MAX_UNPACKED_BYTES).map_err(corrupt_archive)?,
        Some(FileKind::Tar) => bytes,
        Some(other) => return Err(invalid(format!("the file {}", other.error_message()))),
    };
    let mut bytes = match FileKind::detect(&bytes) {
        Some(FileKind::Tar) => bytes,
        _ if has_mmdb_marker(&bytes) => return Ok(bytes),
        _ => return Err(invalid("the gzip file contains neither a database nor a tar archive".into())),
    };

    let members = find_mmdb_members(&bytes).map_err(corrupt_archive)?;
    match &members[..] {
        [] => Err(invalid("the tar archive contains no `.mmdb` file".into())),
        [TarMember { path, offset: start, size_bytes: len }] => {
            let end = start.saturating_add(*len);
            if end > bytes.len() as u64 || !has_mmdb_marker(&bytes[*start as usize..end as usize]) {
                return Err(invalid(format!(
                    "`{path}` in the tar archive is truncated or is not a database"
                )));
            }
            bytes.truncate(end as usize);
            bytes.drain(..*start as usize);
            Ok(bytes)
        }
        several => {
            let paths: Vec<&str> =
                several.iter().take(MAX_LISTED_NAMES).map(|member| &*member.path).collect();
            Err(invalid(format!(
                "the tar archive contains multiple databases ({}); unpack it and list each file in \
                 `databases`",
                format_list(&paths, "and")
            )))
        }
    }
}

/// Decompresses gzip data and verifies its checksum. Fails if the result exceeds `max_bytes`.
fn gunzip(bytes: &[u8], max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut decompressed = Vec::new();
    MultiGzDecoder::new(bytes).take(max_bytes + 1).read_to_end(&mut decompressed)?;
    match decompressed.len() as u64 > max_bytes {
        true => Err(io::Error::other(format!("decompressed size exceeds {} MiB", max_bytes >> 20))),
        false => Ok(decompressed),
    }
}

struct TarMember {
    path: String,
    offset: u64,
    size_bytes: u64,
}

/// Returns the `.mmdb` files in a tar archive. Skips the `._name` files that macOS adds.
fn find_mmdb_members(archive: &[u8]) -> io::Result<Vec<TarMember>> {
    let mut members = Vec::new();
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let name = path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
        if entry.header().entry_type().is_file() && name.ends_with(".mmdb") && !name.starts_with("._") {
            members.push(TarMember {
                path: format_value(&path),
                offset: entry.raw_file_position(),
                size_bytes: entry.size(),
            });
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::GzEncoder;

    use super::*;

    #[test]
    fn decompression_bomb_is_rejected() {
        let mut compressed = Vec::new();
        GzEncoder::new(io::repeat(0).take(2 << 20), Compression::fast())
            .read_to_end(&mut compressed)
            .unwrap();
        assert_eq!(gunzip(&compressed, 2 << 20).unwrap().len(), 2 << 20);
        assert_eq!(gunzip(&compressed, 1 << 20).unwrap_err().to_string(), "decompressed size exceeds 1 MiB");
    }
}
