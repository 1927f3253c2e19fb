//! PowerDNS: pdns.conf, the zones of its bind backend with their LUA records, and the geoip backend's YAML.
//!
//! Zones of a database are imported from the master files that `pdnsutil list-zone` writes.

mod conditions;
mod formats;
mod geo;
mod lua;
mod options;
mod record;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::draft::{Draft, Zone, join};
use super::sources::{Sources, beside};
use super::{Peer, bind, master, nsd};
use crate::dns::wire::name::Name;
use crate::files::issue::{At, Issue, Source};
use crate::files::text::words::shown;
use crate::files::zone::Dialect;
use crate::files::zone::respell::Spelling;

/// What PowerDNS's master files have of their own: types, the default TTL, and the meaning of `$ORIGIN`.
const DIALECT: Dialect =
    Dialect { types: &["LUA", "ALIAS"], default_ttl_s: Some(3600), spelling: Spelling::PowerDns };
/// What to do about zones that are in no file.
const DATABASE_REMEDY: &str =
    "zones of a database: `pdnsutil list-zone example.com >example.com.zone`, and import that file";

/// How the files of one server are read.
struct Reader<'a> {
    dialect: Dialect,
    /// The view of a named.conf that the operator chose.
    view: Option<&'a str>,
    sources: &'a Sources<'a>,
}

/// Reads pdns.conf, named.conf, the YAML of the geoip backend, or the master file of one zone. Master files mean what they mean to `peer`,
/// which is PowerDNS or BIND.
pub(super) fn read(
    file: &Path,
    peer: Peer,
    view: Option<&str>,
    sources: &Sources<'_>,
    remarks: &mut Vec<Issue>,
) -> Draft {
    let source = match sources.text(file) {
        Ok(source) => source,
        Err(why) => {
            remarks.push(Issue::of_all(why));
            return Draft::default();
        }
    };
    let dialect =
        if peer == Peer::Bind { Dialect { types: DIALECT.types, ..Dialect::default() } } else { DIALECT };
    let (reader, mut draft) = (Reader { dialect, view, sources }, Draft::default());
    let lines = || source.text.lines().map(|line| line.trim_start_matches('\u{feff}').trim_start());
    let has = |word: &str| lines().any(|line| line.starts_with(word));
    if has("zonefile:") || has("zonesdir:") {
        return nsd::read(file, sources, remarks);
    } else if ["domains:", "zones_dir:", "zone:"].into_iter().any(has) {
        geo::read(&source, sources, &mut draft, remarks);
    } else if lines().any(bind::begins_statement) {
        reader.named(&source, &mut draft, remarks);
    } else if source.text.split_whitespace().any(|word| word.eq_ignore_ascii_case("SOA")) {
        draft.zones.extend(reader.master_file(&source, remarks));
    } else {
        reader.settings(&source, &mut draft, remarks);
    }
    draft
}

impl Reader<'_> {
    /// pdns.conf: the zones and GeoIP databases that it names, and whether it uses client subnets.
    fn settings(&self, source: &Arc<Source>, draft: &mut Draft, remarks: &mut Vec<Issue>) {
        let (sources, mut files) = (self.sources, vec![source.clone()]);
        if let Some((directory, at)) = setting(&files, "include-dir") {
            let directory = beside(Path::new(&*source.path), &directory);
            let mut lost = |why: String| {
                remarks.push(Issue::warning(at.clone(), why).remedy("its settings are left out"))
            };
            if !sources.is_directory(&directory) {
                lost(format!("`{}` cannot be read", shown(&directory.to_string_lossy())));
            }
            let names = sources.names(&directory).into_iter().filter(|name| name.ends_with(".conf"));
            files
                .extend(names.filter_map(|name| sources.text(&directory.join(name)).map_err(&mut lost).ok()));
        }
        let open = |key: &str, remarks: &mut Vec<Issue>| {
            let (path, at) = setting(&files, key)?;
            let read = sources.text(&beside(Path::new(&*at.source.path), &path));
            read.map_err(|why| remarks.push(Issue::error(at, why))).ok()
        };
        if let Some(zones) = open("bind-config", remarks) {
            self.named(&zones, draft, remarks);
        }
        if let Some(zones) = open("geoip-zones-file", remarks) {
            geo::read(&zones, sources, draft, remarks);
        }
        if ["bind-config", "geoip-zones-file"].iter().all(|key| setting(&files, key).is_none()) {
            let what = "no zone was found: it names neither `bind-config` nor `geoip-zones-file`";
            remarks
                .push(Issue::error(At { source: source.clone(), span: 0..0 }, what).remedy(DATABASE_REMEDY));
        }
        for (backends, at) in values(&files, "launch") {
            let others =
                backends.split([',', ' ']).filter(|backend| !["", "bind", "geoip"].contains(backend));
            for backend in others {
                let what = format!("the zones of the backend `{}` are left out", shown(backend));
                remarks.push(Issue::warning(at.clone(), what).remedy(DATABASE_REMEDY));
            }
        }
        let databases = setting(&files, "geoip-database-files").map(|(paths, _)| paths).unwrap_or_default();
        for path in databases.split([',', ' ', '\t']) {
            // `mmdb:/path;language=en`
            let path = path.strip_prefix("mmdb:").unwrap_or(path).split(';').next().unwrap_or_default();
            if path.ends_with(".mmdb") {
                draft.databases.push((PathBuf::from(path), sources.has(Path::new(path))));
            }
        }
        let ecs = setting(&files, "edns-subnet-processing").is_some_and(|(value, _)| value != "no");
        draft.zones.iter_mut().flat_map(|zone| &mut zone.services).for_each(|service| service.ecs = ecs);
    }

    /// The zones of a named.conf.
    fn named(&self, source: &Arc<Source>, draft: &mut Draft, remarks: &mut Vec<Issue>) {
        let (directory, zones) = bind::zones(source, self.view, self.sources, remarks);
        for bind::Named { origin, text, journal } in zones {
            draft.zones.extend(self.zone(&text, &origin, Some(&directory), &journal, remarks));
        }
    }

    /// The master file of one zone.
    fn master_file(&self, source: &Arc<Source>, remarks: &mut Vec<Issue>) -> Option<Zone> {
        let origin = master::origin(source, remarks).map_err(|issue| remarks.push(issue)).ok()?;
        self.zone(source, &origin, None, Path::new(&format!("{}.jnl", source.path)), remarks)
    }

    fn zone(
        &self,
        source: &Arc<Source>,
        origin: &Name,
        directory: Option<&Path>,
        journal: &Path,
        remarks: &mut Vec<Issue>,
    ) -> Option<Zone> {
        let (mut zone, foreign) =
            master::zone(source, origin, self.dialect, directory, self.sources, remarks)?;
        bind::catch_up(&mut zone, journal, self.sources, remarks);
        for entry in &foreign {
            let service = record::service(entry, remarks);
            master::steer(&mut zone, entry, service, |services, service| join(services, service, remarks));
        }
        Some(zone)
    }
}

/// The last value of a setting, and where it stands.
fn setting(files: &[Arc<Source>], key: &str) -> Option<(String, At)> {
    values(files, key).pop().filter(|(value, _)| !value.is_empty())
}

/// All values of a setting, and where they stand.
fn values(files: &[Arc<Source>], key: &str) -> Vec<(String, At)> {
    let mut found = Vec::new();
    for source in files {
        for (line, at) in master::lines(source) {
            let line = line.split(" #").next().unwrap_or_default();
            let value = line.split_once('=').filter(|(own, _)| own.trim_end_matches('+').trim() == key);
            found.extend(value.map(|(_, value)| (value.trim().to_owned(), at)));
        }
    }
    found
}
