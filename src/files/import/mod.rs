//! Converts another server's configuration: its texts in, the texts of new files and remarks out.
//!
//! ```text
//! gdnsd      vscf, zones with DYNA     ┐
//! knot       YAML, zones               │
//! bind, nsd  their zones               │
//! pdns       zones with LUA, YAML      ├─ draft: zones, services, sites ─ settle: names, places, checks ─ texts, master
//! route53    JSON, zones of cli53      │
//! terraform  JSON of a state or plan   │
//! dnscontrol JSON, zones               │
//! octodns    YAML                      ┘
//! ```
//!
//! Between draft and settle, `names` replaces names in answers by their addresses in the zones, `fit` leaves out what would not load,
//! and `outside` makes clusters and shares of names that other servers answer.
//!
//! A remark for each setting that cannot be carried over names its place in the source, and what to do instead: docs/migration.md.
#![allow(clippy::result_large_err)] // A mistake ends the reading of its file: there is one at most.

mod bind;
mod checks;
mod choice;
mod dnscontrol;
mod draft;
mod fit;
mod gdnsd;
mod knot;
mod listed;
mod maps;
mod master;
mod moved;
mod names;
mod nsd;
mod octodns;
mod outside;
mod pdns;
mod places;
mod raw;
mod reduce;
mod route53;
mod settings;
mod settle;
mod sources;
mod terraform;
mod texts;
mod tree;
mod vscf;
mod web;
mod whole;
mod yaml;

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use self::draft::{Draft, Fate, Zone};
use self::sources::Sources;
use crate::dns::wire::name::Name;
use crate::files::issue::{At, Issue, Severity, is_grave};
use crate::files::read::Disk;
use crate::files::text::words::{listed, shown};
use crate::places::geo::embedded::BuiltinTable;

const NO_ZONE: &str = "these files hold no zone that could be carried over";

/// The server or tool whose configuration is imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    /// gdnsd 3.
    Gdnsd,
    /// Knot DNS with mod-geoip.
    Knot,
    /// PowerDNS: LUA records, or the geoip backend.
    Pdns,
    /// Amazon Route 53, as its command line lists it.
    Route53,
    /// octoDNS.
    Octodns,
    /// BIND 9.
    Bind,
    /// NSD.
    Nsd,
    /// Terraform or OpenTofu: a state or a plan, as JSON.
    Terraform,
    /// DNSControl.
    Dnscontrol,
}

impl Peer {
    /// The word for this source on the command line.
    pub fn word(self) -> &'static str {
        match self {
            Peer::Gdnsd => "gdnsd",
            Peer::Knot => "knot",
            Peer::Pdns => "pdns",
            Peer::Route53 => "route53",
            Peer::Octodns => "octodns",
            Peer::Bind => "bind",
            Peer::Nsd => "nsd",
            Peer::Terraform => "terraform",
            Peer::Dnscontrol => "dnscontrol",
        }
    }
}

/// What the operator says about an import, beside its files.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The current directory, which makes the paths of GeoIP databases absolute.
    pub here: PathBuf,
    /// The TCP port that is probed on nodes that the peer does not probe.
    pub port: u16,
    /// The directory that stands for the `/` of the peer's machine. `None`: files are looked for beside the configuration.
    pub root: Option<PathBuf>,
    /// The view of BIND, the tag of DNSControl, or `private` for Terraform's private zones. `None`: what the public gets.
    pub view: Option<String>,
    /// Zones for Terraform's records whose zone is not in its files.
    pub zones: Vec<Name>,
}

/// An imported configuration.
#[derive(Clone, Debug)]
pub struct Imported {
    /// The texts of the new files, by their paths relative to the directory of steerdns.toml.
    pub files: Vec<(PathBuf, String)>,
    /// Warnings about settings that were left out or changed.
    pub remarks: Vec<Issue>,
}

/// Converts a peer's files, and those that they name.
///
/// # Errors
/// All remarks, if one of them is an error.
pub fn import(
    peer: Peer,
    files: &[PathBuf],
    disk: Disk<'_>,
    options: &Options,
) -> Result<Imported, Vec<Issue>> {
    let Options { here, port, .. } = options;
    let (sources, view) = (Sources::new(disk, options.root.clone()), options.view.as_deref());
    let mut remarks = Vec::new();
    let mut each = |read: &dyn Fn(&Path, &Sources<'_>, &mut Vec<Issue>) -> Draft| {
        let mut all = Draft::default();
        for file in files {
            sources.begin(file, here);
            let one = read(file, &sources, &mut remarks);
            all.zones.extend(one.zones);
            all.databases.extend(one.databases.into_iter().map(|(path, is)| (sources.file(&path), is)));
        }
        all
    };
    let mut draft = match peer {
        Peer::Gdnsd => each(&gdnsd::read),
        Peer::Knot => each(&knot::read),
        Peer::Nsd => each(&nsd::read),
        Peer::Pdns | Peer::Bind => {
            each(&|file, sources, remarks| pdns::read(file, peer, view, sources, remarks))
        }
        Peer::Octodns => each(&octodns::read),
        Peer::Route53 => route53::read(files, &sources, &mut remarks),
        Peer::Terraform => terraform::read(files, options, &sources, &mut remarks),
        Peer::Dnscontrol => dnscontrol::read(files, view, &sources, &mut remarks),
    };
    remarks.extend(sources.remarks());
    each_once(&draft.zones, &mut remarks);
    names::resolve(&mut draft.zones, &mut remarks);
    fit::fit(&mut draft.zones, &mut remarks);
    if draft.zones.is_empty() && !is_grave(&remarks) {
        remarks.push(Issue::of_all(NO_ZONE));
    }
    if is_grave(&remarks) {
        return Err(remarks);
    }
    for zone in &mut draft.zones {
        alone(zone, &mut remarks);
        master::unsign(zone, &mut remarks);
    }
    outside::make_room(&mut draft.zones, &mut remarks);
    // The new steerdns.toml stands in another directory, where relative paths would lead elsewhere.
    draft.databases.iter_mut().for_each(|(path, _)| *path = here.join(&*path));
    if let Some((path, _)) = draft.databases.iter().find(|(_, is_there)| !is_there) {
        let what = format!(
            "`{}` is not here: rules by region or network of a provider are for nobody",
            shown(&path.to_string_lossy())
        );
        let remedy = "copy it here, and name it in steerdns.toml: [geoip] databases; the embedded table knows countries alone";
        remarks.push(remark(what).remedy(remedy));
    }
    let mut settled = settle::settle(draft, *port, &BuiltinTable::Countries.load_locations(), &mut remarks);
    maps::share(&mut settled);
    let from = files.first().map(PathBuf::as_path).unwrap_or(Path::new(""));
    let made = texts::made(peer.word(), from);
    let mut written = vec![(PathBuf::from("steerdns.toml"), texts::server(&settled.databases, &made))];
    if !settled.clusters.is_empty() {
        written.push((PathBuf::from("zones/clusters.toml"), texts::clusters(&settled, &made)));
    }
    for (zone, services) in &settled.zones {
        let text = match master::text(zone, &made) {
            Ok(text) => text,
            Err(issue) => {
                let what = format!("the zone `{}` is left out: {}", zone.origin, issue.what);
                remarks.push(Issue { severity: Severity::Warning, what, ..issue });
                continue;
            }
        };
        let origin = zone.origin.to_string();
        // Only the root keeps its dot. A slash, as in RFC 2317, cannot be in the name of a file.
        let origin = if origin == "." { origin } else { origin.trim_end_matches('.').replace('/', "\\047") };
        written.push((format!("zones/{origin}.zone").into(), text));
        if !services.is_empty() {
            let text = texts::zone(&origin, &zone.origin, services, &settled);
            written.push((format!("zones/{origin}.toml").into(), text));
        }
    }
    if written.iter().all(|(path, _)| path.extension().is_none_or(|end| end != "zone")) {
        remarks.push(Issue::of_all(NO_ZONE));
        return Err(remarks);
    }
    Ok(Imported { files: written, remarks })
}

/// A remark without a place in a file.
fn remark(what: impl Into<String>) -> Issue {
    Issue { severity: Severity::Warning, ..Issue::of_all(what) }
}

/// The first of many values, as a sentence lists them, and how many more there are.
fn some<T: ToString>(values: impl IntoIterator<Item = T>) -> String {
    /// The most values that a remark names.
    const NAMED_MAX: usize = 6;
    let values: Vec<String> = values.into_iter().map(|value| shown(&value.to_string())).collect();
    if values.len() <= NAMED_MAX {
        return listed(&values, "and");
    }
    format!("`{}` and {} more", values[..NAMED_MAX].join("`, `"), values.len() - NAMED_MAX)
}

/// Reports zones that are given twice, such as a public and a private hosted zone of Route 53.
fn each_once(zones: &[Zone], remarks: &mut Vec<Issue>) {
    let mut first: HashMap<&Name, &At> = HashMap::new();
    for zone in zones {
        let Some(other) = first.insert(&zone.origin, &zone.at) else { continue };
        let what = format!("`{}` is in `{}`, too", zone.origin, shown(&other.source.path));
        let issue = Issue::error(zone.at.clone(), what).also(other.clone(), "the same zone");
        remarks
            .push(issue.remedy("import one of them; the other into a directory of its own, with `--into`"));
    }
}

/// Removes the static addresses of steered names, with a remark: a name cannot have both.
fn alone(zone: &mut Zone, remarks: &mut Vec<Issue>) {
    let owners: Vec<_> =
        zone.services.iter().map(|service| (service.owner.clone(), service.at.clone())).collect();
    for (owner, at) in owners {
        let taken = master::take(zone, &owner, Fate::LeftOut);
        let aliases = taken.iter().filter_map(|node| Some(node.target()?.to_string()));
        let addresses = taken.iter().flat_map(|node| &node.addresses).map(ToString::to_string);
        let addresses: Vec<String> = addresses.chain(aliases).collect();
        if !addresses.is_empty() {
            let what = format!("`{owner}` has {}, too, the same for all clients", listed(&addresses, "and"));
            let issue = Issue::warning(at, what);
            remarks.push(issue.remedy(
                "left out: a name that is steered is so in both families; add them to nodes of its clusters",
            ));
        }
    }
}
