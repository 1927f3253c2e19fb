//! Loads all files that steerdns.toml names, and compiles them into a Plan.
//!
//! ```text
//! files::read (TOML, master files, RTT tables) -> Linked   \
//! GeoIP databases, geofeeds                    -> Geography -> Places -> Plan -> what operators expect of it: expected
//! ```
//! A server keeps its maps and places, and finds them again: see [`kept`].
#![allow(clippy::disallowed_methods)] // This is the shell that reads.

pub mod builtin_notes;
pub mod contents;
pub mod disk;
mod expected;
pub mod geography;
pub mod kept;
mod misplaced;
mod no_effect;
pub mod open_secrets;
mod parsed;
pub mod seen;
mod unpack;
mod zones;

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::contents::Contents;
use self::disk::{disk, whole};
use self::expected::{Expected, judged};
use self::geography::Geography;
use self::kept::{KeptMaps, KnownDatabase, Upkeep};
use self::misplaced::LocatedBy;
use self::no_effect::warn;
use self::seen::Seen;
use crate::files;
use crate::files::diagnostic::{Diagnostic, Severity, SourceFile, has_errors};
use crate::files::read::FileSystem;
use crate::files::server::ServerConfig;
use crate::files::server::git::{CURRENT_LINK, GitConfig};
use crate::files::tables::rtt;
use crate::files::validate::ValidatedConfig;
use crate::insight::alert::evaluate::DatabaseBuildDate;
use crate::insight::alert::file_faults::FileFault;
use crate::insight::alert::receiver::AlertingConfig;
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::embedded::BuiltinTable;
use crate::places::geo::location_table::LocationTable;
use crate::places::geo::prefix_map::PrefixMap;
use crate::serving::plan::Plan;
use crate::serving::plan::router::{build_maps, collect_map_specs};
use crate::steering::compile::PolicyMap;
use crate::steering::map_sharing::PolicyMapInput;
use crate::steering::rules::Policy;

/// The loaded and compiled files.
#[derive(Debug)]
pub struct Loaded {
    /// steerdns.toml.
    pub server: ServerConfig,
    /// The Plan that was compiled from all files.
    pub plan: Plan,
    /// The sources of places. Its databases are large, and only needed to explain
    /// answers: a server keeps [`Sources`](geography::Sources) instead. Lacks the
    /// databases where [`Loading::kept`] made reading them unnecessary.
    pub geography: Geography,
    /// Warnings and notes.
    pub issues: Vec<Diagnostic>,
    /// The results of operators' expectations.
    pub expected: Expected,
    /// How long the load took.
    pub took: Took,
    /// Who gets alerts, and when.
    pub alerts: AlertingConfig,
    /// Names and build times of the databases.
    pub databases: Vec<DatabaseBuildDate>,
    /// The merged places of [`Loaded::geography`]. `None` where maps are kept, as in a server, since places are large.
    pub places: Option<LocationTable>,
    /// Work for after the load, where maps are kept.
    pub upkeep: Option<Upkeep>,
    /// Unusable files of third parties, in whose place callers loaded earlier contents. Filled in by them.
    pub unusable: Vec<FileFault>,
    /// Which of the operator's files hold anything.
    pub contents: Contents,
}

impl Loaded {
    /// Requires that all expectations are met.
    ///
    /// # Errors
    /// The expectations that are not met, and all warnings.
    pub fn as_expected(mut self) -> Result<Loaded, Vec<Diagnostic>> {
        if self.expected.broken.is_empty() {
            return Ok(self);
        }
        self.issues.append(&mut self.expected.broken);
        Err(self.issues)
    }

    /// Requires that no file was emptied that `held` something before.
    ///
    /// # Errors
    /// The emptied files, and all warnings.
    pub fn not_emptied(mut self, held: impl Fn(&Path) -> bool) -> Result<Loaded, Vec<Diagnostic>> {
        let mut emptied = self.contents.emptied(held);
        if emptied.is_empty() {
            return Ok(self);
        }
        emptied.append(&mut self.issues);
        Err(emptied)
    }
}

/// How long the parts of a load took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Took {
    /// Reading and linking the files of the zones.
    pub reading: Duration,
    /// Reading GeoIP databases and geofeeds.
    pub geography: Duration,
    /// Compiling policies and zones.
    pub compiling: Duration,
}

/// A load of all files that steerdns.toml names: `Loading { tree, ..Loading::of(config) }.run()`.
#[derive(Clone, Copy)]
pub struct Loading<'a> {
    /// steerdns.toml.
    pub config: &'a Path,
    /// The working copy that files of the repository are read from; `None`: the one in force.
    pub tree: Option<&'a Path>,
    /// Finds the working copy in force.
    pub in_force: &'a dyn Fn(&GitConfig) -> Option<PathBuf>,
    /// The disk that files are read from.
    pub disk: FileSystem<'a>,
    /// Maps and places of earlier loads, which this one neither compiles nor reads again: see [`kept`].
    pub kept: Option<&'a Arc<KeptMaps>>,
    /// Whether to assume that all GeoIP databases are as they were when last read, as far as their maps are kept.
    pub trusts_databases: bool,
    /// Changes the linked files before they are compiled.
    pub adjust: &'a dyn Fn(&mut ValidatedConfig),
}

/// The result of a load for a server, good or bad, and the files that it read.
#[derive(Debug)]
pub struct Reading {
    /// The compiled files, or all errors and warnings.
    pub loaded: Result<Loaded, Vec<Diagnostic>>,
    /// The files and directories that the load read.
    pub seen: Seen,
}

/// How many times to read files that change while they are read.
const TRIES: usize = 3;

impl<'a> Loading<'a> {
    /// A load from the machine's own disk, and of the repository's files from the working copy in force.
    pub fn of(config: &'a Path) -> Loading<'a> {
        Loading { in_force: &in_force, ..Loading::on(disk(), config) }
    }

    /// A load from any disk, without a working copy in force.
    pub fn on(disk: FileSystem<'a>, config: &'a Path) -> Loading<'a> {
        let (in_force, adjust) = (&|_: &GitConfig| None, &|_: &mut ValidatedConfig| {});
        Loading { config, tree: None, in_force, disk, kept: None, trusts_databases: false, adjust }
    }

    /// Reads and compiles the files.
    ///
    /// # Errors
    /// All errors and warnings.
    pub fn run(self) -> Result<Loaded, Vec<Diagnostic>> {
        let Loading { disk, kept, .. } = self;
        let began = Instant::now();
        let ((linked, mut issues), contents) =
            Contents::reading(disk, |recorded| Loading { disk: recorded, ..self }.linked_beside(disk));
        let read = Instant::now();
        let mut linked = linked.ok_or_else(|| std::mem::take(&mut issues))?;
        (self.adjust)(&mut linked);
        let ValidatedConfig { server, mut parts, expectations, alerts, spans: written_at, .. } = linked;
        let by_place = expectations.iter().any(|written| written.expectation.needs_geolocation());
        let mut geography = Geography::new(&server.geoip);
        let known = kept.map_or(vec![], |kept| kept.geofeeds());
        geography.read_geofeeds(&server.geoip, disk, &known, &mut issues);
        parts.geofeed_prefixes = geography.geofeeds.iter().flat_map(|feed| &feed.special).copied().collect();
        parts.previous_orders = kept.map(|kept| kept.orders()).unwrap_or_default();
        let wanted = collect_map_specs(&parts);
        let find = |print| kept.and_then(|kept| kept.find(&server.state, print));
        let unread = kept.and_then(|kept| {
            let databases = kept.databases(&server.state, &server.geoip.databases, self.trusts_databases)?;
            let print = kept::geography(&databases, &geography);
            // Places are large, so they are read only if a map is missing, or an expectation names places.
            let places = OnceCell::new();
            let located = Instant::now();
            let read = || (kept::places(&server.state, print), located.elapsed());
            let compiled = |print, of: PolicyMapInput<'_>| {
                find(print).or_else(|| Some(of.compile_shareable(places.get_or_init(read).0.as_ref()?)))
            };
            let maps = build_maps(&wanted, &parts, print, compiled)?;
            if by_place {
                places.get_or_init(read).0.as_ref()?;
            }
            let located = located + places.get().map_or(Duration::ZERO, |(_, took)| *took);
            let places = places.into_inner().and_then(|(places, _)| places).filter(|_| by_place);
            Some((databases, (maps, places, located)))
        });
        let is_unread = unread.is_some() && !self.trusts_databases;
        let (databases, mapped) = unread.unzip();
        let databases =
            databases.unwrap_or_else(|| geography.read_databases(&server.geoip, disk, &mut issues));
        if has_errors(&issues) {
            return Err(issues);
        }
        geography.files = databases.iter().map(|database| database.read.clone()).collect();
        let print = kept::geography(&databases, &geography);
        // `located`: when compiling began.
        let (maps, mut places, located) = mapped.unwrap_or_else(|| {
            let places = geography.places();
            let located = Instant::now();
            let compiled = |print, of: PolicyMapInput<'_>| {
                Some(find(print).unwrap_or_else(|| of.compile_shareable(&places)))
            };
            (build_maps(&wanted, &parts, print, compiled).unwrap_or_default(), Some(places), located)
        });
        let plan = Plan::with_maps(maps, wanted, parts).map(Arc::new).map_err(|large| {
            issues.push(Diagnostic::global_error(large.to_string()));
            std::mem::take(&mut issues)
        })?;
        warn(&plan, &written_at, &mut issues);
        // A server has places only when its kept maps are outdated, and would note this at some reloads but not at others.
        if let (None, Some(places)) = (kept, &places) {
            let is_by_country = geography.builtin == Some(BuiltinTable::Countries);
            let by = if is_by_country { LocatedBy::Registries } else { LocatedBy::Databases };
            misplaced::note(&plan.inventory, &written_at, (places, by), &mut issues);
        }
        let expected = judged(&plan, &expectations, places.as_ref(), &mut issues);
        let plan = Arc::into_inner(plan).expect("no Snapshot of it is left");
        let took = Took { reading: read - began, geography: located - read, compiling: located.elapsed() };
        let dated = databases.iter().map(KnownDatabase::dated).collect();
        let upkeep = kept.map(|kept| {
            kept.take(&plan, &databases, &geography.geofeeds);
            let (kept, state, maps) = (Arc::clone(kept), server.state.clone(), plan.maps.clone());
            Upkeep { kept, state, maps, databases, geography: print, places: places.take(), is_unread }
        });
        let contents = contents.of(server.working_copy.as_deref(), &issues);
        Ok(Loaded {
            server,
            plan,
            geography,
            issues,
            expected,
            took,
            alerts,
            databases: dated,
            places,
            upkeep,
            unusable: Vec::new(),
            contents,
        })
    }

    /// Loads, and records which files are read.
    pub fn reading(self) -> Reading {
        let (loaded, mut seen) = self.seeing(|load| load.run());
        // Adds the databases that did not have to be read.
        let databases = loaded.iter().flat_map(|loaded| &loaded.server.geoip.databases);
        databases.for_each(|path| seen.file(&path.value));
        seen.heads();
        Reading { loaded, seen }
    }

    /// Like [`Loading::reading`], but repeats if files change meanwhile, and fails if they keep changing, so that it
    /// never mixes versions.
    pub fn steady_reading(self) -> Reading {
        let is_steady = |reading: &Reading| reading.seen.again() == reading.seen;
        if let Some(reading) = (1..TRIES).map(|_| self.reading()).find(is_steady) {
            return reading;
        }
        let mut reading = self.reading();
        let now = reading.seen.again();
        if let (Ok(_), Some(path)) = (&reading.loaded, now.other_than(&reading.seen)) {
            let what = format!("`{}` changed while the files were read, {TRIES} times", path.display());
            reading.loaded =
                Err(vec![Diagnostic::global_error(what).with_hint("reload once they are all there")]);
        }
        reading
    }

    /// Calls `read` with this load, and records which files and directories are read.
    fn seeing<T>(self, read: impl FnOnce(Loading<'_>) -> T) -> (T, Seen) {
        let seen = RefCell::new(Seen::default());
        let file = |path: &Path| {
            seen.borrow_mut().file(path);
            (self.disk.read_file)(path)
        };
        let listed = |directory: &Path| {
            let names = (self.disk.list_dir)(directory);
            seen.borrow_mut().directory(directory, names.as_deref().ok());
            names
        };
        let read = read(Loading { disk: FileSystem { read_file: &file, list_dir: &listed }, ..self });
        (read, seen.into_inner())
    }
}

/// Resolves the link to the working copy in force once, for the whole load.
fn in_force(git: &GitConfig) -> Option<PathBuf> {
    fs::canonicalize(git.directory.join(CURRENT_LINK)).ok()
}

/// The files that a server needs except databases, with those that only
/// git and the listeners read: read and linked, but not compiled.
#[derive(Debug)]
pub struct Named {
    /// steerdns.toml.
    pub server: ServerConfig,
    /// The contents of each file.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
}

/// The clusters, and where all addresses are: what learning from logs needs.
#[derive(Debug)]
pub struct Located {
    /// The clusters.
    pub inventory: Inventory,
    /// The merged places of all sources.
    pub places: LocationTable,
    /// The policies.
    pub policies: Vec<Policy>,
}

impl Loading<'_> {
    /// Reads the clusters and the sources of places. Tables of round-trip times may be missing or broken, since a new one is about to be
    /// written; `>geoip/rtt.csv` has emptied it by now.
    ///
    /// # Errors
    /// The errors in the other files.
    pub fn located(self) -> Result<Located, Vec<Diagnostic>> {
        let (mut linked, mut issues) = self.linked();
        let errors = issues.iter().filter(|issue| issue.severity == Severity::Error);
        let broken: Option<Vec<PathBuf>> =
            errors.map(|issue| Some(PathBuf::from(&**issue.external_file.as_ref()?))).collect();
        if let (None, Some(broken)) = (&linked, broken) {
            let file = |path: &Path| match broken.iter().any(|broken| broken == path) {
                true => Ok(rtt::format_rtt_table(&[], &[], None).into_bytes()),
                false => (self.disk.read_file)(path),
            };
            let disk = FileSystem { read_file: &file, list_dir: self.disk.list_dir };
            (linked, issues) = Loading { disk, ..self }.linked();
        }
        let ValidatedConfig { server, parts, .. } = linked.ok_or_else(|| std::mem::take(&mut issues))?;
        let mut geography = Geography::new(&server.geoip);
        geography.read_geofeeds(&server.geoip, self.disk, &[], &mut issues);
        geography.read_databases(&server.geoip, self.disk, &mut issues);
        if has_errors(&issues) {
            return Err(issues);
        }
        Ok(Located { inventory: parts.inventory, places: geography.places(), policies: parts.policies })
    }

    /// Reads and links the files, and requires that they are valid.
    ///
    /// # Errors
    /// The errors in them.
    pub fn named(self) -> Result<Named, Vec<Diagnostic>> {
        let files = RefCell::<BTreeMap<PathBuf, Vec<u8>>>::default();
        let file = |path: &Path| {
            let octets = (self.disk.read_file)(path)?;
            files.borrow_mut().insert(path.to_owned(), octets.clone());
            Ok(octets)
        };
        let disk = FileSystem { read_file: &file, list_dir: self.disk.list_dir };
        let (linked, mut issues) = Loading { disk, ..self }.linked_beside(self.disk);
        let server = linked.ok_or_else(|| std::mem::take(&mut issues))?.server;
        Geography::default().read_geofeeds(&server.geoip, disk, &[], &mut issues);
        // Only git reads this file. Where it cannot, it accepts no commit, and reports that then.
        let signers = server.git.as_ref().and_then(|git| git.value.allowed_signers.as_deref());
        let _ = signers.map(file);
        // Only the listeners read these. A certificate without its key is of no use.
        if let Some(identity) = server.tls_identity().filter(|own| (disk.read_file)(&own.certificate).is_ok())
        {
            let _ = file(&identity.key).and_then(|_| file(&identity.certificate));
        }
        if has_errors(&issues) { Err(issues) } else { Ok(Named { server, files: files.into_inner() }) }
    }

    /// Like [`Loading::named`], but repeats if files change meanwhile.
    ///
    /// # Errors
    /// The errors in them, or that they keep changing.
    pub fn steady_named(self) -> Result<Named, Vec<Diagnostic>> {
        for _ in 0..TRIES {
            let (named, mut seen) = self.seeing(|load| load.named());
            seen.heads();
            if seen.again() == seen {
                return named;
            }
        }
        let what = format!("the files changed while they were read, {TRIES} times");
        Err(vec![Diagnostic::global_error(what).with_hint("try again once they are all there")])
    }
}

/// Reads steerdns.toml only, which names the directories of the server's other files.
///
/// # Errors
/// The errors in it.
pub fn server(config: &Path) -> Result<ServerConfig, Vec<Diagnostic>> {
    let (server, issues) = server_as_it_is(config)?;
    if has_errors(&issues) { Err(issues) } else { Ok(server) }
}

/// Reads steerdns.toml as far as possible, and returns its errors too.
///
/// # Errors
/// steerdns.toml cannot be read at all.
pub fn server_as_it_is(config: &Path) -> Result<(ServerConfig, Vec<Diagnostic>), Vec<Diagnostic>> {
    let path = config.display();
    let octets = whole(config).map_err(|error| {
        vec![Diagnostic::global_error(match error.kind() {
            io::ErrorKind::NotFound => format!("`{path}` does not exist: --config names another"),
            _ => format!("`{path}` cannot be read: {error}"),
        })]
    })?;
    let mut issues = Vec::new();
    let text = String::from_utf8(octets).unwrap_or_else(|fault| {
        issues.push(Diagnostic::global_error(format!("`{path}` is not UTF-8 text")));
        String::from_utf8_lossy(fault.as_bytes()).into_owned()
    });
    let source = Arc::new(SourceFile { path: config.to_string_lossy().into(), text });
    let server = files::server::parse_server_config(&source, &mut issues);
    Ok((server, issues))
}

/// Reads the alert settings from steerdns.toml and the files that it
/// names for them, and the file itself, which has this server's name.
///
/// # Errors
/// The errors in them.
pub fn alerts(config: &Path) -> Result<(AlertingConfig, ServerConfig), Vec<Diagnostic>> {
    let server = server(config)?;
    let mut issues = Vec::new();
    let settings = files::server::alerts::resolve_alerts(&server.alert, &whole, &mut issues);
    if has_errors(&issues) { Err(issues) } else { Ok((settings, server)) }
}

/// The files without GeoIP databases and geofeeds, with all clients of a policy in one ranked list: enough to answer
/// names that are not steered. `None` where a file has an error.
pub fn without_geography(config: &Path) -> Option<(ServerConfig, Plan)> {
    let (linked, issues) = Loading::of(config).linked();
    let linked = linked.filter(|_| !has_errors(&issues))?;
    let (ValidatedConfig { server, parts, .. }, everywhere) = (linked, PrefixMap::new_zeroed());
    let wanted = collect_map_specs(&parts);
    let one_list = |_, of: PolicyMapInput<'_>| {
        Some(PolicyMap::single_cluster(ClusterId(0), of.policy.spread, &everywhere))
    };
    let maps = build_maps(&wanted, &parts, 0, one_list)?;
    Some((server, Plan::with_maps(maps, wanted, parts).ok()?))
}
