//! Caches compiled maps so that reloads and restarts need not recompile them. The active maps are in memory,
//! and those of earlier runs are in the state directory. The merged location table is cached too, so that a
//! changed policy can be compiled without reading the databases.
//!
//! ```text
//! maps/databases.json        each database's checksum and file signature when it was last read
//! maps/<sources><maps>.map   all compiled policies, which share their address tries
//! maps/<sources>.places      the location table
//! maps/<sources>.areas       the client locations for the world map
//! maps/<sources><n>.records  the record table of the nth database, for explanations
//! ```
//!
//! `<sources>` is a hash of all GeoIP sources: databases, built-in table and geofeeds. `<maps>` is a hash of
//! the maps' fingerprints.
//!
//! At startup, databases whose files look unchanged are trusted, and are verified only after the server has
//! started answering: see [`MapCacheUpdate`].
//!
//! A database looks unchanged if its size, modification time and last 4 KiB are.
//!
//! A load holds a database's records in memory, but reads its search tree in pages. It caches the location of
//! each record, so `explain` reads only one path of the tree. A database in an archive is unpacked in full,
//! for each load and for each explanation.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::cache_file::{
    MAX_CACHE_BYTES, read_cache_file, read_checksummed, replace_without_sync, write_checksummed,
};
use super::database_file::FileChecksum;
use super::database_file::compute_checksum;
use super::disk::open_regular_file;
use super::geo_data::{GeoData, LoadedGeofeed};
use super::parse_cache::ClustersParseCache;
use super::request_tables::RequestTables;
use crate::private_dir;
use steerdns_config::document::SpannedValue;
use steerdns_core::authority::plan::input::VERSION;
use steerdns_core::authority::plan::{Plan, RoutingMap};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::condition::evaluate::DatabaseBuildDate;
use steerdns_core::steering::codec::{decode_policy_maps, encode_policy_maps};
use steerdns_core::steering::compile::PolicyMap;
use steerdns_core::steering::map_sharing::to_shareable;
use steerdns_core::steering::node_assignment::AssignmentCache;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::merge::MERGE_FINGERPRINT;

/// The cache directory within the state directory. All its files can be regenerated.
pub(crate) const CACHE_DIR: &str = "maps";
const DATABASES_FILE: &str = "databases.json";
const MAP_EXTENSION: &str = "map";
const LOCATIONS_EXTENSION: &str = "places";
const AREAS_EXTENSION: &str = "areas";
const RECORDS_EXTENSION: &str = "records";
/// The first bytes of a map file. The last byte is the format version.
const MAP_MAGIC: [u8; 8] = *b"steermp\x09";
/// The first bytes of a location table file. The last byte is the format version.
const LOCATIONS_MAGIC: [u8; 8] = *b"steerpl\x01";
/// How much of the end of a database is checked for changes. Its metadata, including the build time, is
/// stored there.
const TAIL_BYTES: u64 = 4096;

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
    /// See [`GeoDatabase::located_families`](steerdns_core::topology::geo::database::GeoDatabase::located_families).
    #[serde(default)]
    pub(super) located_families: [bool; 2],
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
    request_tables: Option<Arc<RequestTables>>,
}

impl MapCache {
    /// Returns `None` unless all databases at `paths` are cached and look unchanged by size, modification
    /// time and last 4 KiB. With `assume_unchanged`, does not look at the files.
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

    /// Returns compiled maps by their fingerprints, in the form of [`to_shareable`]: the active maps or, before
    /// the first load, the maps on disk that were compiled from the same geolocation sources.
    pub(super) fn find_maps(&self, state_dir: &Path, geo_fingerprint: u64) -> HashMap<u128, PolicyMap> {
        let active = lock_ignore_poison(&self.state).active_maps.clone();
        if !active.is_empty() {
            return shareable_maps(&active);
        }
        let entries = fs::read_dir(state_dir.join(CACHE_DIR)).into_iter().flatten().flatten();
        let paths = entries.map(|entry| entry.path()).filter(|path| {
            path.extension().is_some_and(|extension| extension == MAP_EXTENSION)
                && parse_file_key(path).is_some_and(|key| (key >> 64) as u64 == geo_fingerprint)
        });
        paths.filter_map(|path| read_checksummed(&path, MAP_MAGIC, decode_policy_maps)).flatten().collect()
    }

    /// Returns the tables with these [`request_table_paths`], if they are active or on disk.
    pub(super) fn find_request_tables(&self, paths: Vec<PathBuf>) -> Option<Arc<RequestTables>> {
        let active = lock_ignore_poison(&self.state).request_tables.clone();
        active.filter(|tables| tables.paths == paths).or_else(|| RequestTables::open(paths).map(Arc::new))
    }

    /// Returns the active geofeeds, so that a reload can reuse unchanged ones.
    pub(super) fn geofeeds(&self) -> Vec<Arc<LoadedGeofeed>> {
        lock_ignore_poison(&self.state).geofeeds.clone()
    }

    /// Returns the active node assignments, which a reload reuses for clusters whose nodes are unchanged.
    pub(super) fn node_orders(&self) -> AssignmentCache {
        lock_ignore_poison(&self.state).orders.clone()
    }

    /// Caches for the next reload the maps and node assignments of `plan`, and the database metadata and
    /// geofeeds that they came from.
    pub(super) fn set_active(&self, plan: &Plan, geo_data: &GeoData) {
        let mut cache = lock_ignore_poison(&self.state);
        cache.geofeeds.clone_from(&geo_data.geofeeds);
        cache.request_tables.clone_from(&geo_data.request_tables);
        cache.active_maps.clone_from(&plan.maps);
        let orders = plan.assignments.iter().flatten().map(|assignment| {
            (assignment.node_assignment.fingerprint(), Arc::clone(&assignment.node_assignment))
        });
        cache.orders = orders.collect();
        cache.databases = Some(geo_data.database_files.clone());
    }

    /// Drops what is cached about the database at `path`, whose contents turned out to have changed.
    fn invalidate_database(&self, path: &Path) {
        if let Some(databases) = &mut lock_ignore_poison(&self.state).databases {
            databases.retain(|info| info.read.path != path);
        }
    }
}

/// Returns `None` if `databases.json` is missing or invalid.
fn read_database_index(state_dir: &Path) -> Option<Vec<CachedDatabaseInfo>> {
    serde_json::from_slice(&read_cache_file(&state_dir.join(CACHE_DIR).join(DATABASES_FILE)).ok()?).ok()
}

/// Returns the maps by their fingerprints, in the form of [`to_shareable`].
pub(super) fn shareable_maps(maps: &[Arc<RoutingMap>]) -> HashMap<u128, PolicyMap> {
    let maps = distinct_maps(maps).into_iter();
    maps.map(|(key, map)| (key, to_shareable(&map.policy_map, &map.candidates))).collect()
}

/// Returns one map for each distinct fingerprint.
fn distinct_maps(maps: &[Arc<RoutingMap>]) -> BTreeMap<u128, &RoutingMap> {
    maps.iter().filter_map(|map| Some((map.fingerprint?, &**map))).collect()
}

/// Returns the number that a cache file is named after.
fn parse_file_key(path: &Path) -> Option<u128> {
    u128::from_str_radix(path.file_stem()?.to_str()?, 16).ok()
}

/// Returns the path of a cache file, which is named after `fingerprint` in 32 hex digits.
fn cache_file_path(state_dir: &Path, fingerprint: u128, extension: &str) -> PathBuf {
    state_dir.join(CACHE_DIR).join(format!("{fingerprint:032x}.{extension}"))
}

/// Returns the [`RequestTables::paths`] for a set of geolocation sources.
pub(super) fn request_table_paths(
    state_dir: &Path,
    geo_fingerprint: u64,
    database_count: usize,
) -> Vec<PathBuf> {
    let key = u128::from(geo_fingerprint);
    let records = (0..database_count)
        .map(|index| cache_file_path(state_dir, key << 64 | index as u128, RECORDS_EXTENSION));
    [cache_file_path(state_dir, key, AREAS_EXTENSION)].into_iter().chain(records).collect()
}

impl FileSignature {
    /// Returns whether the files differ in more than their modification time.
    pub(super) fn has_other_contents(&self, other: &FileSignature) -> bool {
        (self.size_bytes, self.tail_crc) != (other.size_bytes, other.tail_crc)
    }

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
    pub(super) fn build_info(&self) -> DatabaseBuildDate {
        DatabaseBuildDate {
            name: self.read.path.to_string_lossy().into(),
            built_at: Duration::from_secs(self.built),
        }
    }

    /// Returns whether the GeoIP database file still matches its cached checksum. Reads the whole file.
    pub(super) fn verify_checksum(&self) -> io::Result<bool> {
        Ok(compute_checksum(&open_regular_file(&self.read.path)?, 0)? == self.read.checksum)
    }
}

/// Hashes all geolocation sources and the rules that merge them. This is the cache key of the location table,
/// and part of the key of each map.
pub(super) fn geo_fingerprint(databases: &[CachedDatabaseInfo], geo_data: &GeoData) -> u64 {
    let mut hasher = SipHasher13::new();
    let builtin = geo_data.builtin.fingerprint();
    let databases: Vec<u64> = databases.iter().map(|database| database.read.checksum).collect();
    // A release that recognizes other cities gets other locations from the same file.
    let geofeeds: Vec<u64> =
        geo_data.geofeeds.iter().map(|feed| feed.file.checksum ^ feed.packed.city_count() as u64).collect();
    (VERSION, MAP_MAGIC, MERGE_FINGERPRINT, builtin, databases, geofeeds).hash(&mut hasher);
    hasher.finish()
}

/// `geo_fingerprint` identifies the sources that the table must have been built from.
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
    pub(super) locations: Option<Arc<LocationTable>>,
    pub(super) request_tables: Option<Arc<RequestTables>>,
    /// Whether the load skipped the databases because their files looked unchanged, so that this update must
    /// verify them.
    pub(super) needs_verification: bool,
}

#[derive(Debug)]
pub enum MapCacheError {
    /// A database has changed although its size, modification time and last bytes have not. The configuration
    /// must be reloaded.
    DatabaseChanged(PathBuf),
    /// The maps or the location table could not be written, so the next start rebuilds them.
    WriteFailed(io::Error),
}

impl MapCacheUpdate {
    pub fn write_lock(&self) -> Arc<Mutex<()>> {
        Arc::clone(&self.cache.write_lock)
    }

    /// Verifies the databases that were assumed to be unchanged, writes the maps and the location table, and
    /// deletes stale cache files.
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

    /// Writes all cache files that are missing, and deletes stale ones.
    fn write_cache_files(&self) -> io::Result<()> {
        let directory = self.state_dir.join(CACHE_DIR);
        let maps = private_dir::create_private_dir(&directory).and_then(|()| self.persist_maps());
        // Runs even after a failure, because it also frees the location table.
        let saved = self.request_tables.as_ref().map_or(Ok(()), |tables| tables.save());
        let (maps_path, map_bytes) = maps?;
        saved?;
        let mut retained = vec![maps_path];
        retained.extend(self.request_tables.iter().flat_map(|tables| tables.paths.clone()));
        retained.extend(self.persist_locations(map_bytes)?);
        if read_database_index(&self.state_dir).as_ref() != Some(&self.databases) {
            let text = serde_json::to_vec_pretty(&self.databases).map_err(io::Error::other)?;
            replace_without_sync(&directory.join(DATABASES_FILE), |file| file.write_all(&text))?;
        }
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            if parse_file_key(&path).is_some() && !retained.contains(&path) {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }

    /// Writes as many maps as fit within the cache's size limit, unless they are on disk. Returns the path of
    /// their file and their approximate size.
    fn persist_maps(&self) -> io::Result<(PathBuf, u64)> {
        let mut maps = distinct_maps(&self.maps);
        let mut hasher = SipHasher13::new();
        let mut total_bytes = 0;
        maps.retain(|fingerprint, map| {
            let new_total = total_bytes + map.policy_map.memory_bytes() as u64;
            if new_total <= MAX_CACHE_BYTES {
                fingerprint.hash(&mut hasher);
                total_bytes = new_total;
            }
            new_total <= MAX_CACHE_BYTES
        });
        let key = u128::from(self.geo_fingerprint) << 64 | u128::from(hasher.finish());
        let path = cache_file_path(&self.state_dir, key, MAP_EXTENSION);
        if !maps.is_empty() && !path.exists() {
            let maps: Vec<_> = maps
                .into_iter()
                .map(|(key, map)| (key, to_shareable(&map.policy_map, &map.candidates)))
                .collect();
            write_checksummed(&path, MAP_MAGIC, |sink| encode_policy_maps(&maps, sink))?;
        }
        Ok((path, total_bytes))
    }

    /// Writes the table from IP addresses to locations to the disk cache, if it is missing there. It is
    /// kept only if it fits within the cache's size limit. `map_bytes` is the space that the cached client-to-cluster maps already
    /// use. Returns the path of the file if it is to be kept.
    fn persist_locations(&self, map_bytes: u64) -> io::Result<Option<PathBuf>> {
        let path = cache_file_path(&self.state_dir, self.geo_fingerprint.into(), LOCATIONS_EXTENSION);
        if let (Some(locations), false) = (&self.locations, path.exists()) {
            write_checksummed(&path, LOCATIONS_MAGIC, |sink| locations.encode(sink))?;
        }
        let fits = fs::metadata(&path).is_ok_and(|metadata| map_bytes + metadata.len() <= MAX_CACHE_BYTES);
        Ok(fits.then_some(path))
    }
}

#[cfg(test)]
mod tests {
    use steerdns_core::topology::geo::compact_geofeed::CompactGeofeed;

    use super::*;

    #[test]
    fn cache_from_a_release_that_ignored_cities_is_used_only_if_the_geofeed_has_none() {
        for (line, is_used) in [("192.0.2.0/24,VN,,,", true), ("192.0.2.0/24,VN,,Hanoi,", false)] {
            let load = || {
                LoadedGeofeed::parse(
                    FileChecksum::new(Path::new("feed.csv"), line.as_bytes()),
                    line.into(),
                    &mut Vec::new(),
                )
            };
            let mut earlier = load();
            let mut feed = earlier.packed.to_geofeed();
            feed.entries[0].city = None;
            earlier.packed = CompactGeofeed::new(&feed);
            let fingerprint = |feed| {
                geo_fingerprint(&[], &GeoData { geofeeds: vec![Arc::new(feed)], ..GeoData::default() })
            };
            assert_eq!(fingerprint(earlier) == fingerprint(load()), is_used);
        }
    }
}
