//! From steerdns.toml to a linked world: which files are read, in which order.
//!
//! ```text
//! steerdns.toml -> zones/clusters.toml -> zones/*.zone, *.toml, *.expect.toml -> what those name (RTT tables, prefix files, roots) -> link
//! ```
//!
//! Reads no disk: the shell that does hands in [`Disk`].

pub mod content;
pub(super) mod disk;
pub(super) mod naming;
pub(super) mod secrets;
pub(super) mod strays;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::disk::CLUSTERS_FILE;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::Record;
use crate::files::clusters::policies::WrittenPolicy;
use crate::files::clusters::{self, ClustersFile};
use crate::files::document::{Wholeness, Written};
use crate::files::expect;
use crate::files::issue::{At, Issue, Source, is_grave};
use crate::files::keys;
use crate::files::link::{Includes, Linked, World, WrittenZone, link};
use crate::files::server::git::Git;
use crate::files::server::{self, ServerFile, alerts};
use crate::files::steering::{self, ServicePolicy, SteeringFile};
use crate::files::tables::{csv, rtt};
use crate::files::text::idn;
use crate::files::text::lines::unended;
use crate::files::text::networks;
use crate::files::text::packed::Packing;
use crate::files::text::words::shown;
use crate::files::zone::octets;
use crate::places::cluster::ClusterId;

pub use self::disk::{Disk, directory_of, is_of_zones, stem_of};

/// The largest TOML file: its parser takes several times as much memory.
pub const TOML_OCTETS_MAX: usize = 16 << 20;
/// Reads a master file: its records, and where each is written.
pub type ReadZone<'z> = dyn Fn(&Arc<Source>, &Name, &mut Vec<Issue>) -> (Vec<Record>, Vec<At>) + 'z;

/// Parses clusters.toml.
pub type ReadClusters<'c> = dyn Fn(&Arc<Source>, &mut Vec<Issue>) -> ClustersFile + 'c;

/// The working copy that files are read from, where `[git]` names a repository.
#[derive(Clone, Copy)]
pub enum Tree<'t> {
    /// The working copy in this directory.
    Here(&'t Path),
    /// The working copy in force, which this function finds; it returns `None` if this machine has none yet.
    InForce(&'t dyn Fn(&Git) -> Option<PathBuf>),
}

/// Reads all that `config` (steerdns.toml) names, and links it; where it names a repository, from `tree`.
///
/// `None` where an issue is an error; warnings may stand beside a linked world.
pub fn read(
    config: &Path,
    tree: Tree<'_>,
    disk: Disk<'_>,
    zone: &ReadZone<'_>,
) -> (Option<Linked>, Vec<Issue>) {
    read_by(config, tree, disk, disk, &clusters::read, zone)
}

/// Like [`read`], with another way to parse clusters.toml. Files that are only looked at for a note come from `aside`.
pub fn read_by(
    config: &Path,
    tree: Tree<'_>,
    disk: Disk<'_>,
    aside: Disk<'_>,
    clusters: &ReadClusters<'_>,
    zone: &ReadZone<'_>,
) -> (Option<Linked>, Vec<Issue>) {
    let mut reader = Reader { tree, commit: None, disk, aside, clusters, zone, issues: Vec::new() };
    let linked = reader.world(config).and_then(|world| link(world, &mut reader.issues));
    (linked, reader.issues)
}

/// The error of a missing file.
const MISSING: &str = "does not exist";
const NO_CONFIG_REMEDY: &str = "`--config FILE` names another; `steerdns demo` shows an example without any";
const NO_COMMIT_REMEDY: &str =
    "`steerdns serve` fetches it when it starts, `steerdns check --tree DIR` reads a working copy";

struct Reader<'a> {
    tree: Tree<'a>,
    /// The working copy that files are read from; `None`: they come from no repository.
    commit: Option<PathBuf>,
    disk: Disk<'a>,
    aside: Disk<'a>,
    clusters: &'a ReadClusters<'a>,
    zone: &'a ReadZone<'a>,
    issues: Vec<Issue>,
}

impl Reader<'_> {
    fn world(&mut self, config: &Path) -> Option<World> {
        let source = self.toml(config, None).or_else(|| {
            let missing = self.issues.last_mut().filter(|issue| issue.what.ends_with(MISSING));
            missing.into_iter().for_each(|issue| issue.remedy = Some(NO_CONFIG_REMEDY.into()));
            None
        })?;
        let mut server = server::read(&source, &mut self.issues);
        let tree = match (self.tree, &server.git) {
            (Tree::InForce(_), None) => None,
            (Tree::InForce(find), Some(git)) => Some((git, find(&git.value))),
            (Tree::Here(tree), Some(git)) => Some((git, Some(tree.to_owned()))),
            (Tree::Here(_), None) => {
                let what =
                    format!("`[git]` is not in `{}`: the zones come from no repository", shown(&source.path));
                self.nowhere(what, "a server that runs with it must be restarted to do without");
                return None;
            }
        };
        if let Some((git, tree)) = tree {
            let Some(tree) = tree else {
                // An error in steerdns.toml is reported already, and may be the cause.
                if !is_grave(&self.issues) {
                    let issue = Issue::error(git.at.clone(), "no commit of the repository is here yet");
                    self.issues.push(issue.remedy(NO_COMMIT_REMEDY));
                }
                return None;
            };
            self.commit = Some(tree.clone());
            server.within(tree);
        }
        let directory = server.zones.clone();
        let names = match (self.disk.names)(&directory.value) {
            Ok(names) => BTreeSet::from_iter(names),
            Err(fault) => {
                self.unreadable(&directory.value, Some(directory.at), &fault);
                return None;
            }
        };
        let clusters = match self.beside(&directory, &names, CLUSTERS_FILE) {
            Beside::Read(source) => (self.clusters)(&source, &mut self.issues),
            Beside::Missing => clusters::missing(),
            Beside::Unreadable => ClustersFile { wholeness: Wholeness::Torn, ..clusters::missing() },
        };
        server.check_secrets =
            clusters.checks.iter().flat_map(|check| check.secrets.all()).cloned().collect();
        let zones = self.zones(&directory, &names);
        let includes = self.includes(&server, &clusters, &zones);
        Some(World { server, clusters, zones, includes })
    }

    /// All zones of the directory.
    fn zones(&mut self, directory: &Written<PathBuf>, names: &BTreeSet<String>) -> Vec<WrittenZone> {
        let mut zones: BTreeMap<Name, (String, WrittenZone)> = BTreeMap::new();
        let mut masters = Vec::new();
        let stems = names.iter().filter_map(|name| Some((name, name.strip_suffix(".zone")?)));
        for (file, stem) in stems {
            let path = directory.value.join(file);
            let origin = match Name::parse(stem, Some(&Name::root())) {
                Ok(_) if stem.contains(char::is_control) => Err("it has control characters".to_owned()),
                parsed => parsed.map_err(|fault| fault.to_string()),
            };
            let origin = match origin {
                Ok(origin) => origin,
                Err(fault) => {
                    let what =
                        format!("`{}` is not named after a zone: {fault}", shown(&path.to_string_lossy()));
                    self.nowhere(what, "e.g. `live.example.com.zone`");
                    continue;
                }
            };
            if let Some((other, _)) = zones.get(&origin) {
                let what = format!("`{}` and `{}` are the same zone", shown(other), shown(file));
                self.nowhere(what, "leave one of them out");
                continue;
            }
            if let Some(ascii) = idn::ascii(stem).filter(|_| !stem.is_ascii()) {
                let what = format!("no client asks for the zone of `{}`", shown(&path.to_string_lossy()));
                let remedy = format!("call it `{ascii}.zone` (RFC 5891)");
                self.issues.push(Issue::warning(directory.at.clone(), what).remedy(remedy));
            }
            self.issues.extend(strays::misnamed(directory, stem));
            let Some(source) = self.master(&path) else { continue };
            let (records, records_at) = (self.zone)(&source, &origin, &mut self.issues);
            let sources = records_at.chunk_by(|a, b| Arc::ptr_eq(&a.source, &b.source));
            masters.extend(sources.map(|same| Arc::clone(&same[0].source)).chain([source]));
            let steering = match self.beside(directory, names, &format!("{stem}.toml")) {
                Beside::Read(source) => steering::read(&source, &origin, &mut self.issues),
                Beside::Missing => SteeringFile::default(),
                Beside::Unreadable => SteeringFile { wholeness: Wholeness::Torn, ..SteeringFile::default() },
            };
            let expected =
                match self.beside(directory, names, &format!("{stem}{}", keys::EXPECTATIONS_ENDING)) {
                    Beside::Read(source) => expect::read(&source, &origin, &mut self.issues),
                    Beside::Missing | Beside::Unreadable => Vec::new(),
                };
            let zone = WrittenZone {
                origin: origin.clone(),
                records,
                records_at,
                steering,
                expectations: expected,
                exposed: HashSet::new(),
            };
            zones.insert(origin, (file.clone(), zone));
        }
        if zones.is_empty() && !is_grave(&self.issues) {
            let what = format!("no master file is in `{}`", shown(&directory.value.to_string_lossy()));
            let issue = Issue::error(directory.at.clone(), what);
            self.issues.push(issue.remedy("e.g. `live.example.com.zone`"));
        }
        self.issues.extend(strays::lonely(directory, names));
        self.issues.extend(strays::unread(directory, names, &masters, self.disk, self.aside));
        zones.into_values().map(|(_, zone)| zone).collect()
    }

    /// Reads the RTT tables, prefix files, roots and secrets that TOML files name, each once. `load` reads GeoIP databases and geofeeds.
    fn includes(&mut self, server: &ServerFile, file: &ClustersFile, zones: &[WrittenZone]) -> Includes {
        let mut includes = Includes::default();
        let of_zones = zones.iter().flat_map(|zone| policies_of(&zone.steering));
        let policies: Vec<&WrittenPolicy> = file.policies.iter().chain(of_zones).collect();
        // More clusters than an id can count have their issue already, from `clusters::read`.
        let ids = (0..=u16::MAX).map(ClusterId).zip(&file.clusters);
        let ids: BTreeMap<&str, ClusterId> = ids.map(|(id, cluster)| (&*cluster.key.value, id)).collect();
        for path in distinct(policies.iter().filter_map(|policy| policy.rtt.as_ref())) {
            let Some(source) = self.table(path) else {
                let last = self.issues.last_mut().expect("it was told just now");
                last.of_others = Some(path.value.to_string_lossy().into());
                continue;
            };
            // An alert about the table outlives the working copy of a commit.
            let name = server.tree.as_ref().and_then(|tree| path.value.strip_prefix(tree).ok());
            let name = name.map_or_else(|| source.path.clone(), |name| name.to_string_lossy().into());
            let (table, issues) = rtt::read(&source, &name, &ids);
            self.issues.extend(issues.into_iter().chain(unended(&source)));
            includes.rtt.insert(path.value.clone(), table);
        }
        let rules = policies.iter().flat_map(|policy| &policy.rules);
        for path in distinct(rules.filter_map(|rule| rule.prefix_file.as_ref())) {
            let Some(source) = self.table(path) else { continue };
            includes.prefixes.insert(path.value.clone(), networks::read(&source, &mut self.issues));
            self.issues.extend(unended(&source));
        }
        let roots = file.checks.iter().filter_map(|check| check.roots.as_ref());
        let identities = file.checks.iter().filter_map(|check| check.secrets.client_identity.as_ref());
        for path in distinct(roots.chain(identities.map(|files| &files.certificate))) {
            match (self.disk.file)(&path.value) {
                Ok(pem) if pem.windows(PEM_MARK.len()).any(|window| window == PEM_MARK) => {
                    includes.certificates.insert(path.value.clone(), pem.into());
                }
                Ok(_) => {
                    let what = format!("`{}` holds no certificate", shown(&path.value.to_string_lossy()));
                    self.issues.push(Issue::error(path.at.clone(), what).remedy("PEM, as openssl writes it"));
                }
                Err(fault) => self.unreadable(&path.value, Some(path.at.clone()), &fault),
            }
        }
        for path in distinct(server.secret_files()) {
            match (self.disk.file)(&path.value) {
                Ok(octets) => _ = includes.secrets.insert(path.value.clone(), octets),
                Err(fault) => {
                    self.unreadable(&path.value, Some(path.at.clone()), &fault);
                    let is_token = server.access.tokens.iter().any(|token| token.file.value == path.value);
                    if let Some(issue) = self.issues.last_mut().filter(|_| is_token) {
                        issue.remedy =
                            Some("to revoke a token, remove its key as well: until then it holds".into());
                    }
                }
            }
        }
        includes.alerts = alerts::settle(&server.alert, self.disk.file, &mut self.issues);
        includes
    }

    /// An optional TOML file in the directory of the zones.
    fn beside(&mut self, directory: &Written<PathBuf>, names: &BTreeSet<String>, name: &str) -> Beside {
        match names.contains(name).then(|| self.toml(&directory.value.join(name), None)) {
            None => Beside::Missing,
            Some(None) => Beside::Unreadable,
            Some(Some(source)) => Beside::Read(source),
        }
    }

    /// The text of a TOML file.
    fn toml(&mut self, path: &Path, named_at: Option<&At>) -> Option<Arc<Source>> {
        let source = self.text(path, named_at)?;
        if source.text.len() > TOML_OCTETS_MAX {
            let what = format!("`{}` is larger than {} MiB", shown(&source.path), TOML_OCTETS_MAX >> 20);
            self.nowhere(what, "is this a TOML file?");
            return None;
        }
        Some(source)
    }

    /// The text of a master file.
    fn master(&mut self, path: &Path) -> Option<Arc<Source>> {
        let octets = self.octets(path, None)?;
        match octets::master(&path.to_string_lossy(), octets) {
            Ok((source, warning)) => {
                self.issues.extend(warning);
                Some(source)
            }
            Err(what) => {
                let path = shown(&path.to_string_lossy());
                self.issues.push(Issue::of_all(format!("`{path}` {what}")));
                None
            }
        }
    }

    /// The text of an RTT table or a prefix file, in whatever encoding it was saved.
    fn table(&mut self, path: &Written<PathBuf>) -> Option<Arc<Source>> {
        let (octets, name) = (self.octets(&path.value, Some(&path.at))?, path.value.to_string_lossy());
        if let Some(packing) = Packing::of(&octets) {
            self.issues.push(Issue::error(path.at.clone(), format!("`{}` {}", shown(&name), packing.said())));
            return None;
        }
        Some(Arc::new(Source { path: name.into(), text: csv::text(octets) }))
    }

    /// The octets of a file; `named_at` is where another file names it.
    fn octets(&mut self, path: &Path, named_at: Option<&At>) -> Option<Vec<u8>> {
        let read = (self.disk.file)(path);
        read.map_err(|fault| self.unreadable(path, named_at.cloned(), &fault)).ok()
    }

    /// The text of a file; `named_at` is where another file names it.
    fn text(&mut self, path: &Path, named_at: Option<&At>) -> Option<Arc<Source>> {
        let octets = self.octets(path, named_at)?;
        let shown_path: Arc<str> = path.to_string_lossy().into();
        match String::from_utf8(octets) {
            Ok(text) => Some(Arc::new(Source { path: shown_path, text })),
            Err(fault) => {
                let at = fault.utf8_error().valid_up_to();
                let text = String::from_utf8_lossy(fault.as_bytes()).into_owned();
                let source = Arc::new(Source { path: shown_path, text });
                let issue = Issue::error(At { source, span: at..at + 1 }, "this is not UTF-8 text");
                self.issues.push(issue.remedy("save the file as UTF-8"));
                None
            }
        }
    }

    fn unreadable(&mut self, path: &Path, named_at: Option<At>, fault: &io::Error) {
        // The path of a working copy means nothing to an operator: the path within the commit does.
        let within = self.commit.as_ref().and_then(|commit| path.strip_prefix(commit).ok());
        let (path, whence) = within.map_or((path, ""), |within| (within, " in the commit"));
        let path = shown(&path.to_string_lossy());
        let what = match fault.kind() {
            io::ErrorKind::NotFound => format!("`{path}` {MISSING}{whence}"),
            io::ErrorKind::PermissionDenied => format!("`{path}` may not be read by this user"),
            _ => format!("`{path}` cannot be read: {fault}"),
        };
        self.issues.push(Issue { at: named_at, ..Issue::of_all(what) });
    }

    /// An error of a whole file.
    fn nowhere(&mut self, what: String, remedy: &str) {
        let remedy = Some(remedy.to_owned());
        self.issues.push(Issue { remedy, ..Issue::of_all(what) });
    }
}

/// An optional file in the directory of the zones.
enum Beside {
    Read(Arc<Source>),
    Missing,
    /// The file exists, and an issue tells why it cannot be read. What may stand in it is not reported as missing.
    Unreadable,
}

/// What begins a certificate in PEM (RFC 7468 §5.1).
const PEM_MARK: &[u8] = b"-----BEGIN CERTIFICATE-----";

/// A zone's own policies, those inline included.
fn policies_of(file: &SteeringFile) -> impl Iterator<Item = &WrittenPolicy> {
    let inline = file.services.iter().filter_map(|service| match &service.policy {
        ServicePolicy::Inline(policy) => Some(&**policy),
        ServicePolicy::Named(_) | ServicePolicy::Unread => None,
    });
    file.policies.iter().chain(inline)
}

/// Each path once, at the first place that names it.
fn distinct<'w>(paths: impl Iterator<Item = &'w Written<PathBuf>>) -> Vec<&'w Written<PathBuf>> {
    let mut seen = BTreeSet::new();
    paths.filter(|path| seen.insert(&path.value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::keys::{File, Form, Table, Without};

    /// An example of a value, with all tables within it, and one table for each `kind`.
    fn opened(form: &'static Form) -> String {
        match form {
            Form::Table(table) => format!("{{ {} }}", lines(table, None).join(", ")),
            Form::List(element) | Form::Filled(element) => format!("[{}]", opened(element)),
            Form::Either(forms) => {
                opened(forms.iter().find(|form| matches!(form, Form::Table(_))).unwrap_or(&forms[0]))
            }
            Form::Named(_, Form::Table(table)) => {
                let kinds = table.keys.iter().find_map(|key| match key.form {
                    Form::Word(words) if key.name == "kind" => Some(words),
                    _ => None,
                });
                let Some(kinds) = kinds else {
                    return format!("{{ a = {{ {} }} }}", lines(table, None).join(", "));
                };
                let one = |kind: &&str| format!("{kind} = {{ {} }}", lines(table, Some(*kind)).join(", "));
                format!("{{ {} }}", kinds.iter().map(one).collect::<Vec<_>>().join(", "))
            }
            Form::Named(_, element) => format!("{{ a = {} }}", opened(element)),
            plain => plain.example(),
        }
    }

    /// The keys that a table needs, and those that are tables.
    fn lines(table: &'static Table, kind: Option<&str>) -> Vec<String> {
        let keys = table.keys.iter().filter(|key| key.is_of(kind));
        let line = |key: &'static keys::Key| {
            let value = match kind.filter(|_| key.name == "kind") {
                Some(kind) => format!("{kind:?}"),
                None => opened(&key.form),
            };
            let is_needed = matches!(key.without, Without::Refused) || value.contains('{');
            is_needed.then(|| format!("{} = {value}", key.name))
        };
        keys.filter_map(line).collect()
    }

    // `Table::finish` panics where a reader leaves out a key of its table, `Table::take` where the table lacks a key of its reader.
    #[test]
    fn every_key_has_a_reader() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let source = |file: &File| {
            let text = lines(file.root, None).join("\n");
            Arc::new(Source { path: file.name.into(), text })
        };
        let issues = &mut Vec::new();
        server::read(&source(&keys::SERVER), issues);
        clusters::read(&source(&keys::CLUSTERS), issues);
        // A dynamic zone has no services.
        let (dynamic, others): (Vec<_>, Vec<_>) =
            lines(keys::ZONE.root, None).into_iter().partition(|line| line.starts_with("dynamic"));
        for text in [dynamic.join("\n"), others.join("\n")] {
            steering::read(&Arc::new(Source { path: keys::ZONE.name.into(), text }), &origin, issues);
        }
        expect::read(&source(&keys::EXPECTATIONS), &origin, issues);
        let unknown: Vec<&Issue> =
            issues.iter().filter(|issue| issue.what.contains("is not a key")).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
