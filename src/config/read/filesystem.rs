//! File naming helpers, and the file system interface for reading the configuration.

use std::io;
use std::path::Path;

use steerdns_core::dns::wire::name::Name;

pub(super) const CLUSTERS_FILE: &str = "clusters.toml";

/// Returns the directory that contains `file`, or `.` for a bare file name.
pub fn parent_directory(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns whether a file name ends in `.zone` or `.toml`, the extensions that are read from the zone
/// directory.
pub fn has_config_extension(name: &str) -> bool {
    name.ends_with(".zone") || name.ends_with(".toml")
}

/// Returns the stem of a zone's file names: the zone name without the trailing dot.
///
/// A slash is escaped because file names cannot contain one. The stem for `0/25.2.0.192.in-addr.arpa`
/// (RFC 2317) is `0\04725.2.0.192.in-addr.arpa`.
pub(crate) fn zone_file_stem(zone: &Name) -> String {
    let name = zone.to_string();
    if name == "." { name } else { name.trim_end_matches('.').replace('/', "\\047") }
}

/// The file system operations needed to read the configuration.
#[derive(Clone, Copy)]
pub struct FileSystem<'a> {
    pub read_file: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
    /// Returns the file names in a directory, in any order. If other entries are listed too, their names end
    /// with `/`.
    pub list_dir: &'a dyn Fn(&Path) -> io::Result<Vec<String>>,
}
