//! Reads the geolocation sources: GeoIP databases and geofeeds.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use super::archive::extract_database;
use super::disk::read_file;
use super::map_cache::{self, CachedDatabaseInfo, FileSignature};
use steerdns_config::diagnostic::{Diagnostic, SourceFile};
use steerdns_config::document::SpannedValue;
use steerdns_config::read::FileSystem;
use steerdns_config::server::GeoipConfig;
use steerdns_config::tables::csv;
use steerdns_config::text::archives::ArchiveFormat;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::steering::client::overlaps_unroutable;
use steerdns_core::topology::geo::compact_geofeed::CompactGeofeed;
use steerdns_core::topology::geo::database::{DatabaseError, GeoDatabase};
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::geofeed::Geofeed;
use steerdns_core::topology::geo::location::Prefix;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::sources::lookup_in_each_source;
use steerdns_core::topology::geo::subnet_locations::SubnetLocations;

/// Databases up to this size are cheap enough to read in full. A country database is smaller, and a city
/// database is far larger.
const MAX_SMALL_DATABASE_BYTES: u64 = 16 << 20;

/// The geolocation data of one load: GeoIP databases, the built-in table and geofeeds.
#[derive(Debug, Default)]
pub struct GeoData {
    /// The configured GeoIP databases.
    pub databases: Vec<GeoDatabase>,
    /// The built-in table, if in use. It is consulted after the databases.
    pub builtin: Option<BuiltinTable>,
    /// The configured geofeeds.
    pub geofeeds: Vec<Arc<LoadedGeofeed>>,
    /// The database files, including those that this load did not need to read.
    pub(super) database_files: Vec<FileChecksum>,
}

/// A parsed geofeed. It is reused as long as its file's contents are unchanged.
#[derive(Debug)]
pub struct LoadedGeofeed {
    pub(super) file: FileChecksum,
    /// The entries of the geofeed.
    pub packed: CompactGeofeed,
    /// The geofeed's prefixes that overlap special-purpose networks.
    pub(super) special_prefixes: Vec<Prefix>,
    /// Warnings about lines of the geofeed, stored without the source text.
    diagnostics: Vec<Diagnostic>,
}

/// The active geolocation sources, used for explanations. Geofeeds are held in memory, and databases are read
/// from their files on demand.
#[derive(Debug, Default)]
pub struct ActiveGeoSources {
    geofeeds: Vec<Arc<LoadedGeofeed>>,
    databases: Vec<FileChecksum>,
    builtin: Option<BuiltinTable>,
    /// Held while reading databases, because each takes as much memory as its file size.
    read_lock: Mutex<()>,
}

/// A file's path and a checksum of its contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChecksum {
    /// The file's path.
    pub path: PathBuf,
    /// The CRC-32 of the file's contents (upper 32 bits) and their length (lower 32 bits).
    #[serde(rename = "number")]
    pub checksum: u64,
}

impl GeoData {
    /// Creates the container for the data that locates client addresses, and records only which built-in
    /// GeoIP table `geoip` selects. The GeoIP databases and geofeeds are read into it later.
    pub(super) fn new(geoip: &GeoipConfig) -> GeoData {
        GeoData { builtin: geoip.active_builtin_table(), ..GeoData::default() }
    }

    /// Returns the locations within the /24 or /56 that contains `address`, and what each GeoIP database and
    /// geofeed says about them. `locations` is the [merged table](GeoData::build_location_table).
    pub fn lookup_vicinity(&self, address: IpAddr, locations: &LocationTable) -> SubnetLocations {
        let geofeeds: Vec<Geofeed> =
            self.geofeeds.iter().map(|feed| feed.packed.extract_subnet(address)).collect();
        let builtin = self.builtin.map(BuiltinTable::load_database);
        SubnetLocations::new(address, locations, |address| {
            lookup_in_each_source(self.databases.iter().chain(&builtin), &geofeeds, address)
        })
    }

    /// Merges the GeoIP databases, the built-in table and the geofeeds into one table from IP address to
    /// location.
    pub fn build_location_table(&self) -> LocationTable {
        let geofeeds: Vec<Geofeed> = self.geofeeds.iter().map(|feed| feed.packed.to_geofeed()).collect();
        let builtin = self.builtin.map(BuiltinTable::load_database);
        LocationTable::from_sources(self.databases.iter().chain(&builtin), &geofeeds)
    }

    /// Reads and parses the GeoIP databases that `geoip` lists into `self`, and adds failures to
    /// `diagnostics`. Returns each one's checksum, file metadata and build time, so that a later load can
    /// tell whether it has changed.
    pub(super) fn read_databases(
        &mut self,
        geoip: &GeoipConfig,
        file_system: FileSystem<'_>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Vec<CachedDatabaseInfo> {
        let mut records = Vec::new();
        for path in &geoip.databases {
            let signature = FileSignature::from_path(&path.value).ok(); // Taken first, so that a later change is detected.
            let Some(bytes) = read_source_file(path, file_system, diagnostics) else { continue };
            let file = FileChecksum::new(&path.value, &bytes);
            let (name, is_archive) = (path.value.to_string_lossy(), ArchiveFormat::detect(&bytes).is_some());
            match extract_database(&name, bytes).and_then(|bytes| GeoDatabase::parse(&name, bytes)) {
                Ok(database) => {
                    if is_archive {
                        let message = format!(
                            "`{name}` is an archive, which must be unpacked for every `explain` request"
                        );
                        let hint = "use the unpacked `.mmdb` file, so that `explain` takes only milliseconds";
                        diagnostics.push(Diagnostic::note(path.span.clone(), message).with_hint(hint));
                    }
                    records.push(CachedDatabaseInfo {
                        read: file,
                        signature,
                        built: database.info().build_epoch,
                    });
                    self.databases.push(database);
                }
                Err(error) => {
                    let diagnostic = Diagnostic::error(path.span.clone(), error.to_string());
                    diagnostics.push(diagnostic.with_external_file(&name));
                }
            }
        }
        records
    }

    /// Reads and parses the geofeed files (RFC 8805) that `geoip` lists into `self`, and adds their errors
    /// and warnings to `diagnostics`. Reuses those in `cached` whose files are unchanged.
    pub(super) fn read_geofeeds(
        &mut self,
        geoip: &GeoipConfig,
        file_system: FileSystem<'_>,
        cached: &[Arc<LoadedGeofeed>],
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        for path in &geoip.geofeeds {
            let Some(bytes) = read_source_file(path, file_system, diagnostics) else { continue };
            if let Some(kind) = csv::detect_undecodable(&bytes) {
                let name = path.value.to_string_lossy();
                diagnostics.push(
                    Diagnostic::error(path.span.clone(), format!("`{name}` {}", kind.error_message()))
                        .with_external_file(&name),
                );
                continue;
            }
            let file = FileChecksum::new(&path.value, &bytes);
            let feed = match cached.iter().find(|feed| feed.file == file) {
                Some(feed) => {
                    diagnostics.extend(feed.diagnostics_with_source(bytes));
                    Arc::clone(feed)
                }
                None => LoadedGeofeed::parse(file, bytes, diagnostics).into(),
            };
            self.geofeeds.push(feed);
        }
    }
}

impl LoadedGeofeed {
    /// Parses the contents of a geofeed file, and adds its warnings to `diagnostics`.
    fn parse(file: FileChecksum, bytes: Vec<u8>, diagnostics: &mut Vec<Diagnostic>) -> LoadedGeofeed {
        let source = SourceFile { path: file.path.to_string_lossy().into(), text: csv::decode_text(bytes) };
        let (feed, warnings) = steerdns_config::tables::geofeed::parse_geofeed(&Arc::new(source));
        let prefixes = feed.entries.iter().map(|entry| entry.prefix);
        let special = prefixes.filter(overlaps_unroutable).collect();
        let empty_source = Arc::new(SourceFile { path: Arc::default(), text: String::new() });
        let stored =
            warnings.iter().cloned().map(|diagnostic| diagnostic.with_source(&empty_source)).collect();
        diagnostics.extend(warnings);
        LoadedGeofeed {
            file,
            packed: CompactGeofeed::new(&feed),
            special_prefixes: special,
            diagnostics: stored,
        }
    }

    /// Returns the geofeed's warnings, with `bytes` (the file's contents) as their source text.
    fn diagnostics_with_source(&self, bytes: Vec<u8>) -> Vec<Diagnostic> {
        if self.diagnostics.is_empty() {
            return Vec::new();
        }
        let source =
            SourceFile { path: self.file.path.to_string_lossy().into(), text: csv::decode_text(bytes) };
        let source = Arc::new(source);
        self.diagnostics.iter().cloned().map(|diagnostic| diagnostic.with_source(&source)).collect()
    }
}

impl ActiveGeoSources {
    /// Retains the geolocation sources of a loaded configuration, for explaining answers later. Keeps the
    /// geofeeds in memory, but only the paths and checksums of the GeoIP databases.
    pub fn new(GeoData { geofeeds, database_files: files, builtin, .. }: GeoData) -> ActiveGeoSources {
        ActiveGeoSources { geofeeds, databases: files, builtin, read_lock: Mutex::default() }
    }

    /// Returns the locations within the /24 or /56 that contains `address`, and what each GeoIP database and
    /// geofeed says about them. The cost does not depend on the size of the geofeeds.
    ///
    /// # Errors
    /// Returns a message if a database cannot be read or has changed since it was loaded.
    pub fn lookup_vicinity(&self, address: IpAddr) -> Result<SubnetLocations, String> {
        let parse_around = |name: &str, bytes: Vec<u8>| GeoDatabase::parse_subnet(address, name, &bytes);
        let mut databases = self.read_databases(parse_around)?;
        databases.extend(self.builtin.map(|table| table.load_database().restrict_to_subnet(address)));
        let geofeeds: Vec<Geofeed> =
            self.geofeeds.iter().map(|feed| feed.packed.extract_subnet(address)).collect();
        // An address's location depends only on the entries around it.
        let locations = LocationTable::from_sources(&databases, &geofeeds);
        Ok(SubnetLocations::new(address, &locations, |address| {
            lookup_in_each_source(&databases, &geofeeds, address)
        }))
    }

    /// Builds the table that maps every IP address to a location, from the GeoIP databases and geofeeds in
    /// use. Reads the databases in full.
    ///
    /// # Errors
    /// Same as [`ActiveGeoSources::lookup_vicinity`].
    pub fn build_location_table(&self) -> Result<LocationTable, String> {
        let geofeeds: Vec<Geofeed> = self.geofeeds.iter().map(|feed| feed.packed.to_geofeed()).collect();
        let mut databases = self.read_databases(GeoDatabase::parse)?;
        databases.extend(self.builtin.map(BuiltinTable::load_database));
        Ok(LocationTable::from_sources(&databases, &geofeeds))
    }

    /// Returns the address-to-location table if that is possible without loading a large GeoIP database into
    /// memory: from the cache in `state_dir`, or else by merging small databases and the geofeeds.
    pub fn location_table_if_cheap(&self, state_dir: &Path) -> Option<LocationTable> {
        let checksums: Vec<u64> = self.databases.iter().map(|file| file.checksum).collect();
        let is_small =
            checksums.iter().all(|checksum| checksum & u64::from(u32::MAX) <= MAX_SMALL_DATABASE_BYTES);
        let cached = map_cache::read_cached_locations(
            state_dir,
            map_cache::geo_fingerprint_from_checksums(self.builtin, checksums, &self.geofeeds),
        );
        cached.or_else(|| is_small.then(|| self.build_location_table().ok())?)
    }

    /// Returns whether the built-in country table is in use, so that most clients are located only by
    /// country.
    pub fn uses_country_table(&self) -> bool {
        self.builtin == Some(BuiltinTable::Countries)
    }

    /// Returns which GeoIP table built into the program (countries or regions) is in use, if any.
    pub fn builtin(&self) -> Option<BuiltinTable> {
        self.builtin
    }

    /// Returns the checksums of the geofeed and GeoIP database files, followed by a hash of the built-in
    /// region-level GeoIP table if it is in use. Nameservers compare them to detect that they use different
    /// geolocation data.
    pub fn checksums(&self) -> impl Iterator<Item = u64> {
        let files = self.geofeeds.iter().map(|feed| &feed.file).chain(&self.databases);
        // The country table is omitted, because fleet members with earlier releases do not report it.
        let regions = self.builtin.filter(|table| *table == BuiltinTable::Regions);
        files.map(|file| file.checksum).chain(regions.map(BuiltinTable::fingerprint))
    }

    /// Reads and decompresses each GeoIP database file of the active configuration, and passes its path and
    /// bytes to `parse`. Fails if a file has changed since the configuration was loaded.
    fn read_databases(
        &self,
        parse: impl Fn(&str, Vec<u8>) -> Result<GeoDatabase, DatabaseError>,
    ) -> Result<Vec<GeoDatabase>, String> {
        let _guard = lock_ignore_poison(&self.read_lock);
        let read_database = |expected: &FileChecksum| {
            let (path, name) = (&expected.path, expected.path.to_string_lossy());
            let bytes = read_file(path).map_err(|error| format!("cannot read `{name}`: {error}"))?;
            if FileChecksum::new(path, &bytes) != *expected {
                return Err(format!("`{name}` has changed since it was loaded; run `steerdns reload`"));
            }
            extract_database(&name, bytes)
                .and_then(|bytes| parse(&name, bytes))
                .map_err(|error| error.to_string())
        };
        self.databases.iter().map(read_database).collect()
    }
}

impl FileChecksum {
    /// Computes the checksum of `bytes`, the contents of `path`, from their CRC-32 and length.
    fn new(path: &Path, bytes: &[u8]) -> FileChecksum {
        FileChecksum {
            path: path.to_owned(),
            checksum: FileChecksum::pack_checksum(crc32fast::hash(bytes), bytes.len()),
        }
    }

    /// Packs a CRC-32 and a file length into one checksum.
    pub(super) fn pack_checksum(crc: u32, len: usize) -> u64 {
        u64::from(crc) << 32 | len as u64 & u64::from(u32::MAX)
    }
}

/// Reads a geolocation source file. On failure, adds an error to `diagnostics` and returns `None`.
fn read_source_file(
    path: &SpannedValue<PathBuf>,
    file_system: FileSystem<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<Vec<u8>> {
    let result = (file_system.read_file)(&path.value).map_err(|error| {
        let name = path.value.to_string_lossy();
        let diagnostic = Diagnostic::error(path.span.clone(), format!("cannot read `{name}`: {error}"));
        diagnostics.push(diagnostic.with_external_file(&name));
    });
    result.ok()
}
