//! Keeps compiled maps, so that neither a reload nor a start has to compile them again: those in force are in memory, and those
//! of earlier runs in the state directory. Keeps the merged places too, so that compiling the map of a changed policy need not
//! read databases.
//!
//! ```text
//! maps/databases.json   what each database held when it was last read, and what its file looked like
//! maps/<print>.map      a compiled policy; the print is of the policy, its clusters' sites, and all GeoIP sources
//! maps/<print>.places   where all addresses are; the print is of all GeoIP sources: databases, the built-in table, geofeeds
//! ```
//!
//! A start trusts databases whose files look unchanged, and reads them only after the first answers: see [`Upkeep`].

use std::collections::HashSet;
use std::fs::{self, File};
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::disk::{read_to, regular};
use super::geography::{FileRead, Geography, ReadGeofeed};
use super::parsed::ParsedClusters;
use crate::base::lock::lock_ignore_poison;
use crate::base::private_dir;
use crate::files::document::SpannedValue;
use crate::insight::alert::evaluate::DatabaseBuildDate;
use crate::places::geo::embedded::BuiltinTable;
use crate::places::geo::location_table::LocationTable;
use crate::serving::plan::input::VERSION;
use crate::serving::plan::{Plan, RoutingMap};
use crate::steering::compile::PolicyMap;
use crate::steering::map_sharing::to_shareable;
use crate::steering::node_assignment::AssignmentCache;

/// The directory within the state directory. All its files can be made anew.
pub const DIRECTORY: &str = "maps";
const DATABASES: &str = "databases.json";
const MAP: &str = "map";
const PLACES: &str = "places";
/// The first octets of a map's file; the last one is the version of the format.
const MAGIC: [u8; 8] = *b"steermp\x03";
/// The first octets of a file of places; the last one is the version of the format.
const MAGIC_OF_PLACES: [u8; 8] = *b"steerpl\x01";
/// How many octets at the end of a database are checked for changes. Its metadata, with the build time, is there.
const END: u64 = 4096;
/// The most octets of all maps and places on disk. The rest is compiled or read at each start.
const OCTETS_MAX: u64 = 1 << 30;
/// How many octets to read at a time when only checking a file.
const PART: usize = 1 << 20;

/// A database that was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KnownDatabase {
    #[serde(flatten)]
    pub(super) read: FileRead,
    /// How the database's file looked; `None` if unknown, so that it is read each time.
    pub(super) looks: Option<Looks>,
    /// When the database was built, in seconds since 1970.
    pub(super) built: u64,
}

/// Properties of a file that show most changes without reading it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Looks {
    octets: u64,
    /// When the file was last modified, since 1970.
    modified: Duration,
    /// The CRC-32 of the file's last 4 KiB.
    end: u32,
}

/// The maps in force, and the databases from which they were made.
#[derive(Debug, Default)]
pub struct KeptMaps {
    known: Mutex<Known>,
    pub(super) clusters: ParsedClusters,
    /// Held while writing to the state directory what follows from a load.
    turns: Arc<Mutex<()>>,
}

#[derive(Debug, Default)]
struct Known {
    /// `None`: not read from the disk yet.
    databases: Option<Vec<KnownDatabase>>,
    geofeeds: Vec<Arc<ReadGeofeed>>,
    in_force: Vec<Arc<RoutingMap>>,
    orders: AssignmentCache,
}

impl KeptMaps {
    /// The databases at these paths, if all of their files look unchanged. With `before`, does not look at the files, and
    /// assumes that they hold what they did when last read.
    pub(super) fn databases(
        &self,
        state: &Path,
        paths: &[SpannedValue<PathBuf>],
        before: bool,
    ) -> Option<Vec<KnownDatabase>> {
        let mut known = lock_ignore_poison(&self.known);
        let all = known.databases.get_or_insert_with(|| kept_databases(state).unwrap_or_default());
        let looking = paths.iter().map(|path| {
            let database = all.iter().find(|known| known.read.path == path.value)?;
            let is_same = || Some(Looks::of(&path.value).ok()? == *database.looks.as_ref()?);
            (before || is_same()?).then(|| database.clone())
        });
        looking.collect()
    }

    /// The map with this fingerprint. Its clusters are indices among the candidates: see [`to_shareable`].
    pub(super) fn find(&self, state: &Path, print: u128) -> Option<PolicyMap> {
        let in_force = lock_ignore_poison(&self.known)
            .in_force
            .iter()
            .find(|map| map.fingerprint == Some(print))
            .cloned();
        match in_force {
            Some(map) => Some(to_shareable(&map.policy_map, &map.candidates)),
            None => sealed(&file_of(state, print, MAP), MAGIC, PolicyMap::decode),
        }
    }

    /// The geofeeds in force.
    pub(super) fn geofeeds(&self) -> Vec<Arc<ReadGeofeed>> {
        lock_ignore_poison(&self.known).geofeeds.clone()
    }

    /// The orders of nodes in force.
    pub(super) fn orders(&self) -> AssignmentCache {
        lock_ignore_poison(&self.known).orders.clone()
    }

    /// Records which maps and orders are in force, and the databases and geofeeds from which they were made.
    pub(super) fn take(&self, plan: &Plan, databases: &[KnownDatabase], geofeeds: &[Arc<ReadGeofeed>]) {
        let mut known = lock_ignore_poison(&self.known);
        known.geofeeds = geofeeds.to_vec();
        known.in_force.clone_from(&plan.maps);
        let orders = plan
            .assignments
            .iter()
            .flatten()
            .map(|deal| (deal.node_assignment.fingerprint(), Arc::clone(&deal.node_assignment)));
        known.orders = orders.collect();
        known.databases = Some(databases.to_vec());
    }

    /// Forgets a database whose contents turned out to be different.
    fn forget(&self, path: &Path) {
        if let Some(databases) = &mut lock_ignore_poison(&self.known).databases {
            databases.retain(|known| known.read.path != path);
        }
    }
}

fn kept_databases(state: &Path) -> Option<Vec<KnownDatabase>> {
    serde_json::from_slice(&bounded(&state.join(DIRECTORY).join(DATABASES)).ok()?).ok()
}

/// Reads a file of [`DIRECTORY`]. Refuses one that is larger than all may be together, which a damaged file system may report.
fn bounded(path: &Path) -> io::Result<Vec<u8>> {
    read_to(OCTETS_MAX, regular(path)?)
}

fn file_of(state: &Path, print: u128, ending: &str) -> PathBuf {
    state.join(DIRECTORY).join(format!("{print:032x}.{ending}"))
}

impl Looks {
    pub(super) fn of(path: &Path) -> io::Result<Looks> {
        let mut file = regular(path)?;
        let about = file.metadata()?;
        let modified = about.modified()?.duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
        let mut end = Vec::new();
        file.seek(SeekFrom::Start(about.len().saturating_sub(END)))?;
        file.take(END).read_to_end(&mut end)?;
        Ok(Looks { octets: about.len(), modified, end: crc32fast::hash(&end) })
    }
}

impl KnownDatabase {
    /// The name and build time of the database.
    pub(super) fn dated(&self) -> DatabaseBuildDate {
        DatabaseBuildDate {
            name: self.read.path.to_string_lossy().into(),
            built_at: Duration::from_secs(self.built),
        }
    }

    /// Whether the file still has the same contents. Reads all of it.
    fn is_same(&self) -> io::Result<bool> {
        let mut file = File::open(&self.read.path)?;
        let (mut hasher, mut octets, mut part) = (crc32fast::Hasher::new(), 0, vec![0; PART]);
        loop {
            match file.read(&mut part)? {
                0 => return Ok(FileRead::number(hasher.finalize(), octets) == self.read.number),
                count => {
                    hasher.update(&part[..count]);
                    octets += count;
                }
            }
        }
    }
}

/// A hash of all sources of places, which identifies merged places and is part of the maps' fingerprints.
pub(super) fn geography(databases: &[KnownDatabase], others: &Geography) -> u64 {
    let databases = databases.iter().map(|database| database.read.number).collect();
    geography_of(others.builtin, databases, &others.geofeeds)
}

/// [`geography`] by the checksums of the databases.
pub(super) fn geography_of(
    builtin: Option<BuiltinTable>,
    databases: Vec<u64>,
    geofeeds: &[Arc<ReadGeofeed>],
) -> u64 {
    let mut hasher = SipHasher13::new();
    let embedded = builtin.map(BuiltinTable::fingerprint);
    let geofeeds: Vec<u64> = geofeeds.iter().map(|feed| feed.read.number).collect();
    (VERSION, MAGIC, embedded, databases, geofeeds).hash(&mut hasher);
    hasher.finish()
}

/// The kept places of these sources.
pub(super) fn places(state: &Path, geography: u64) -> Option<LocationTable> {
    sealed(&file_of(state, geography.into(), PLACES), MAGIC_OF_PLACES, LocationTable::decode)
}

/// Work for after a load, once its maps are in force. May take seconds.
#[derive(Debug)]
pub struct Upkeep {
    pub(super) kept: Arc<KeptMaps>,
    pub(super) state: PathBuf,
    pub(super) maps: Vec<Arc<RoutingMap>>,
    pub(super) databases: Vec<KnownDatabase>,
    /// The hash of all sources of places.
    pub(super) geography: u64,
    /// The merged places, if this load read them. Large, and dropped once they are on disk.
    pub(super) places: Option<LocationTable>,
    /// Whether databases were not read because their files look unchanged, so that this work has to read them.
    pub(super) is_unread: bool,
}

/// Why [`Upkeep::run`] is incomplete.
#[derive(Debug)]
pub enum Undone {
    /// A database has changed, although size, modification time and end looked the same: the files must be reloaded.
    Changed(PathBuf),
    /// Maps or places could not be written, so that the next start compiles or reads them again.
    Unkept(io::Error),
}

impl Upkeep {
    /// The lock to hold while writing to the state directory what follows from a load.
    pub fn turns(&self) -> Arc<Mutex<()>> {
        Arc::clone(&self.kept.turns)
    }

    /// Reads databases that were assumed to be unchanged, writes the maps and places in force, and deletes others.
    ///
    /// # Errors
    /// A database has changed, or a file could not be written.
    pub fn run(self) -> Result<(), Undone> {
        if self.is_unread {
            let changed = self.databases.iter().find(|database| !database.is_same().unwrap_or(false));
            if let Some(changed) = changed {
                self.kept.forget(&changed.read.path);
                return Err(Undone::Changed(changed.read.path.clone()));
            }
        }
        self.write().map_err(Undone::Unkept)
    }

    fn write(&self) -> io::Result<()> {
        let directory = self.state.join(DIRECTORY);
        private_dir::create_private_dir(&directory)?;
        let (mut octets, mut wanted) = (0, HashSet::new());
        for map in &self.maps {
            let Some(print) = map.fingerprint.filter(|print| !wanted.contains(print)) else { continue };
            octets += map.policy_map.memory_bytes() as u64;
            if octets > OCTETS_MAX {
                break;
            }
            wanted.insert(print);
            let path = file_of(&self.state, print, MAP);
            if !path.exists() {
                seal(&path, MAGIC, &to_shareable(&map.policy_map, &map.candidates).encode())?;
            }
        }
        if self.keeps_places(octets)? {
            wanted.insert(self.geography.into());
        }
        if kept_databases(&self.state).as_ref() != Some(&self.databases) {
            let text = serde_json::to_vec_pretty(&self.databases).map_err(io::Error::other)?;
            replace(&directory.join(DATABASES), &[&text])?;
        }
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            let print = path.file_stem().and_then(|stem| u128::from_str_radix(stem.to_str()?, 16).ok());
            if print.is_some_and(|print| !wanted.contains(&print)) {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }

    /// Whether the places are on disk, and fit beside `maps` octets of maps. Writes them where they are missing.
    fn keeps_places(&self, maps: u64) -> io::Result<bool> {
        let path = file_of(&self.state, self.geography.into(), PLACES);
        if let Ok(about) = fs::metadata(&path) {
            return Ok(maps + about.len() <= OCTETS_MAX);
        }
        let Some(places) = &self.places else { return Ok(false) };
        let packed = places.encode();
        let is_kept = maps + packed.len() as u64 <= OCTETS_MAX;
        if is_kept {
            seal(&path, MAGIC_OF_PLACES, &packed)?;
        }
        Ok(is_kept)
    }
}

/// Decodes a file, if it exists. Deletes one that is damaged or of another format, so that it is written anew.
fn sealed<T>(path: &Path, magic: [u8; 8], unpack: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
    if !path.exists() {
        return None;
    }
    let octets = bounded(path).unwrap_or_default();
    let unsealed = || {
        let (crc, packed) = octets.strip_prefix(&magic)?.split_first_chunk()?;
        (crc32fast::hash(packed) == u32::from_le_bytes(*crc)).then_some(packed)
    };
    let held = unsealed().and_then(unpack);
    if held.is_none() {
        let _ = fs::remove_file(path);
    }
    held
}

/// Writes a file: magic, CRC-32, contents.
fn seal(path: &Path, magic: [u8; 8], packed: &[u8]) -> io::Result<()> {
    replace(path, &[&magic, &crc32fast::hash(packed).to_le_bytes(), packed])
}

/// Replaces a file atomically for readers. Does not wait for the disk, since lost or damaged files are only compiled again.
fn replace(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let fresh = path.with_extension("new");
    let mut file = File::create(&fresh)?;
    parts.iter().try_for_each(|part| file.write_all(part))?;
    fs::rename(&fresh, path)
}
