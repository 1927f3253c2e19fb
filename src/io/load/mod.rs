//! Loads all files that steerdns.toml references and compiles them into a `Plan`.
//!
//! ```text
//! config::read (TOML, master files, RTT tables) -> linked configuration      \
//! GeoIP databases, geofeeds                     -> GeoData -> LocationTable -> Plan -> expectations
//! ```
//! A server caches its compiled maps and location table between loads: see [`map_cache`].

mod archive;
mod cache_file;
mod cluster_countries;
mod database_file;
pub mod disk;
pub mod emptied_files;
mod expectations;
pub mod file_stamps;
pub mod geo_data;
pub mod lint_builtin_geoip;
pub mod lint_conntrack;
mod lint_ipv6;
mod lint_location;
mod lint_no_effect;
pub mod lint_permissions;
pub mod location_source;
pub mod map_cache;
mod maps;
mod parse_cache;
mod request_tables;
mod zones;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::disk::{local_file_system, open_regular_file, read_file};
use self::emptied_files::FileEmptiness;
use self::expectations::{ExpectationResults, check_expectations};
use self::file_stamps::FileStamps;
use self::geo_data::{GeoData, OpenDatabaseFn};
use self::lint_location::GeolocationBasis;
use self::lint_no_effect::{lint_ineffective_settings, note_unmatched_carrier_rows, note_unmatched_codes};
use self::map_cache::{CachedDatabaseInfo, MapCache, MapCacheUpdate, request_table_paths};
use self::maps::{LoadedMaps, MapLoader};
use self::request_tables::RequestTables;
use steerdns_config::diagnostic::{Diagnostic, Severity, SourceFile, has_errors};
use steerdns_config::read::{FileSystem, NO_COMMIT_HINT, SecretFiles, parent_directory, read_server_files};
use steerdns_config::server::ServerConfig;
use steerdns_config::server::git::{CURRENT_LINK, GitConfig};
use steerdns_config::tables::rtt;
use steerdns_config::text::file_kind::FileKind;
use steerdns_config::validate::ValidatedConfig;
use steerdns_core::authority::plan::input::PlanInput;
use steerdns_core::authority::plan::router::{MapSpec, build_maps, collect_map_specs};
use steerdns_core::authority::plan::{Plan, UnmappedPlan};
use steerdns_core::dns::zone::tree::RrsetTooLargeError;
use steerdns_core::observability::alert::condition::evaluate::DatabaseBuildDate;
use steerdns_core::observability::alert::condition::file_faults::FileFault;
use steerdns_core::observability::alert::delivery::receiver::AlertingConfig;
use steerdns_core::observability::eviction::hook::EvictionHook;
use steerdns_core::steering::compile::PolicyMap;
use steerdns_core::steering::map_sharing::PolicyMapInput;
use steerdns_core::steering::rules::Policy;
use steerdns_core::topology::cluster::{ClusterId, Inventory};
use steerdns_core::topology::geo::database::GeoDatabase;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::prefix_map::PrefixMap;

/// A loaded and compiled configuration.
#[derive(Debug)]
pub struct LoadedConfig {
    pub server: ServerConfig,
    pub plan: Plan,
    /// The geolocation data. Its databases are large and only needed to explain answers, so a server stores
    /// [`ActiveGeoSources`](geo_data::ActiveGeoSources) instead. The databases are absent if
    /// [`ConfigLoader::map_cache`] made reading them unnecessary.
    pub geo_data: GeoData,
    /// Warnings and notes.
    pub diagnostics: Vec<Diagnostic>,
    /// The results of evaluating the operator's expectations.
    pub expectations: ExpectationResults,
    pub timings: LoadTimings,
    /// Who receives alerts, and when.
    pub alerts: AlertingConfig,
    /// The hooks that disconnect the clients of drained or failed nodes.
    pub eviction_hooks: Vec<Arc<EvictionHook>>,
    /// The names and build times of the GeoIP databases.
    pub databases: Vec<DatabaseBuildDate>,
    /// The location table merged from [`LoadedConfig::geo_data`]. It is large, so it is `None` when a map
    /// cache is used, as in a server.
    pub locations: Option<LocationTable>,
    /// Identifies the sources of the location table.
    pub geo_fingerprint: u64,
    /// Work to run after the load, if a map cache is used.
    pub cache_update: Option<MapCacheUpdate>,
    /// Third-party files that were unusable and were replaced by their earlier contents. Filled in by the
    /// caller.
    pub unusable_files: Vec<FileFault>,
    /// Which of the operator's files were non-empty.
    pub emptiness: FileEmptiness,
    pub rtt_tables: Vec<PathBuf>,
}

impl LoadedConfig {
    /// The error holds the failed expectations and all warnings.
    pub fn require_expectations_met(mut self) -> Result<LoadedConfig, Vec<Diagnostic>> {
        if self.expectations.failures.is_empty() {
            return Ok(self);
        }
        self.diagnostics.append(&mut self.expectations.failures);
        Err(self.diagnostics)
    }

    /// Rejects the configuration if a file is now empty although it `had_content`. The error also holds all
    /// warnings.
    pub fn reject_emptied_files(
        mut self,
        had_content: impl Fn(&Path) -> bool,
    ) -> Result<LoadedConfig, Vec<Diagnostic>> {
        let mut emptied = self.emptiness.report_emptied_files(had_content);
        if emptied.is_empty() {
            return Ok(self);
        }
        emptied.append(&mut self.diagnostics);
        Err(emptied)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadTimings {
    /// Reading and linking the configuration and zone files.
    pub reading: Duration,
    /// Reading GeoIP databases and geofeeds.
    pub geo_data: Duration,
    /// Compiling policies and zones.
    pub compiling: Duration,
}

/// The parameters for loading all files that steerdns.toml references: `ConfigLoader { working_copy,
/// ..ConfigLoader::new(config_path) }.load()`.
#[derive(Clone, Copy)]
pub struct ConfigLoader<'a> {
    pub config_path: &'a Path,
    /// The working copy to read repository files from, or `None` for the active one.
    pub working_copy: Option<&'a Path>,
    /// Finds the active working copy.
    pub find_active_copy: &'a dyn Fn(&GitConfig) -> Option<PathBuf>,
    pub file_system: FileSystem<'a>,
    pub secret_files: SecretFiles,
    /// Opens the GeoIP databases, if they are on the local disk. With `None`, each is read into memory in full
    /// from `file_system`.
    pub open_database: Option<OpenDatabaseFn<'a>>,
    /// Maps and locations from earlier loads, which this load reuses instead of compiling or reading them:
    /// see [`map_cache`].
    pub map_cache: Option<&'a Arc<MapCache>>,
    /// Supplies maps and locations to a command that loads two configurations. Ignored with a map cache.
    pub earlier_load: Option<EarlierLoad<'a>>,
    /// Whether to assume that the GeoIP databases are unchanged since they were last read, provided that
    /// their maps are cached.
    pub assume_databases_unchanged: bool,
    /// Modifies the linked configuration before it is compiled.
    pub adjust: &'a dyn Fn(&mut ValidatedConfig),
    /// Receives a plan like that of [`ConfigLoader::load_without_geo_data`] before the geolocation data is read. It shares
    /// its compiled zones with the final plan.
    pub on_early_plan: Option<EarlyPlanFn<'a>>,
}

/// The parts of a [`LoadedConfig`] that another load with the same geolocation sources can reuse.
#[derive(Clone, Copy)]
pub struct EarlierLoad<'a> {
    pub plan: &'a Plan,
    pub locations: &'a LocationTable,
    pub geo_fingerprint: u64,
}

pub type EarlyPlanFn<'a> = &'a dyn Fn(&ServerConfig, Plan);

/// The result of a server's load, successful or not, and the files that it read.
#[derive(Debug)]
pub struct TrackedLoad {
    /// The compiled configuration, or all errors and warnings.
    pub result: Result<LoadedConfig, Vec<Diagnostic>>,
    /// The files and directories that the load read.
    pub stamps: FileStamps,
}

/// How many times a load is attempted if files change while they are being read.
const MAX_LOAD_ATTEMPTS: usize = 3;

impl<'a> ConfigLoader<'a> {
    /// Reads from the local file system. If zones come from a git repository, reads them from the working
    /// copy of the active commit.
    pub fn new(config_path: &'a Path) -> ConfigLoader<'a> {
        ConfigLoader {
            find_active_copy: &resolve_active_copy,
            open_database: Some(&open_regular_file),
            ..ConfigLoader::from_file_system(local_file_system(), config_path)
        }
    }

    /// Reads all files through `file_system`, and does not look for a working copy of the configured git
    /// repository.
    pub fn from_file_system(file_system: FileSystem<'a>, config_path: &'a Path) -> ConfigLoader<'a> {
        let find_active_copy = &|_: &GitConfig| None;
        let adjust = &|_: &mut ValidatedConfig| {};
        ConfigLoader {
            config_path,
            working_copy: None,
            find_active_copy,
            file_system,
            secret_files: SecretFiles::Read,
            open_database: None,
            map_cache: None,
            earlier_load: None,
            assume_databases_unchanged: false,
            adjust,
            on_early_plan: None,
        }
    }

    /// Reads and compiles the configuration. The error holds all errors and warnings.
    pub fn load(self) -> Result<LoadedConfig, Vec<Diagnostic>> {
        let ConfigLoader { file_system, map_cache: cache, .. } = self;
        let started_at = Instant::now();
        let ((validated, mut diagnostics), emptiness) =
            FileEmptiness::record_reads(file_system, |recording_fs| {
                ConfigLoader { file_system: recording_fs, ..self }.read_and_link_with(file_system)
            });
        let linked_at = Instant::now();

        let mut validated = validated.ok_or_else(|| std::mem::take(&mut diagnostics))?;
        (self.adjust)(&mut validated);
        // Only its digests are needed from here on.
        drop(std::mem::take(&mut validated.effective_settings));
        let ValidatedConfig {
            server,
            mut parts,
            expectations,
            ambiguities,
            alerts,
            eviction_hooks,
            spans,
            rtt_tables,
            ..
        } = validated;

        parts.previous_orders = cache.map(|cache| cache.node_orders()).unwrap_or_default();
        let wanted = collect_map_specs(&parts);
        let unmapped = compile_zones(&wanted, &mut parts);
        if let (Some(on_early_plan), Ok(unmapped)) = (self.on_early_plan, &unmapped)
            && !has_errors(&diagnostics)
            && let Some(plan) = without_geo_data(unmapped.clone(), &wanted, &parts)
        {
            on_early_plan(&server, plan);
        }
        let zones_time = linked_at.elapsed();

        let needs_locations = expectations.iter().any(|raw| {
            raw.expectation.needs_geolocation()
                || parts.policies.iter().any(|policy| raw.expectation.may_see_trouble(policy))
        });
        let mut geo_data = GeoData::new(&server.geoip);
        let cached_geofeeds = cache.map_or(vec![], |cache| cache.geofeeds());
        geo_data.read_geofeeds(&server.geoip, file_system, &cached_geofeeds, &mut diagnostics);
        parts.geofeed_prefixes =
            geo_data.geofeeds.iter().flat_map(|feed| &feed.special_prefixes).copied().collect();
        cluster_countries::assign_countries(&mut parts.inventory, &geo_data);

        let map_loader =
            MapLoader { loader: self, server: &server, specs: &wanted, parts: &parts, needs_locations };
        let from_cache = map_loader.load_from_cache(&mut geo_data);
        let is_cached = from_cache.is_some();
        let loaded_maps =
            from_cache.or_else(|| map_loader.load_from_databases(&mut geo_data, &mut diagnostics));
        let (Some(loaded_maps), false) = (loaded_maps, has_errors(&diagnostics)) else {
            return Err(diagnostics);
        };
        let LoadedMaps { maps, databases, geo_fingerprint: fingerprint, mut locations, compile_start } =
            loaded_maps;

        let mut plan = unmapped.map(|plan| plan.with_maps(maps)).map_err(|too_large| {
            diagnostics.push(Diagnostic::global_error(too_large.to_string()));
            std::mem::take(&mut diagnostics)
        })?;
        // The plan was started before the geofeeds were read.
        cluster_countries::assign_countries(&mut plan.inventory, &geo_data);
        let plan = Arc::new(plan);

        lint_ineffective_settings(&plan, &spans, &mut diagnostics);
        lint_ipv6::note_uneven_ipv6(&plan, &spans, &mut diagnostics);
        // A server only has the location table when its cached maps are outdated, so it would emit this note
        // on some reloads but not on others.
        if let (None, Some(locations)) = (cache, &locations) {
            let is_by_country = geo_data.uses_country_table();
            let geoip_source =
                if is_by_country { GeolocationBasis::Registries } else { GeolocationBasis::Databases };
            note_unmatched_codes(&plan, &spans, locations, &mut diagnostics);
            diagnostics.extend(note_unmatched_carrier_rows(&plan, &spans, locations));
            cluster_countries::lint_countries(&plan, &spans, &geo_data, locations, &mut diagnostics);
            lint_location::lint_cluster_locations(
                &plan.inventory,
                &spans,
                (locations, geoip_source),
                &mut diagnostics,
            );
        }
        let mut results = check_expectations(&plan, &expectations, locations.as_ref(), &mut diagnostics);
        results.failures.extend(ambiguities);
        results.failures.extend_from_slice(&server.reload_errors);

        let plan = Arc::into_inner(plan).expect("all snapshots should have released the plan");
        let timings = LoadTimings {
            reading: linked_at - started_at,
            geo_data: compile_start - linked_at - zones_time,
            compiling: zones_time + compile_start.elapsed(),
        };
        let build_times = databases.iter().map(CachedDatabaseInfo::build_info).collect();

        let shared_locations =
            if cache.is_some() { locations.take() } else { locations.clone() }.map(Arc::new);
        if let (false, Some(locations)) = (is_cached, &shared_locations) {
            let paths = request_table_paths(&server.state, fingerprint, databases.len());
            let records = geo_data.databases.iter_mut().map(GeoDatabase::take_record_table);
            geo_data.request_tables = Some(RequestTables::new(paths, Arc::clone(locations), records).into());
        }

        let cache_update = cache.map(|cache| {
            cache.set_active(&plan, &geo_data);
            MapCacheUpdate {
                cache: Arc::clone(cache),
                state_dir: server.state.clone(),
                maps: plan.maps.clone(),
                databases,
                geo_fingerprint: fingerprint,
                locations: shared_locations,
                request_tables: geo_data.request_tables.clone(),
                needs_verification: is_cached && !self.assume_databases_unchanged,
            }
        });

        let emptiness = emptiness.normalize_paths(server.working_copy.as_deref(), &diagnostics);
        Ok(LoadedConfig {
            server,
            plan,
            geo_data,
            diagnostics,
            expectations: results,
            timings,
            alerts,
            eviction_hooks,
            databases: build_times,
            locations,
            geo_fingerprint: fingerprint,
            cache_update,
            unusable_files: Vec::new(),
            emptiness,
            rtt_tables,
        })
    }

    /// Like [`ConfigLoader::load`], but also records the files and directories that were read.
    pub fn load_tracked(self) -> TrackedLoad {
        let (result, mut stamps) = self.track_reads(|loader| loader.load());
        // Include the databases that did not need to be read.
        let databases = result.iter().flat_map(|result| &result.server.geoip.databases);
        databases.for_each(|path| stamps.record_file(&path.value));
        stamps.record_git_heads();
        TrackedLoad { result, stamps }
    }

    /// Like [`ConfigLoader::load_tracked`], but retries if files change during the load and fails if they
    /// keep changing, so that it never mixes versions.
    pub fn load_consistent(self) -> TrackedLoad {
        let is_unchanged = |attempt: &TrackedLoad| attempt.stamps.rescan() == attempt.stamps;
        if let Some(attempt) = (1..MAX_LOAD_ATTEMPTS).map(|_| self.load_tracked()).find(is_unchanged) {
            return attempt;
        }
        let mut attempt = self.load_tracked();
        let current = attempt.stamps.rescan();
        if let (Ok(_), Some(path)) = (&attempt.result, current.first_changed_path(&attempt.stamps)) {
            let message = format!(
                "`{}` changed while the configuration was being read; gave up after \
                 {MAX_LOAD_ATTEMPTS} attempts",
                path.display()
            );
            attempt.result = Err(vec![
                Diagnostic::global_error(message).with_hint("reload after all files have been written"),
            ]);
        }
        attempt
    }

    /// Calls `result` with a copy of this loader that records which files and directories are read.
    fn track_reads<T>(self, result: impl FnOnce(ConfigLoader<'_>) -> T) -> (T, FileStamps) {
        let stamps = RefCell::new(FileStamps::default());
        let read_file = |path: &Path| {
            stamps.borrow_mut().record_file(path);
            (self.file_system.read_file)(path)
        };
        let list_dir = |directory: &Path| {
            let names = (self.file_system.list_dir)(directory);
            stamps.borrow_mut().record_directory(directory, names.as_deref().ok());
            names
        };
        let open_database = self.open_database.map(|open| {
            let stamps = &stamps;
            move |path: &Path| {
                stamps.borrow_mut().record_file(path);
                open(path)
            }
        });
        let result = result(ConfigLoader {
            open_database: open_database.as_ref().map(|open| open as OpenDatabaseFn<'_>),
            file_system: FileSystem { read_file: &read_file, list_dir: &list_dir },
            ..self
        });
        (result, stamps.into_inner())
    }
}

/// Resolves the `current` symlink to the checkout of the git commit being served. Called once for the whole
/// configuration load.
fn resolve_active_copy(git: &GitConfig) -> Option<PathBuf> {
    fs::canonicalize(git.directory.join(CURRENT_LINK)).ok()
}

/// Returns the directory of a steerdns.toml with `[git]`, if that is a clone with the zones, and no commit has been fetched.
pub fn find_clone(config_path: &Path) -> Option<PathBuf> {
    let (server, _) = read_server_config_lenient(config_path).ok()?;
    let is_fetched = server.git?.value.directory.join(CURRENT_LINK).exists();
    let directory = parent_directory(config_path);
    let is_clone = directory.join(".git").exists() && directory.join(server.zones.value).is_dir();
    (is_clone && !is_fetched).then(|| directory.to_owned())
}

/// Validates the local files of a server whose Git repository has not been fetched yet, and adds a note that
/// says so. Returns `None` for any other configuration, including one whose state directory is unreadable.
pub fn check_before_first_fetch(config_path: &Path) -> Option<(ServerConfig, Vec<Diagnostic>)> {
    let (server, mut diagnostics) = read_server_files(config_path, local_file_system());
    let server = server?;
    let git = server.git.as_ref()?;
    if !matches!(git.value.directory.join(CURRENT_LINK).try_exists(), Ok(false)) {
        return None;
    }
    let message = "the Git repository has not been fetched yet, so its zones were not checked";
    let note = Diagnostic::note(git.span.clone(), message).with_hint(NO_COMMIT_HINT);
    diagnostics.push(Diagnostic { code: Some("not_fetched"), ..note });
    diagnostics.extend_from_slice(&server.reload_errors);
    Some((server, diagnostics))
}

/// All files that a server needs except GeoIP databases, including those that only git and the listeners
/// read. They are read and linked, but not compiled.
#[derive(Debug)]
pub struct ConfigFileSet {
    pub server: ServerConfig,
    /// The contents of each file.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
    /// The files that steerdns.toml names but that cannot be read, except for the listeners' certificates and keys.
    pub unreadable: Vec<PathBuf>,
}

/// The keys of steerdns.toml whose paths are directories or sockets.
const NON_FILE_KEYS: [&str; 4] = ["zones", "state", "git.directory", "dnstap.socket"];

/// The clusters, policies and location table that learning from logs requires.
#[derive(Debug)]
pub struct LoadedTopology {
    pub inventory: Inventory,
    /// The location table merged from all sources.
    pub locations: LocationTable,
    pub policies: Vec<Policy>,
}

impl ConfigLoader<'_> {
    /// Loads what a command needs to generate an RTT table. RTT tables may be missing or invalid, because a
    /// new one is about to be written: a redirection such as `>geoip/rtt.csv` has already truncated it.
    pub fn load_topology(mut self) -> Result<LoadedTopology, Vec<Diagnostic>> {
        self.secret_files = SecretFiles::Skip;
        let (mut validated, mut diagnostics) = self.read_and_link();
        let errors = diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Error);
        let broken: Option<Vec<PathBuf>> =
            errors.map(|diagnostic| Some(PathBuf::from(&**diagnostic.external_file.as_ref()?))).collect();
        if let (None, Some(broken)) = (&validated, broken) {
            let read_file = |path: &Path| match broken.iter().any(|broken| broken == path) {
                true => Ok(rtt::format_rtt_table(&[], &[]).into_bytes()),
                false => (self.file_system.read_file)(path),
            };
            let file_system = FileSystem { read_file: &read_file, list_dir: self.file_system.list_dir };
            (validated, diagnostics) = ConfigLoader { file_system, ..self }.read_and_link();
        }
        let ValidatedConfig { server, parts, .. } =
            validated.ok_or_else(|| std::mem::take(&mut diagnostics))?;
        let mut geo_data = GeoData::new(&server.geoip);
        geo_data.read_geofeeds(&server.geoip, self.file_system, &[], &mut diagnostics);
        geo_data.read_databases(&server.geoip, self.file_system, self.open_database, &mut diagnostics);
        if has_errors(&diagnostics) {
            return Err(diagnostics);
        }
        Ok(LoadedTopology {
            inventory: parts.inventory,
            locations: geo_data.build_location_table(),
            policies: parts.policies,
        })
    }

    /// Reads, validates and links the configuration, and returns the contents of its files.
    pub fn read_referenced_files(self) -> Result<ConfigFileSet, Vec<Diagnostic>> {
        let files = RefCell::<BTreeMap<PathBuf, Vec<u8>>>::default();
        let read_file = |path: &Path| {
            let bytes = (self.file_system.read_file)(path)?;
            files.borrow_mut().insert(path.to_owned(), bytes.clone());
            Ok(bytes)
        };
        let file_system = FileSystem { read_file: &read_file, list_dir: self.file_system.list_dir };
        let (validated, mut diagnostics) =
            ConfigLoader { file_system, ..self }.read_and_link_with(self.file_system);
        let server = validated.ok_or_else(|| std::mem::take(&mut diagnostics))?.server;
        GeoData::default().read_geofeeds(&server.geoip, file_system, &[], &mut diagnostics);

        // Some files are read only by Git or by the fleet, which report their own errors.
        let text = String::from_utf8_lossy(&read_file(self.config_path).unwrap_or_default()).into_owned();
        let source = SourceFile { path: self.config_path.to_string_lossy().into(), text };
        let mut unreadable = Vec::new();
        for (key, path) in steerdns_config::read::list_server_paths(&source) {
            let is_file = !NON_FILE_KEYS.contains(&key.as_str())
                && !matches!(&*key, "https.certificate" | "https.key" | "admin.certificate" | "admin.key");
            if is_file && read_file(&path).is_err() {
                unreadable.push(path);
            }
        }

        // Only the listeners read these files. A certificate is useless without its key.
        for (_, _, identity) in server.tls_identities() {
            if (file_system.read_file)(&identity.certificate).is_ok() {
                let _ = read_file(&identity.key).and_then(|_| read_file(&identity.certificate));
            }
        }
        if has_errors(&diagnostics) {
            Err(diagnostics)
        } else {
            Ok(ConfigFileSet { server, files: files.into_inner(), unreadable })
        }
    }

    /// Like [`ConfigLoader::read_referenced_files`], but retries if files change while they are being read,
    /// and fails if they keep changing.
    pub fn read_referenced_files_consistent(self) -> Result<ConfigFileSet, Vec<Diagnostic>> {
        for _ in 0..MAX_LOAD_ATTEMPTS {
            let (result, mut stamps) = self.track_reads(|loader| loader.read_referenced_files());
            stamps.record_git_heads();
            if stamps.rescan() == stamps {
                return result;
            }
        }
        let message = format!(
            "configuration files changed while they were being read; gave up after \
             {MAX_LOAD_ATTEMPTS} attempts"
        );
        Err(vec![Diagnostic::global_error(message).with_hint("try again after all files have been written")])
    }
}

/// Reads only steerdns.toml, which gives the directories of the server's other files.
pub fn read_server_config(config_path: &Path) -> Result<ServerConfig, Vec<Diagnostic>> {
    let (server, diagnostics) = read_server_config_lenient(config_path)?;
    if has_errors(&diagnostics) { Err(diagnostics) } else { Ok(server) }
}

/// Parses as much of steerdns.toml as possible. Fails only if it cannot be read at all, or is another kind of
/// file.
pub fn read_server_config_lenient(
    config_path: &Path,
) -> Result<(ServerConfig, Vec<Diagnostic>), Vec<Diagnostic>> {
    let path = config_path.display();
    let bytes = read_file(config_path).map_err(|error| {
        vec![Diagnostic::global_error(match error.kind() {
            io::ErrorKind::NotFound => {
                format!("`{path}` does not exist; use `--config FILE` to specify another path")
            }
            _ => format!("cannot read `{path}`: {error}"),
        })]
    })?;
    if let Some(kind) = FileKind::detect(&bytes) {
        return Err(vec![Diagnostic::global_error(format!("`{path}` {}", kind.error_message()))]);
    }
    let mut diagnostics = Vec::new();
    let text = String::from_utf8(bytes).unwrap_or_else(|error| {
        diagnostics.push(Diagnostic::global_error(format!("`{path}` is not valid UTF-8 text")));
        String::from_utf8_lossy(error.as_bytes()).into_owned()
    });
    let source = Arc::new(SourceFile { path: config_path.to_string_lossy().into(), text });
    let server = steerdns_config::server::parse_server_config(&source, &mut diagnostics);
    Ok((server, diagnostics))
}

/// Reads steerdns.toml and the files that the alert settings reference. The server settings include this
/// server's name.
pub fn read_alert_config(config_path: &Path) -> Result<(AlertingConfig, ServerConfig), Vec<Diagnostic>> {
    let server = read_server_config(config_path)?;
    let mut diagnostics = Vec::new();
    let settings =
        steerdns_config::server::alerts::resolve_alerts(&server.alert, &read_file, &mut diagnostics);
    if has_errors(&diagnostics) { Err(diagnostics) } else { Ok((settings, server)) }
}

impl ConfigLoader<'_> {
    /// Compiles without GeoIP databases and geofeeds, so all clients of a policy get the same cluster. That is
    /// enough to answer names that are not steered by location. Returns `None` if a file has an error.
    pub fn load_without_geo_data(self) -> Option<(ServerConfig, Plan)> {
        let (validated, diagnostics) = self.read_and_link();
        if has_errors(&diagnostics) {
            return None;
        }
        let validated = validated?;
        let ValidatedConfig { server, mut parts, .. } = validated;
        let wanted = collect_map_specs(&parts);
        let unmapped = compile_zones(&wanted, &mut parts).ok()?;
        Some((server, without_geo_data(unmapped, &wanted, &parts)?))
    }
}

/// Compiles everything except the maps. Takes the zones out of `parts`, and leaves what the maps are built
/// from.
fn compile_zones(wanted: &[MapSpec], parts: &mut PlanInput) -> Result<UnmappedPlan, RrsetTooLargeError> {
    let zones = std::mem::take(&mut parts.zones);
    UnmappedPlan::new(wanted.to_vec(), PlanInput { zones, ..parts.clone() })
}

/// Completes a plan with maps that send all clients to the same cluster.
fn without_geo_data(plan: UnmappedPlan, wanted: &[MapSpec], parts: &PlanInput) -> Option<Plan> {
    let everywhere = PrefixMap::new_zeroed();
    let one_list = |_, spec: PolicyMapInput<'_>| {
        Some(PolicyMap::single_cluster(ClusterId(0), spec.policy.spread, &everywhere).into())
    };
    Some(plan.with_maps(build_maps(wanted, parts, 0, one_list)?))
}
