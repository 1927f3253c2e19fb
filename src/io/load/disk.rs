//! Reads files from the local file system.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use steerdns_config::read::FileSystem;
use steerdns_config::text::file_kind::{MMDB_MARKER_WINDOW_BYTES, has_mmdb_marker};

pub fn local_file_system() -> FileSystem<'static> {
    FileSystem { read_file: &read_file, list_dir: &list_directory }
}

/// The maximum file size, enough for 2 million lines. Only GeoIP databases may be larger.
const MAX_FILE_BYTES: u64 = 128 << 20;
/// The maximum size of a GeoIP database. Real ones are smaller.
pub(super) const MAX_DATABASE_BYTES: u64 = 4 << 30;

/// Fails if the file is larger than 128 MiB (4 GiB for a GeoIP database), or is not a regular file. A pipe
/// could block the reader, and a device may never end.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = open_regular_file(path)?;
    let len = file.metadata()?.len();
    let max_bytes = match len > MAX_FILE_BYTES && is_mmdb_file(&mut file, len)? {
        true => MAX_DATABASE_BYTES,
        false => MAX_FILE_BYTES,
    };
    read_with_limit(max_bytes, file)
}

/// Reads `file` to the end. Fails if it is larger than `max_bytes`.
pub(super) fn read_with_limit(max_bytes: u64, file: File) -> io::Result<Vec<u8>> {
    let too_large = || io::Error::other(format!("file is larger than {} MiB", max_bytes >> 20));
    let len = file.metadata()?.len();
    if len > max_bytes {
        return Err(too_large());
    }
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(len as usize).map_err(|_| io::ErrorKind::OutOfMemory)?;
    file.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes { Err(too_large()) } else { Ok(bytes) }
}

/// Returns whether `file`, which is `len` bytes long, looks like a GeoIP database: the .mmdb metadata marker
/// appears near its end. Rewinds the file.
fn is_mmdb_file(file: &mut File, len: u64) -> io::Result<bool> {
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(len.saturating_sub(MMDB_MARKER_WINDOW_BYTES)))?;
    file.by_ref().take(MMDB_MARKER_WINDOW_BYTES).read_to_end(&mut tail)?;
    file.rewind()?;
    Ok(has_mmdb_marker(&tail))
}

/// Opens a regular file. Also opens a directory, so that reading it fails with the operating system's own
/// message.
pub(super) fn open_regular_file(path: &Path) -> io::Result<File> {
    let metadata = fs::metadata(path)?;
    match metadata.is_file() || metadata.is_dir() {
        true => File::open(path),
        false => Err(io::Error::other("not a regular file")),
    }
}

/// Returns the names of the files in a directory, following symlinks.
pub fn list_files(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = list_entries(directory)?;
    names.retain(|name| directory.join(name).is_file());
    Ok(names)
}

/// Lists a directory in the format of [`FileSystem::list_dir`]: directories, dangling symlinks and names that
/// are not UTF-8 end in `/`.
fn list_directory(directory: &Path) -> io::Result<Vec<String>> {
    let entry_name = |entry: fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        if directory.join(&name).is_file() { name } else { name + "/" }
    };
    fs::read_dir(directory)?.map(|entry| entry.map(entry_name)).collect()
}

/// Omits names that are not UTF-8. Includes subdirectories, which the importer needs because other
/// nameservers may split a zone across a directory.
pub fn list_entries(directory: &Path) -> io::Result<Vec<String>> {
    let entry_name =
        |entry: io::Result<fs::DirEntry>| entry.map(|entry| entry.file_name().into_string().ok());
    fs::read_dir(directory)?.filter_map(|entry| entry_name(entry).transpose()).collect()
}

#[cfg(test)]
mod tests {
    use steerdns_config::text::file_kind::MMDB_MARKER;

    use super::*;

    #[test]
    fn huge_file_is_rejected_without_reading_unless_it_is_a_geoip_database() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("feed.csv");
        let file = File::create(&path).unwrap();
        file.set_len(3 << 30).unwrap();
        assert_eq!(read_file(&path).unwrap_err().to_string(), "file is larger than 128 MiB");
        let mut file = File::options().read(true).append(true).open(&path).unwrap();
        assert!(!is_mmdb_file(&mut file, 3 << 30).unwrap());
        io::Write::write_all(&mut file, &[MMDB_MARKER, b"about it"].concat()).unwrap();
        let len = file.metadata().unwrap().len();
        assert!(is_mmdb_file(&mut file, len).unwrap());
        assert_eq!(file.stream_position().unwrap(), 0);
    }
}
