//! Takes a GeoIP database out of the archive that it was downloaded in: MaxMind has .tar.gz, DB-IP .mmdb.gz.

use std::io::{self, Read};

use flate2::read::MultiGzDecoder;

use super::disk::has_mark;
use crate::files::text::archives::ArchiveFormat;
use crate::files::text::wording::{format_list, format_value};
use crate::places::geo::database::DatabaseError;

/// The most octets that an archive may hold, so that a small file cannot fill the memory. Databases compress to a third or a fifth.
const UNPACKED_OCTETS_MAX: u64 = 1 << 30;
/// The most names of databases that the error about several has.
const NAMED_MAX: usize = 5;

/// The database in the file `name`: all of its `octets`, unless they are an archive.
pub(super) fn unpacked(name: &str, octets: Vec<u8>) -> Result<Vec<u8>, DatabaseError> {
    let broken = |cause: String| DatabaseError::Corrupt { name: name.into(), cause };
    let damaged = |error: io::Error| {
        broken(format!("its archive cannot be unpacked: {}", format_value(&error.to_string())))
    };
    let packing = ArchiveFormat::detect(&octets);
    let octets = match packing {
        None => return Ok(octets),
        Some(ArchiveFormat::Gzip) => gunzipped(&octets, UNPACKED_OCTETS_MAX).map_err(damaged)?,
        Some(ArchiveFormat::Tar) => octets,
        Some(other) => return Err(broken(format!("it {}", other.error_message()))),
    };
    let mut octets = match ArchiveFormat::detect(&octets) {
        Some(ArchiveFormat::Tar) => octets,
        None if has_mark(&octets) => return Ok(octets),
        _ => return Err(broken("it is a gzip archive of something else".into())),
    };
    let members = databases(&octets).map_err(damaged)?;
    match &members[..] {
        [] => Err(broken("it is a tar archive without a file `*.mmdb`".into())),
        [Member { path, start, octets: len }] => {
            let end = start.saturating_add(*len);
            if end > octets.len() as u64 || !has_mark(&octets[*start as usize..end as usize]) {
                return Err(broken(format!("`{path}` in this tar archive is no database, or is cut short")));
            }
            octets.truncate(end as usize);
            octets.drain(..*start as usize);
            Ok(octets)
        }
        several => {
            let paths: Vec<&str> = several.iter().take(NAMED_MAX).map(|member| &*member.path).collect();
            Err(broken(format!(
                "it is a tar archive of several, {}: unpack it, and name each",
                format_list(&paths, "and")
            )))
        }
    }
}

/// Decompresses to at most `most` octets, and verifies the checksum.
fn gunzipped(octets: &[u8], most: u64) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    MultiGzDecoder::new(octets).take(most + 1).read_to_end(&mut plain)?;
    match plain.len() as u64 > most {
        true => Err(io::Error::other(format!("it holds more than {} MiB", most >> 20))),
        false => Ok(plain),
    }
}

/// A file within a tar archive.
struct Member {
    path: String,
    start: u64,
    octets: u64,
}

/// The databases of a tar archive. The `._name` that macOS adds to each file is none.
fn databases(archive: &[u8]) -> io::Result<Vec<Member>> {
    let mut members = Vec::new();
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let name = path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
        if entry.header().entry_type().is_file() && name.ends_with(".mmdb") && !name.starts_with("._") {
            members.push(Member {
                path: format_value(&path),
                start: entry.raw_file_position(),
                octets: entry.size(),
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
    fn a_small_archive_of_very_much_is_refused() {
        let mut packed = Vec::new();
        GzEncoder::new(io::repeat(0).take(2 << 20), Compression::fast()).read_to_end(&mut packed).unwrap();
        assert_eq!(gunzipped(&packed, 2 << 20).unwrap().len(), 2 << 20);
        assert_eq!(gunzipped(&packed, 1 << 20).unwrap_err().to_string(), "it holds more than 1 MiB");
    }
}
