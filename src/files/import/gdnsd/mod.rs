//! gdnsd 3: its configuration, and the zones beside it.
//!
//! ```text
//! zones/example.com      www 300/30 DYNA geoip!prod/fra
//! config                 plugins geoip maps, resources -> datacentres -> multifo, weighted, simplefo   -> sites and rules
//!                        service_types                                                                 -> checks
//! ```

mod map;
mod monitors;
mod resources;
mod sites;
mod state;

use std::path::{Path, PathBuf};

use self::resources::{Resources, Steer};
use super::draft::{Draft, Service};
use super::sources::Sources;
use super::{master, remark, vscf};
use crate::dns::wire::name::Name;
use crate::files::issue::Issue;
use crate::files::read::directory_of;
use crate::files::text::words::shown;
use crate::files::zone::respell::Spelling;
use crate::files::zone::ttl::seconds;
use crate::files::zone::{Dialect, Foreign};

/// The default of `zones_default_ttl`: the TTL of records without one.
const DEFAULT_TTL_S: u32 = 86_400;

/// Reads `config`, or the directory that it is in.
pub(super) fn read(config: &Path, sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Draft {
    let within = config.join("config");
    let config: PathBuf = if sources.has(&within) { within } else { config.into() };
    let root = sources.text(&config).map_err(Issue::of_all).and_then(|source| vscf::read(&source, sources));
    let root = match root {
        Ok(root) => root,
        Err(issue) => {
            remarks.push(issue);
            return Draft::default();
        }
    };
    root.doubt_numbers(&["zones_default_ttl", "interval", "timeout", "port"], remarks);
    let directory = directory_of(&config).join("zones");
    let names = sources.names(&directory);
    if names.is_empty() {
        let what = format!("no zone is in `{}`", shown(&directory.to_string_lossy()));
        remarks.push(
            Issue::of_all(what).remedy("gdnsd has its zones in the directory `zones` beside its `config`"),
        );
    }
    let default_ttl_s = root.get("options").and_then(|options| options.number_of("zones_default_ttl"));
    let dialect = Dialect {
        types: &["DYNA", "DYNC"],
        default_ttl_s: Some(default_ttl_s.unwrap_or(DEFAULT_TTL_S)),
        spelling: Spelling::Gdnsd,
    };
    let mut resources = Resources::new(&root, &config, sources, remarks);
    let mut draft = Draft::default();
    for name in names {
        // RFC 2317's slashes are written as `@`, since names of files have none.
        let Ok(origin) = Name::parse(&name.replace('@', "/"), Some(&Name::root())) else {
            remarks.push(remark(format!("`{}` is not named after a zone: left out", shown(&name))));
            continue;
        };
        let path = directory.join(&name);
        let source = match sources.text(&path) {
            Ok(source) => source,
            // A directory beside the zones may hold files that they include.
            Err(_) if sources.is_directory(&path) => continue,
            Err(why) => {
                remarks.push(remark(format!("the zone `{origin}` is left out: {why}")));
                continue;
            }
        };
        let Some((mut zone, steered)) = master::zone(&source, &origin, dialect, None, sources, remarks)
        else {
            continue;
        };
        for entry in &steered {
            let service = service(entry, &mut resources, remarks);
            master::steer(&mut zone, entry, service, Vec::push);
        }
        draft.zones.push(zone);
    }
    draft.databases = resources.databases();
    draft
}

fn service(entry: &Foreign, resources: &mut Resources<'_>, remarks: &mut Vec<Issue>) -> Option<Service> {
    let written = entry.fields.first().map(String::as_str).unwrap_or_default();
    let Steer { name, sites, rules, ecs, renewed_s } = resources.resolve(written, &entry.at, remarks)?;
    Some(Service {
        owner: entry.owner.clone(),
        at: entry.at.clone(),
        policy: name,
        ttl_s: ttl_s(entry, renewed_s),
        ecs,
        sites,
        rules,
    })
}

/// The TTL of gdnsd's answers while all nodes are up: the shortest time in which a verdict can change, within MIN and MAX of `MAX/MIN`.
fn ttl_s(entry: &Foreign, renewed_s: Option<u32>) -> u32 {
    let written = entry.ttl.as_deref().unwrap_or_default();
    let (max, min) = written.split_once('/').unwrap_or((written, ""));
    let max = seconds(max).ok().or(entry.default_ttl_s).unwrap_or(DEFAULT_TTL_S);
    let min = seconds(min).unwrap_or(max / 2).min(max);
    renewed_s.map_or(max, |renewed_s| renewed_s.clamp(min, max))
}
