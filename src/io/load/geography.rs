//! Reads the sources of places: GeoIP databases and geofeeds.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use super::disk::whole;
use super::kept::{self, KnownDatabase, Looks};
use super::unpack::unpacked;
use crate::base::lock::lock_ignore_poison;
use crate::files;
use crate::files::diagnostic::{Diagnostic, SourceFile};
use crate::files::document::SpannedValue;
use crate::files::read::FileSystem;
use crate::files::server::GeoipConfig;
use crate::files::tables::csv;
use crate::files::text::archives::ArchiveFormat;
use crate::places::geo::compact_geofeed::CompactGeofeed;
use crate::places::geo::database::{DatabaseError, GeoDatabase};
use crate::places::geo::embedded::BuiltinTable;
use crate::places::geo::geofeed::Geofeed;
use crate::places::geo::location::Prefix;
use crate::places::geo::location_table::LocationTable;
use crate::places::geo::sources::lookup_in_each_source;
use crate::places::geo::subnet_locations::SubnetLocations;
use crate::steering::client::overlaps_unroutable;

/// Databases up to this size, in octets, are read whole without ado: one of countries is smaller, one of cities far larger.
const SMALL: u64 = 16 << 20;

/// The sources of places.
#[derive(Debug, Default)]
pub struct Geography {
    /// The configured GeoIP databases.
    pub databases: Vec<GeoDatabase>,
    /// The built-in table, if it is in use. It comes after the databases.
    pub builtin: Option<BuiltinTable>,
    /// Geofeeds.
    pub geofeeds: Vec<Arc<ReadGeofeed>>,
    /// The files of the databases, those included that this load did not have to read.
    pub(super) files: Vec<FileRead>,
}

/// A geofeed that was read. It is not parsed again while its file holds the same.
#[derive(Debug)]
pub struct ReadGeofeed {
    pub(super) read: FileRead,
    /// The entries of the geofeed.
    pub packed: CompactGeofeed,
    /// The prefixes of the geofeed that touch special-purpose networks.
    pub(super) special: Vec<Prefix>,
    /// Warnings about lines of the geofeed, without its text.
    issues: Vec<Diagnostic>,
}

/// The sources of places in force, for explanations: geofeeds in memory, databases in their files.
#[derive(Debug, Default)]
pub struct Sources {
    geofeeds: Vec<Arc<ReadGeofeed>>,
    databases: Vec<FileRead>,
    builtin: Option<BuiltinTable>,
    /// Held while databases are read, since each takes as much memory as its file is long.
    turn: Mutex<()>,
}

/// A file's path and a checksum of its contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRead {
    /// The file's path.
    pub path: PathBuf,
    /// The CRC-32 of the file's contents (upper half) and their length (lower half).
    pub number: u64,
}

impl Geography {
    /// The sources that `geoip` selects, before any file is read.
    pub(super) fn new(geoip: &GeoipConfig) -> Geography {
        Geography { builtin: geoip.active_builtin_table(), ..Geography::default() }
    }

    /// The places around an address, and what each source has for them. `places` are the [merged ones](Geography::places).
    pub fn vicinity(&self, address: IpAddr, places: &LocationTable) -> SubnetLocations {
        let geofeeds: Vec<Geofeed> =
            self.geofeeds.iter().map(|feed| feed.packed.extract_subnet(address)).collect();
        let builtin = self.builtin.map(BuiltinTable::load_database);
        SubnetLocations::new(address, places, |address| {
            lookup_in_each_source(self.databases.iter().chain(&builtin), &geofeeds, address)
        })
    }

    /// Merges all sources.
    pub fn places(&self) -> LocationTable {
        let geofeeds: Vec<Geofeed> = self.geofeeds.iter().map(|feed| feed.packed.to_geofeed()).collect();
        let builtin = self.builtin.map(BuiltinTable::load_database);
        LocationTable::from_sources(self.databases.iter().chain(&builtin), &geofeeds)
    }

    /// Reads the databases, and returns how to recognise their files later.
    pub(super) fn read_databases(
        &mut self,
        geoip: &GeoipConfig,
        disk: FileSystem<'_>,
        issues: &mut Vec<Diagnostic>,
    ) -> Vec<KnownDatabase> {
        let mut known = Vec::new();
        for path in &geoip.databases {
            let looks = Looks::of(&path.value).ok(); // Taken first, so that a later change is noticed.
            let Some(octets) = octets(path, disk, issues) else { continue };
            let read = FileRead::new(&path.value, &octets);
            let (name, is_packed) = (path.value.to_string_lossy(), ArchiveFormat::detect(&octets).is_some());
            match unpacked(&name, octets).and_then(|octets| GeoDatabase::parse(&name, octets)) {
                Ok(database) => {
                    if is_packed {
                        let what =
                            format!("`{name}` is an archive, which is unpacked again for each explanation");
                        let remedy =
                            "unpack it once, and name the `.mmdb` in it: explanations then take milliseconds";
                        issues.push(Diagnostic::note(path.span.clone(), what).with_hint(remedy));
                    }
                    known.push(KnownDatabase { read, looks, built: database.info().build_epoch });
                    self.databases.push(database);
                }
                Err(error) => {
                    let issue = Diagnostic::error(path.span.clone(), error.to_string());
                    issues.push(issue.with_external_file(&name));
                }
            }
        }
        known
    }

    /// Reads the geofeeds. Does not parse those again that are among the `known` ones.
    pub(super) fn read_geofeeds(
        &mut self,
        geoip: &GeoipConfig,
        disk: FileSystem<'_>,
        known: &[Arc<ReadGeofeed>],
        issues: &mut Vec<Diagnostic>,
    ) {
        for path in &geoip.geofeeds {
            let Some(octets) = octets(path, disk, issues) else { continue };
            if let Some(packing) = ArchiveFormat::detect(&octets) {
                let name = path.value.to_string_lossy();
                issues.push(
                    Diagnostic::error(path.span.clone(), format!("`{name}` {}", packing.error_message()))
                        .with_external_file(&name),
                );
                continue;
            }
            let read = FileRead::new(&path.value, &octets);
            let feed = match known.iter().find(|feed| feed.read == read) {
                Some(feed) => {
                    issues.extend(feed.issues(octets));
                    Arc::clone(feed)
                }
                None => ReadGeofeed::parsed(read, octets, issues).into(),
            };
            self.geofeeds.push(feed);
        }
    }
}

impl ReadGeofeed {
    fn parsed(read: FileRead, octets: Vec<u8>, issues: &mut Vec<Diagnostic>) -> ReadGeofeed {
        let source = SourceFile { path: read.path.to_string_lossy().into(), text: csv::decode_text(octets) };
        let (feed, found) = files::tables::geofeed::parse_geofeed(&Arc::new(source));
        let prefixes = feed.entries.iter().map(|entry| entry.prefix);
        let special = prefixes.filter(overlaps_unroutable).collect();
        let textless = Arc::new(SourceFile { path: Arc::default(), text: String::new() });
        let kept = found.iter().cloned().map(|issue| issue.with_source(&textless)).collect();
        issues.extend(found);
        ReadGeofeed { read, packed: CompactGeofeed::new(&feed), special, issues: kept }
    }

    /// The warnings about the geofeed; `octets` is what its file holds.
    fn issues(&self, octets: Vec<u8>) -> Vec<Diagnostic> {
        if self.issues.is_empty() {
            return Vec::new();
        }
        let source =
            SourceFile { path: self.read.path.to_string_lossy().into(), text: csv::decode_text(octets) };
        let source = Arc::new(source);
        self.issues.iter().cloned().map(|issue| issue.with_source(&source)).collect()
    }
}

impl Sources {
    /// The sources from which a load made its maps.
    pub fn new(Geography { geofeeds, files, builtin, .. }: Geography) -> Sources {
        Sources { geofeeds, databases: files, builtin, turn: Mutex::default() }
    }

    /// The places around an address, and what each source has for them. Costs the same however many lines the geofeeds have.
    ///
    /// # Errors
    /// A sentence: a database cannot be read, or has changed since it was loaded.
    pub fn of(&self, address: IpAddr) -> Result<SubnetLocations, String> {
        let around = |name: &str, octets: Vec<u8>| GeoDatabase::parse_subnet(address, name, &octets);
        let mut databases = self.read(around)?;
        databases.extend(self.builtin.map(|table| table.load_database().restrict_to_subnet(address)));
        let geofeeds: Vec<Geofeed> =
            self.geofeeds.iter().map(|feed| feed.packed.extract_subnet(address)).collect();
        // Only what is around an address decides its place.
        let places = LocationTable::from_sources(&databases, &geofeeds);
        Ok(SubnetLocations::new(address, &places, |address| {
            lookup_in_each_source(&databases, &geofeeds, address)
        }))
    }

    /// The place of every address. Reads the databases whole.
    ///
    /// # Errors
    /// Those of [`Sources::of`].
    pub fn places(&self) -> Result<LocationTable, String> {
        let geofeeds: Vec<Geofeed> = self.geofeeds.iter().map(|feed| feed.packed.to_geofeed()).collect();
        let mut databases = self.read(GeoDatabase::parse)?;
        databases.extend(self.builtin.map(BuiltinTable::load_database));
        Ok(LocationTable::from_sources(&databases, &geofeeds))
    }

    /// The place of every address, if that takes no large database into memory: from the copy in the `state` directory, or else from
    /// small sources.
    pub fn cheap_places(&self, state: &Path) -> Option<LocationTable> {
        let numbers: Vec<u64> = self.databases.iter().map(|read| read.number).collect();
        let is_small = numbers.iter().all(|number| number & u64::from(u32::MAX) <= SMALL);
        let kept = kept::places(state, kept::geography_of(self.builtin, numbers, &self.geofeeds));
        kept.or_else(|| is_small.then(|| self.places().ok())?)
    }

    /// Whether the built-in country table is in use, so that most clients are located by country.
    pub fn is_by_country(&self) -> bool {
        self.builtin == Some(BuiltinTable::Countries)
    }

    /// The built-in table, if it is in use.
    pub fn builtin(&self) -> Option<BuiltinTable> {
        self.builtin
    }

    /// The checksums of all files, and the fingerprint of the region table if it is in use.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        let files = self.geofeeds.iter().map(|feed| &feed.read).chain(&self.databases);
        // The country table is omitted, because fleet members with earlier releases do not report it.
        let regions = self.builtin.filter(|table| *table == BuiltinTable::Regions);
        files.map(|read| read.number).chain(regions.map(BuiltinTable::fingerprint))
    }

    fn read(
        &self,
        database: impl Fn(&str, Vec<u8>) -> Result<GeoDatabase, DatabaseError>,
    ) -> Result<Vec<GeoDatabase>, String> {
        let _turn = lock_ignore_poison(&self.turn);
        let read = |known: &FileRead| {
            let (path, name) = (&known.path, known.path.to_string_lossy());
            let octets = whole(path).map_err(|error| format!("`{name}` cannot be read: {error}"))?;
            if FileRead::new(path, &octets) != *known {
                return Err(format!("`{name}` is newer than what is loaded: reload"));
            }
            unpacked(&name, octets)
                .and_then(|octets| database(&name, octets))
                .map_err(|error| error.to_string())
        };
        self.databases.iter().map(read).collect()
    }
}

impl FileRead {
    fn new(path: &Path, octets: &[u8]) -> FileRead {
        FileRead { path: path.to_owned(), number: FileRead::number(crc32fast::hash(octets), octets.len()) }
    }

    pub(super) fn number(crc: u32, octets: usize) -> u64 {
        u64::from(crc) << 32 | octets as u64 & u64::from(u32::MAX)
    }
}

fn octets(
    path: &SpannedValue<PathBuf>,
    disk: FileSystem<'_>,
    issues: &mut Vec<Diagnostic>,
) -> Option<Vec<u8>> {
    let read = (disk.read_file)(&path.value).map_err(|error| {
        let shown = path.value.to_string_lossy();
        let issue = Diagnostic::error(path.span.clone(), format!("`{shown}` cannot be read: {error}"));
        issues.push(issue.with_external_file(&shown));
    });
    read.ok()
}
