//! Reads the geolocation sources: GeoIP databases and geofeeds.

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use super::archive::extract_database;
use super::database_file::{DiskDatabase, FileChecksum};
use super::disk::{open_regular_file, read_file};
use super::map_cache::{CachedDatabaseInfo, FileSignature};
use super::request_tables::RequestTables;
use steerdns_config::diagnostic::{Diagnostic, SourceFile};
use steerdns_config::document::SpannedValue;
use steerdns_config::read::FileSystem;
use steerdns_config::server::GeoipConfig;
use steerdns_config::tables::csv;
use steerdns_config::text::file_kind::FileKind;
use steerdns_core::authority::impact::client_locations::ClientLocations;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::steering::client::overlaps_unroutable;
use steerdns_core::topology::geo::compact_geofeed::CompactGeofeed;
use steerdns_core::topology::geo::database::GeoDatabase;
use steerdns_core::topology::geo::embedded::{BuiltinTable, DecompressedTable};
use steerdns_core::topology::geo::geofeed::Geofeed;
use steerdns_core::topology::geo::location::Prefix;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::mmdb_file::RandomAccessFile;
use steerdns_core::topology::geo::sources::lookup_in_each_source;
use steerdns_core::topology::geo::subnet_locations::SubnetLocations;

/// Opens a GeoIP database on disk.
pub type OpenDatabaseFn<'a> = &'a dyn Fn(&Path) -> io::Result<File>;

/// The geolocation data of one load: GeoIP databases, the built-in table and geofeeds.
#[derive(Debug, Default)]
pub struct GeoData {
    /// The configured GeoIP databases. After a load with a map cache, they have only their metadata.
    pub databases: Vec<GeoDatabase>,
    /// The last source, for the address families of [`BuiltinUse`].
    pub(super) builtin: BuiltinTable,
    pub geofeeds: Vec<Arc<LoadedGeofeed>>,
    /// The database files, including those that this load did not need to read.
    pub(super) database_files: Vec<CachedDatabaseInfo>,
    /// `None` if they are not cached and the load could not read the databases.
    pub(super) request_tables: Option<Arc<RequestTables>>,
}

/// A parsed geofeed. It is reused as long as its file's contents are unchanged.
#[derive(Debug)]
pub struct LoadedGeofeed {
    pub(super) file: FileChecksum,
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
    databases: Vec<ActiveDatabase>,
    builtin: Option<BuiltinUse>,
    /// The built-in table, from the first explanation on.
    decompressed_builtin: OnceLock<DecompressedTable>,
    request_tables: Option<Arc<RequestTables>>,
}

/// A built-in table that is in use.
#[derive(Clone, Copy, Debug)]
struct BuiltinUse {
    table: BuiltinTable,
    /// Whether the table applies to IPv4, and to IPv6.
    families: [bool; 2],
}

impl BuiltinUse {
    /// The region table always applies, and the country table to the families that no database locates.
    fn new(table: BuiltinTable, databases: &[CachedDatabaseInfo]) -> Option<BuiltinUse> {
        let is_located = |family: usize| databases.iter().any(|database| database.located_families[family]);
        let families = [0, 1].map(|family| table == BuiltinTable::Regions || !is_located(family));
        families.contains(&true).then_some(BuiltinUse { table, families })
    }

    fn applies_to(self, address: IpAddr) -> bool {
        self.families[usize::from(address.is_ipv6())]
    }

    fn load_database(self) -> GeoDatabase {
        self.table.load_database().retain_families(self.families)
    }

    /// Returns whether the country table locates the IPv4 clients, which are the majority.
    fn is_by_country(self) -> bool {
        self.table == BuiltinTable::Countries && self.families[0]
    }
}

/// A database file of the active configuration.
#[derive(Debug)]
struct ActiveDatabase {
    info: CachedDatabaseInfo,
    /// The signature that the file had when its checksum was last computed, and whether the checksum matched.
    /// Locked while the file is read, because an archive is unpacked in memory.
    last_check: Mutex<Option<(FileSignature, bool)>>,
}

impl GeoData {
    /// Records only which built-in table `geoip` selects. Databases and geofeeds are read later.
    pub(super) fn new(geoip: &GeoipConfig) -> GeoData {
        GeoData { builtin: geoip.builtin, ..GeoData::default() }
    }

    /// Looks up the /24 or /56 of `address`. `locations` is the [merged
    /// table](GeoData::build_location_table).
    pub fn lookup_vicinity(&self, address: IpAddr, locations: &LocationTable) -> SubnetLocations {
        let geofeeds: Vec<Geofeed> =
            self.geofeeds.iter().map(|feed| feed.packed.extract_subnet(address)).collect();
        let builtin = self.builtin_use().filter(|builtin| builtin.applies_to(address));
        let builtin = builtin.map(BuiltinUse::load_database);
        SubnetLocations::new(address, locations, |address| {
            lookup_in_each_source(self.databases.iter().chain(&builtin), &geofeeds, address)
        })
    }

    /// Returns `None` if the databases replace the built-in table.
    pub fn builtin(&self) -> Option<BuiltinTable> {
        Some(self.builtin_use()?.table)
    }

    /// See [`ActiveGeoSources::uses_country_table`].
    pub(super) fn uses_country_table(&self) -> bool {
        self.builtin_use().is_some_and(BuiltinUse::is_by_country)
    }

    fn builtin_use(&self) -> Option<BuiltinUse> {
        BuiltinUse::new(self.builtin, &self.database_files)
    }

    pub fn build_location_table(&self) -> LocationTable {
        let geofeeds: Vec<Geofeed> = self.geofeeds.iter().map(|feed| feed.packed.to_geofeed()).collect();
        let builtin = self.builtin_use().map(BuiltinUse::load_database);
        LocationTable::from_sources(self.databases.iter().chain(&builtin), &geofeeds)
    }

    /// Builds the same table as [`GeoData::build_location_table`] in less memory, by moving the locations out
    /// of the databases.
    pub(super) fn take_location_table(&mut self) -> LocationTable {
        let geofeeds: Vec<Geofeed> = self.geofeeds.iter().map(|feed| feed.packed.to_geofeed()).collect();
        let builtin = self.builtin_use().into_iter().map(|builtin| builtin.load_database().take_locations());
        let databases = self.databases.iter_mut().map(GeoDatabase::take_locations);
        LocationTable::from_tables(databases.chain(builtin), &geofeeds)
    }

    /// Adds failures to `diagnostics`. Returns what a later load needs to tell whether each database has
    /// changed.
    pub(super) fn read_databases(
        &mut self,
        geoip: &GeoipConfig,
        file_system: FileSystem<'_>,
        open_database: Option<OpenDatabaseFn<'_>>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Vec<CachedDatabaseInfo> {
        let mut records = Vec::new();
        for path in &geoip.databases {
            let signature = FileSignature::from_path(&path.value).ok(); // Taken first, so that a later change is detected.
            let name = path.value.to_string_lossy();
            let on_disk = open_database.and_then(|open| DiskDatabase::new(open(&path.value).ok()?));
            let on_disk = on_disk.and_then(|file| Some((file.compute_checksum().ok()?, file)));
            let (file, is_archive, result) = if let Some((checksum, file)) = on_disk {
                (FileChecksum { path: path.value.clone(), checksum }, false, GeoDatabase::read(&name, &file))
            } else {
                let Some(bytes) = read_source_file(path, file_system, diagnostics) else { continue };
                (
                    FileChecksum::new(&path.value, &bytes),
                    matches!(FileKind::detect(&bytes), Some(FileKind::Gzip | FileKind::Tar)),
                    extract_database(&name, bytes).and_then(|bytes| GeoDatabase::parse(&name, bytes)),
                )
            };

            match result {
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
                        located_families: database.located_families(),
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

    /// Reuses the geofeeds in `cached` whose files are unchanged.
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
    pub(super) fn parse(
        file: FileChecksum,
        bytes: Vec<u8>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> LoadedGeofeed {
        let source = SourceFile { path: file.path.to_string_lossy().into(), text: csv::decode_text(&bytes) };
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
            SourceFile { path: self.file.path.to_string_lossy().into(), text: csv::decode_text(&bytes) };
        let source = Arc::new(source);
        self.diagnostics.iter().cloned().map(|diagnostic| diagnostic.with_source(&source)).collect()
    }
}

impl ActiveGeoSources {
    /// Keeps the geofeeds in memory, but only the paths and checksums of the databases.
    pub fn new(
        GeoData { geofeeds, database_files, builtin, request_tables, .. }: GeoData,
    ) -> ActiveGeoSources {
        let activate = |info: CachedDatabaseInfo| ActiveDatabase {
            last_check: Mutex::new(info.signature.clone().map(|signature| (signature, true))),
            info,
        };
        let builtin = BuiltinUse::new(builtin, &database_files);
        let databases = database_files.into_iter().map(activate).collect();
        ActiveGeoSources {
            geofeeds,
            databases,
            builtin,
            decompressed_builtin: OnceLock::new(),
            request_tables,
        }
    }

    /// Returns the locations within the /24 or /56 that contains `address`, and what each GeoIP database and
    /// geofeed says about them. The cost does not depend on the size of the geofeeds or of uncompressed
    /// databases.
    ///
    /// # Errors
    /// Returns a message if a database cannot be read or has changed since it was loaded.
    pub fn lookup_vicinity(&self, address: IpAddr) -> Result<SubnetLocations, String> {
        let databases = (0..self.databases.len()).map(|index| self.read_subnet(index, address));
        let mut databases = databases.collect::<Result<Vec<_>, _>>()?;
        if let Some(builtin) = self.builtin
            && builtin.applies_to(address)
        {
            let decompressed = self.decompressed_builtin.get_or_init(|| builtin.table.decompress());
            databases.push(decompressed.read_subnet(address));
        }
        let geofeeds: Vec<Geofeed> =
            self.geofeeds.iter().map(|feed| feed.packed.extract_subnet(address)).collect();
        // An address's location depends only on the entries around it.
        let locations = LocationTable::from_sources(&databases, &geofeeds);
        Ok(SubnetLocations::new(address, &locations, |address| {
            lookup_in_each_source(&databases, &geofeeds, address)
        }))
    }

    /// Returns the country and grid cell of every client, without reading a database.
    ///
    /// # Errors
    /// Returns a message if they cannot be read from the map cache.
    pub fn client_locations(&self) -> Result<ClientLocations, String> {
        let locations = self.request_tables()?.read_client_locations();
        locations.map_err(|error| {
            format!("cannot read the client locations from the map cache ({error}); restart the server")
        })
    }

    /// Returns whether most clients are located only by the built-in country table.
    pub fn uses_country_table(&self) -> bool {
        self.builtin.is_some_and(BuiltinUse::is_by_country)
    }

    pub fn builtin(&self) -> Option<BuiltinTable> {
        Some(self.builtin?.table)
    }

    /// Returns the checksums of the geofeed and GeoIP database files, followed by a hash of the built-in
    /// region-level GeoIP table if it is in use. Nameservers compare them to detect that they use different
    /// geolocation data.
    pub fn checksums(&self) -> impl Iterator<Item = u64> {
        let files = self
            .geofeeds
            .iter()
            .map(|feed| &feed.file)
            .chain(self.databases.iter().map(|database| &database.info.read));
        // The country table is omitted, because fleet members with earlier releases do not report it.
        let regions = self.builtin().filter(|table| *table == BuiltinTable::Regions);
        files.map(|file| file.checksum).chain(regions.map(BuiltinTable::fingerprint))
    }

    fn request_tables(&self) -> Result<&RequestTables, &'static str> {
        let missing =
            "the GeoIP data is missing from the map cache; fix the databases, and run `steerdns reload`";
        self.request_tables.as_deref().ok_or(missing)
    }

    /// Reads the /24 or /56 of `address` from the database with this index. Fails if its file has changed since
    /// the configuration was loaded.
    fn read_subnet(&self, index: usize, address: IpAddr) -> Result<GeoDatabase, String> {
        let ActiveDatabase { info, last_check } = &self.databases[index];
        let path = &info.read.path;
        let name = info.read.path.to_string_lossy();
        let read_error = |error: io::Error| format!("cannot read `{name}`: {error}");
        let mut last_check = lock_ignore_poison(last_check);
        // Opened first, so that a file that replaces it afterward is not read unchecked.
        let file = open_regular_file(path).map_err(read_error)?;
        let signature = FileSignature::from_path(path).map_err(read_error)?;
        let is_unchanged = match (&*last_check, &info.signature) {
            (Some((checked, is_unchanged)), _) if *checked == signature => *is_unchanged,
            (_, Some(loaded)) if loaded.has_other_contents(&signature) => false,
            _ => last_check.insert((signature, info.verify_checksum().map_err(read_error)?)).1,
        };
        if !is_unchanged {
            return Err(format!("`{name}` has changed since it was loaded; run `steerdns reload`"));
        }
        let tables = self.request_tables()?;
        let read = |file: &dyn RandomAccessFile| {
            tables.with_record_table(index, |records| GeoDatabase::read_subnet(&name, file, records, address))
        };
        let database = match DiskDatabase::new(file) {
            Some(file) => read(&file),
            None => {
                extract_database(&name, read_file(path).map_err(read_error)?).and_then(|bytes| read(&bytes))
            }
        };
        database.map_err(|error| error.to_string())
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
