//! Names of files, and what reading them needs of the disk.

use std::io;
use std::path::Path;

use crate::dns::wire::name::Name;

/// The file of clusters, in the directory of the zones.
pub(super) const CLUSTERS_FILE: &str = "clusters.toml";

/// The directory that a file is in.
pub fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Whether a name in the directory of the zones ends like those of the files that are read there.
pub fn is_of_zones(name: &str) -> bool {
    name.ends_with(".zone") || name.ends_with(".toml")
}

/// What the names of a zone's files begin with: the zone's name without the dot at its end. A slash, which no file name can have, is
/// escaped: the files of `0/25.2.0.192.in-addr.arpa` (RFC 2317) begin with `0\04725.2.0.192.in-addr.arpa`.
pub fn stem_of(zone: &Name) -> String {
    let name = zone.to_string();
    if name == "." { name } else { name.trim_end_matches('.').replace('/', "\\047") }
}

/// What reading needs of the disk.
#[derive(Clone, Copy)]
pub struct Disk<'a> {
    /// The octets of a file.
    pub file: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
    /// The names of the files in a directory, in any order. Where a disk lists its other entries, too, a `/` ends their names.
    pub names: &'a dyn Fn(&Path) -> io::Result<Vec<String>>,
}
