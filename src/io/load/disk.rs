//! Reads files from the machine's own disk.
#![allow(clippy::disallowed_methods)] // This is the shell that reads.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use crate::files::read::FileSystem;

/// The machine's own disk.
pub fn disk() -> FileSystem<'static> {
    FileSystem { read_file: &whole, list_dir: &listing }
}

/// The largest file that is read, enough for 2 million lines. Only GeoIP databases may be larger.
const OCTETS_MAX: u64 = 128 << 20;
/// The largest GeoIP database that is read; real ones are smaller.
const DATABASE_OCTETS_MAX: u64 = 4 << 30;
/// The marker before the metadata at the end of a GeoIP database, and how close to the end it must stand.
const DATABASE_MARK: &[u8] = b"\xab\xcd\xefMaxMind.com";
const DATABASE_MARK_WITHIN: u64 = 128 << 10;

/// Reads a whole file.
///
/// # Errors
/// It cannot be read; it is larger than 128 MiB (a GeoIP database: 4 GiB); or it is not a regular file, since a pipe
/// could block the reader and a device may never end.
pub fn whole(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = regular(path)?;
    let len = file.metadata()?.len();
    let most = match len > OCTETS_MAX && is_database(&mut file, len)? {
        true => DATABASE_OCTETS_MAX,
        false => OCTETS_MAX,
    };
    read_to(most, file)
}

/// Reads a file that holds no more than `most` octets.
pub(super) fn read_to(most: u64, file: File) -> io::Result<Vec<u8>> {
    let too_large = || io::Error::other(format!("it is larger than {} MiB", most >> 20));
    let len = file.metadata()?.len();
    if len > most {
        return Err(too_large());
    }
    let mut octets = Vec::new();
    octets.try_reserve_exact(len as usize).map_err(|_| io::ErrorKind::OutOfMemory)?;
    file.take(most + 1).read_to_end(&mut octets)?;
    if octets.len() as u64 > most { Err(too_large()) } else { Ok(octets) }
}

/// Whether a file ends like a GeoIP database. Leaves the position at the file's start.
fn is_database(file: &mut File, len: u64) -> io::Result<bool> {
    let mut end = Vec::new();
    file.seek(SeekFrom::Start(len.saturating_sub(DATABASE_MARK_WITHIN)))?;
    file.by_ref().take(DATABASE_MARK_WITHIN).read_to_end(&mut end)?;
    file.rewind()?;
    Ok(has_mark(&end))
}

/// Whether octets end like a GeoIP database.
pub(super) fn has_mark(octets: &[u8]) -> bool {
    let end = &octets[octets.len().saturating_sub(DATABASE_MARK_WITHIN as usize)..];
    end.windows(DATABASE_MARK.len()).any(|window| window == DATABASE_MARK)
}

/// Opens a regular file. Opens a directory, too, so that reading it fails with the system's own message.
pub(super) fn regular(path: &Path) -> io::Result<File> {
    let about = fs::metadata(path)?;
    match about.is_file() || about.is_dir() {
        true => File::open(path),
        false => Err(io::Error::other("it is no regular file")),
    }
}

/// The names of the files in a directory; links are followed.
///
/// # Errors
/// It cannot be read.
pub fn names(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = entries(directory)?;
    names.retain(|name| directory.join(name).is_file());
    Ok(names)
}

/// The names in a directory, as [`FileSystem::list_dir`] has them: a `/` ends those of directories, of links
/// that lead nowhere, and those that are not UTF-8.
fn listing(directory: &Path) -> io::Result<Vec<String>> {
    let named = |entry: fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        if directory.join(&name).is_file() { name } else { name + "/" }
    };
    fs::read_dir(directory)?.map(|entry| entry.map(named)).collect()
}

/// The names of all that is in a directory, directories included: the import needs them, since other servers may spread
/// a zone over a directory. Names that are not UTF-8 are left out.
///
/// # Errors
/// It cannot be read.
pub fn entries(directory: &Path) -> io::Result<Vec<String>> {
    let named = |entry: io::Result<fs::DirEntry>| entry.map(|entry| entry.file_name().into_string().ok());
    fs::read_dir(directory)?.filter_map(|entry| named(entry).transpose()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_gigabytes_is_refused_unread_unless_it_ends_as_a_database() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("feed.csv");
        let file = File::create(&path).unwrap();
        file.set_len(3 << 30).unwrap();
        assert_eq!(whole(&path).unwrap_err().to_string(), "it is larger than 128 MiB");
        let mut file = File::options().read(true).append(true).open(&path).unwrap();
        assert!(!is_database(&mut file, 3 << 30).unwrap());
        io::Write::write_all(&mut file, &[DATABASE_MARK, b"about it"].concat()).unwrap();
        let len = file.metadata().unwrap().len();
        assert!(is_database(&mut file, len).unwrap());
        assert_eq!(file.stream_position().unwrap(), 0);
    }
}
