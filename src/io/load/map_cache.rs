//! Caches compiled maps so that reloads and restarts need not recompile them. The active maps are in memory,
//! and those of earlier runs are in the state directory. The merged location table is cached too, so that a
//! changed policy can be compiled without reading the databases.
//!
//! ```text
//! maps/databases.json        each database's checksum and file signature when it was last read
//! maps/<fingerprint>.map     a compiled policy; the fingerprint covers the policy, its clusters' sites, and all GeoIP sources
//! maps/<fingerprint>.places  the location table; the fingerprint covers all GeoIP sources: databases, built-in table, geofeeds
//! ```
//!
//! At startup, databases whose files look unchanged are trusted, and are verified only after the server has
//! started answering: see [`MapCacheUpdate`].

use std::collections::HashSet;
use std::fs::{self, File};
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::disk::{open_regular_file, read_with_limit};
use super::geo_data::{FileChecksum, GeoData, LoadedGeofeed};
use super::parse_cache::ClustersParseCache;
use steerdns_config::document::SpannedValue;
use steerdns_core::authority::plan::input::VERSION;
use steerdns_core::authority::plan::{Plan, RoutingMap};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::private_dir;
use steerdns_core::observability::alert::evaluate::DatabaseBuildDate;
use steerdns_core::steering::compile::PolicyMap;
use steerdns_core::steering::map_sharing::to_shareable;
use steerdns_core::steering::node_assignment::AssignmentCache;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location_table::LocationTable;

/// The cache directory within the state directory. All its files can be regenerated.
pub(crate) const CACHE_DIR: &str = "maps";
const DATABASES_FILE: &str = "databases.json";
const MAP_EXTENSION: &str = "map";
const LOCATIONS_EXTENSION: &str = "places";
/// The first bytes of a map file. The last byte is the format version.
const MAP_MAGIC: [u8; 8] = *b"steermp\x04";
/// The first bytes of a location table file. The last byte is the format version.
const LOCATIONS_MAGIC: [u8; 8] = *b"steerpl\x01";
/// How much of the end of a database is checked for changes. Its metadata, including the build time, is
/// stored there.
const TAIL_BYTES: u64 = 4096;
/// The maximum total size of the maps and location table on disk. Whatever does not fit is rebuilt at each
/// start.
const MAX_CACHE_BYTES: u64 = 1 << 30;
/// The read buffer size for verifying a file's checksum.
const CHUNK_BYTES: usize = 1 << 20;

/// What is recorded about a GeoIP database when it is read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CachedDatabaseInfo {
    #[serde(flatten)]
    pub(super) read: FileChecksum,
    /// The signature of the database's file. If `None`, the file is read on every load.
    #[serde(rename = "looks")]
    pub(super) signature: Option<FileSignature>,
    /// When the database was built, in Unix seconds.
    pub(super) built: u64,
}

/// File properties that reveal most changes without reading the whole file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileSignature {
    #[serde(rename = "octets")]
    size_bytes: u64,
    /// The file's modification time, as Unix time.
    modified: Duration,
    /// The CRC-32 of the file's last 4 KiB.
    #[serde(rename = "end")]
    tail_crc: u32,
}

/// A cache of the active maps and of the sources that they were compiled from.
#[derive(Debug, Default)]
pub struct MapCache {
    state: Mutex<MapCacheState>,
    pub(super) clusters: ClustersParseCache,
    /// Held while writing the results of a load to the state directory.
    write_lock: Arc<Mutex<()>>,
}

#[derive(Debug, Default)]
struct MapCacheState {
    /// `None` until read from disk.
    databases: Option<Vec<CachedDatabaseInfo>>,
    geofeeds: Vec<Arc<LoadedGeofeed>>,
    active_maps: Vec<Arc<RoutingMap>>,
    orders: AssignmentCache,
}

impl MapCache {
    /// Returns the cached checksums and build times of the GeoIP databases at `paths`, or `None` unless all
    /// are cached and their files look unchanged by size, modification time and last 4 KiB. With
    /// `assume_unchanged`, does not look at the files.
    pub(super) fn unchanged_databases(
        &self,
        state_dir: &Path,
        paths: &[SpannedValue<PathBuf>],
        assume_unchanged: bool,
    ) -> Option<Vec<CachedDatabaseInfo>> {
        let mut cache = lock_ignore_poison(&self.state);
        let cached =
            cache.databases.get_or_insert_with(|| read_database_index(state_dir).unwrap_or_default());
        let unchanged = paths.iter().map(|path| {
            let database = cached.iter().find(|info| info.read.path == path.value)?;
            let is_unchanged =
                || Some(FileSignature::from_path(&path.value).ok()? == *database.signature.as_ref()?);
            (assume_unchanged || is_unchanged()?).then(|| database.clone())
        });
        unchanged.collect()
    }

    /// Looks up a policy's compiled map from client addresses to clusters by `fingerprint`, the hash of its
    /// inputs, in memory and then on disk. Returns `None` if it is not cached. The map identifies each
    /// cluster by its position among those that the policy may choose, not by ID: see [`to_shareable`].
    pub(super) fn find_map(&self, state_dir: &Path, fingerprint: u128) -> Option<PolicyMap> {
        let active = lock_ignore_poison(&self.state)
            .active_maps
            .iter()
            .find(|map| map.fingerprint == Some(fingerprint))
            .cloned();
        match active {
            Some(map) => Some(to_shareable(&map.policy_map, &map.candidates)),
            None => read_checksummed(
                &cache_file_path(state_dir, fingerprint, MAP_EXTENSION),
                MAP_MAGIC,
                PolicyMap::decode,
            ),
        }
    }

    /// Returns the parsed geofeeds of the configuration being served, so that a reload can reuse unchanged
    /// ones.
    pub(super) fn geofeeds(&self) -> Vec<Arc<LoadedGeofeed>> {
        lock_ignore_poison(&self.state).geofeeds.clone()
    }

    /// Returns the cached preference orders of each cluster's nodes in the configuration being served. Client
    /// addresses are hashed into equal groups, and each group has its own order, which decides the nodes in
    /// its DNS answers. A reload reuses these orders for clusters whose nodes are unchanged.
    pub(super) fn node_orders(&self) -> AssignmentCache {
        lock_ignore_poison(&self.state).orders.clone()
    }

    /// Caches, for reuse by the next reload, the expensive parts of the compiled configuration `plan`: the
    /// maps from client addresses to clusters, and the order in which clients prefer each cluster's nodes.
    /// Also caches the GeoIP databases' metadata and the geofeeds that they were compiled from.
    pub(super) fn set_active(
        &self,
        plan: &Plan,
        databases: &[CachedDatabaseInfo],
        geofeeds: &[Arc<LoadedGeofeed>],
    ) {
        let mut cache = lock_ignore_poison(&self.state);
        cache.geofeeds = geofeeds.to_vec();
        cache.active_maps.clone_from(&plan.maps);
        let orders = plan.assignments.iter().flatten().map(|assignment| {
            (assignment.node_assignment.fingerprint(), Arc::clone(&assignment.node_assignment))
        });
        cache.orders = orders.collect();
        cache.databases = Some(databases.to_vec());
    }

    /// Drops the cached checksum and build time of the GeoIP database at `path`, whose contents turned out to
    /// have changed.
    fn invalidate_database(&self, path: &Path) {
        if let Some(databases) = &mut lock_ignore_poison(&self.state).databases {
            databases.retain(|info| info.read.path != path);
        }
    }
}

/// Reads the cached checksums and build times of the GeoIP databases from `databases.json`. Returns `None` if
/// the file is missing or invalid.
fn read_database_index(state_dir: &Path) -> Option<Vec<CachedDatabaseInfo>> {
    serde_json::from_slice(&read_cache_file(&state_dir.join(CACHE_DIR).join(DATABASES_FILE)).ok()?).ok()
}

/// Reads a file in [`CACHE_DIR`]. Rejects a file larger than the limit for the whole cache, which a corrupt
/// file system may report.
fn read_cache_file(path: &Path) -> io::Result<Vec<u8>> {
    read_with_limit(MAX_CACHE_BYTES, open_regular_file(path)?)
}

/// Returns the path of a cache file, which is named after `fingerprint` in 32 hex digits.
fn cache_file_path(state_dir: &Path, fingerprint: u128, extension: &str) -> PathBuf {
    state_dir.join(CACHE_DIR).join(format!("{fingerprint:032x}.{extension}"))
}

impl FileSignature {
    /// Reads the size and modification time of the file at `path`, and checksums its last 4 KiB, so that a
    /// change can be detected without reading the whole file.
    pub(super) fn from_path(path: &Path) -> io::Result<FileSignature> {
        let mut file = open_regular_file(path)?;
        let metadata = file.metadata()?;
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
        let mut tail = Vec::new();
        file.seek(SeekFrom::Start(metadata.len().saturating_sub(TAIL_BYTES)))?;
        file.take(TAIL_BYTES).read_to_end(&mut tail)?;
        Ok(FileSignature { size_bytes: metadata.len(), modified, tail_crc: crc32fast::hash(&tail) })
    }
}

impl CachedDatabaseInfo {
    /// Returns the GeoIP database's file path and the time at which its vendor built it.
    pub(super) fn build_info(&self) -> DatabaseBuildDate {
        DatabaseBuildDate {
            name: self.read.path.to_string_lossy().into(),
            built_at: Duration::from_secs(self.built),
        }
    }

    /// Returns whether the GeoIP database file still matches its cached checksum. Reads the whole file.
    fn verify_checksum(&self) -> io::Result<bool> {
        let mut file = File::open(&self.read.path)?;
        let (mut hasher, mut len, mut chunk) = (crc32fast::Hasher::new(), 0, vec![0; CHUNK_BYTES]);
        loop {
            match file.read(&mut chunk)? {
                0 => return Ok(FileChecksum::pack_checksum(hasher.finalize(), len) == self.read.checksum),
                count => {
                    hasher.update(&chunk[..count]);
                    len += count;
                }
            }
        }
    }
}

/// Returns a hash of all geolocation sources. It is the cache key of the merged address-to-location table,
/// and part of the key of each compiled client-to-cluster map.
pub(super) fn geo_fingerprint(databases: &[CachedDatabaseInfo], geo_data: &GeoData) -> u64 {
    let databases = databases.iter().map(|database| database.read.checksum).collect();
    geo_fingerprint_from_checksums(geo_data.builtin, databases, &geo_data.geofeeds)
}

/// Returns a hash of all geolocation sources (built-in table, GeoIP databases and geofeeds), for use as a
/// cache key. Computes the same hash as [`geo_fingerprint`], but needs only the checksums of the databases.
pub(super) fn geo_fingerprint_from_checksums(
    builtin: Option<BuiltinTable>,
    database_checksums: Vec<u64>,
    geofeeds: &[Arc<LoadedGeofeed>],
) -> u64 {
    let mut hasher = SipHasher13::new();
    let builtin_fingerprint = builtin.map(BuiltinTable::fingerprint);
    let geofeeds: Vec<u64> = geofeeds.iter().map(|feed| feed.file.checksum).collect();
    (VERSION, MAP_MAGIC, builtin_fingerprint, database_checksums, geofeeds).hash(&mut hasher);
    hasher.finish()
}

/// Reads the address-to-location table from the disk cache. `geo_fingerprint` is the hash of the GeoIP
/// databases and geofeeds that it must have been built from.
pub(super) fn read_cached_locations(state_dir: &Path, geo_fingerprint: u64) -> Option<LocationTable> {
    read_checksummed(
        &cache_file_path(state_dir, geo_fingerprint.into(), LOCATIONS_EXTENSION),
        LOCATIONS_MAGIC,
        LocationTable::decode,
    )
}

/// Verifies the databases and updates the on-disk cache after a load's maps have become active. May take
/// seconds.
#[derive(Debug)]
pub struct MapCacheUpdate {
    pub(super) cache: Arc<MapCache>,
    pub(super) state_dir: PathBuf,
    pub(super) maps: Vec<Arc<RoutingMap>>,
    pub(super) databases: Vec<CachedDatabaseInfo>,
    /// The hash of all geolocation sources.
    pub(super) geo_fingerprint: u64,
    /// The merged location table, if this load has it. It is large, and is dropped once it is on disk.
    pub(super) locations: Option<LocationTable>,
    /// Whether the load skipped the databases because their files looked unchanged, so that this update must
    /// verify them.
    pub(super) needs_verification: bool,
}

/// Why [`MapCacheUpdate::run`] failed.
#[derive(Debug)]
pub enum MapCacheError {
    /// A database has changed although its size, modification time and last bytes have not. The configuration
    /// must be reloaded.
    DatabaseChanged(PathBuf),
    /// The maps or the location table could not be written, so the next start rebuilds them.
    WriteFailed(io::Error),
}

impl MapCacheUpdate {
    /// Returns the lock that keeps concurrent configuration loads from writing their results, such as cache
    /// files, to the state directory at the same time.
    pub fn write_lock(&self) -> Arc<Mutex<()>> {
        Arc::clone(&self.cache.write_lock)
    }

    /// Updates the disk cache after a configuration load. Verifies the GeoIP databases that were assumed to
    /// be unchanged, writes the served client-to-cluster maps and the address-to-location table, and deletes
    /// stale cache files.
    ///
    /// # Errors
    /// Fails if a database has changed or a file cannot be written.
    pub fn run(self) -> Result<(), MapCacheError> {
        if self.needs_verification {
            let changed = self.databases.iter().find(|database| !database.verify_checksum().unwrap_or(false));
            if let Some(changed) = changed {
                self.cache.invalidate_database(&changed.read.path);
                return Err(MapCacheError::DatabaseChanged(changed.read.path.clone()));
            }
        }
        self.write_cache_files().map_err(MapCacheError::WriteFailed)
    }

    /// Writes the served client-to-cluster maps, the address-to-location table and the index of GeoIP
    /// databases to the cache directory, and deletes stale cache files.
    fn write_cache_files(&self) -> io::Result<()> {
        let directory = self.state_dir.join(CACHE_DIR);
        private_dir::create_private_dir(&directory)?;
        let (mut total_bytes, mut retained) = (0, HashSet::new());
        for map in &self.maps {
            let Some(fingerprint) = map.fingerprint.filter(|fingerprint| !retained.contains(fingerprint))
            else {
                continue;
            };
            total_bytes += map.policy_map.memory_bytes() as u64;
            if total_bytes > MAX_CACHE_BYTES {
                break;
            }
            retained.insert(fingerprint);
            let path = cache_file_path(&self.state_dir, fingerprint, MAP_EXTENSION);
            if !path.exists() {
                write_checksummed(
                    &path,
                    MAP_MAGIC,
                    &to_shareable(&map.policy_map, &map.candidates).encode(),
                )?;
            }
        }
        if self.persist_locations(total_bytes)? {
            retained.insert(self.geo_fingerprint.into());
        }
        if read_database_index(&self.state_dir).as_ref() != Some(&self.databases) {
            let text = serde_json::to_vec_pretty(&self.databases).map_err(io::Error::other)?;
            replace_without_sync(&directory.join(DATABASES_FILE), &[&text])?;
        }
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            let fingerprint = path.file_stem().and_then(|stem| u128::from_str_radix(stem.to_str()?, 16).ok());
            if fingerprint.is_some_and(|fingerprint| !retained.contains(&fingerprint)) {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }

    /// Writes the table from IP addresses to locations to the disk cache, if it is missing there and fits
    /// within the cache's size limit. `map_bytes` is the space that the cached client-to-cluster maps already
    /// use. Returns whether the table is on disk and fits.
    fn persist_locations(&self, map_bytes: u64) -> io::Result<bool> {
        let path = cache_file_path(&self.state_dir, self.geo_fingerprint.into(), LOCATIONS_EXTENSION);
        if let Ok(metadata) = fs::metadata(&path) {
            return Ok(map_bytes + metadata.len() <= MAX_CACHE_BYTES);
        }
        let Some(locations) = &self.locations else { return Ok(false) };
        let packed = locations.encode();
        let fits = map_bytes + packed.len() as u64 <= MAX_CACHE_BYTES;
        if fits {
            write_checksummed(&path, LOCATIONS_MAGIC, &packed)?;
        }
        Ok(fits)
    }
}

/// Reads a cache file, if it exists, verifies its magic and CRC-32, and decodes it with `unpack`. Deletes a
/// file that is corrupt or has another format, so that it is rewritten.
fn read_checksummed<T>(path: &Path, magic: [u8; 8], unpack: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
    if !path.exists() {
        return None;
    }
    let bytes = read_cache_file(path).unwrap_or_default();
    let verified_payload = || {
        let (crc, packed) = bytes.strip_prefix(&magic)?.split_first_chunk()?;
        (crc32fast::hash(packed) == u32::from_le_bytes(*crc)).then_some(packed)
    };
    let decoded = verified_payload().and_then(unpack);
    if decoded.is_none() {
        let _ = fs::remove_file(path);
    }
    decoded
}

/// Atomically writes a cache file that consists of the format identifier `magic`, the CRC-32 of the payload
/// `packed`, and that payload.
fn write_checksummed(path: &Path, magic: [u8; 8], packed: &[u8]) -> io::Result<()> {
    replace_without_sync(path, &[&magic, &crc32fast::hash(packed).to_le_bytes(), packed])
}

/// Replaces a cache file with the concatenation of `parts`, atomically for readers. Does not sync it to disk,
/// because lost or corrupt cache files are simply rebuilt.
fn replace_without_sync(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    let mut file = File::create(&temp_path)?;
    parts.iter().try_for_each(|part| file.write_all(part))?;
    fs::rename(&temp_path, path)
}
