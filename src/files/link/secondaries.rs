//! TSIG keys with their secrets, the secrets of DNS cookies, and the secondaries of each zone.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::world::{World, WrittenZone};
use crate::dns::wire::cookie::COOKIE_SECRET_LEN;
use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::{TsigAlgorithm, TsigKey};
use crate::dns::zone::record::rtype;
use crate::files::document::Written;
use crate::files::issue::Issue;
use crate::files::read::secrets;
use crate::files::server::transfers::{WrittenKey, WrittenSecret, WrittenTransfer};
use crate::files::steering::Export;
use crate::files::text::words::{listed, nearest, shown};
use crate::serving::plan::zones::{NotifyTarget, SecondariesConfig, TransferGrant};

/// The TSIG keys, in the order of the file. One whose secret could not be read is reported, and gets an empty secret.
pub(super) fn keys(world: &World, issues: &mut Vec<Issue>) -> Vec<Arc<TsigKey>> {
    let mut first: HashMap<&Name, &Written<Name>> = HashMap::new();
    for WrittenKey { name, .. } in &world.server.keys {
        if let Some(other) = first.insert(&name.value, name) {
            let issue = Issue::error(name.at.clone(), format!("key `{}` is written twice", name.value));
            issues.push(issue.also(other.at.clone(), "the other one"));
        }
    }
    let key = |written: &WrittenKey| {
        let (algorithm, secret) = match &written.secret {
            WrittenSecret::Here(octets) => (written.algorithm, octets.clone()),
            WrittenSecret::Unread => (written.algorithm, Vec::new()),
            WrittenSecret::File(path) => {
                let read = world
                    .includes
                    .secrets
                    .get(&path.value)
                    .and_then(|octets| in_file(written, path, octets, issues));
                read.unwrap_or((written.algorithm, Vec::new()))
            }
        };
        Arc::new(TsigKey::new(written.name.value.clone(), algorithm, &secret))
    };
    world.server.keys.iter().map(key).collect()
}

/// The algorithm and the secret of a key whose `secret_file` holds `octets`. Notes where the file and steerdns.toml differ: the other side
/// most often reads the same file, and would refuse each signature.
fn in_file(
    written: &WrittenKey,
    path: &Written<PathBuf>,
    octets: &[u8],
    issues: &mut Vec<Issue>,
) -> Option<(TsigAlgorithm, Vec<u8>)> {
    let (file, own) = (shown(&path.value.to_string_lossy()), &written.name.value);
    let read = secrets::key_file(octets, own);
    let read =
        read.map_err(|wrong| issues.push(Issue::error(path.at.clone(), format!("`{file}` {wrong}")))).ok()?;
    if let Some(name) = read.name.filter(|name| name != own) {
        let note = Issue::note(
            written.name.at.clone(),
            format!("the key is `{own}` here, and `{name}` in `{file}`"),
        );
        issues.push(note.remedy("both sides must use the same name"));
    }
    let Some(named) = read.algorithm else { return Some((written.algorithm, read.secret)) };
    let known = TsigAlgorithm::ALL.into_iter().find(|(word, _)| *word == named.trim_end_matches('.'));
    let remedy = match known {
        Some((_, algorithm)) if written.algorithm_at.is_none() || algorithm == written.algorithm => {
            return Some((algorithm, read.secret));
        }
        Some(_) => "leave out `algorithm`: that of the file then holds".into(),
        None => {
            format!(
                "steerdns has {}: make a new key",
                listed(&TsigAlgorithm::ALL.map(|(word, _)| word), "and")
            )
        }
    };
    // What follows `algorithm` in a damaged file may be the secret.
    let named =
        if named.starts_with("hmac-") { format!("`{}`", shown(&named)) } else { "another algorithm".into() };
    let (used, _) = TsigAlgorithm::ALL.into_iter().find(|(_, algorithm)| *algorithm == written.algorithm)?;
    let at = written.algorithm_at.clone().unwrap_or_else(|| path.at.clone());
    issues.push(
        Issue::note(at, format!("`{file}` names {named}, but the key is used with `{used}`")).remedy(remedy),
    );
    Some((written.algorithm, read.secret))
}

/// The secrets of DNS cookies. Empty if cookies are disabled, or if `secret_file` is not set, missing or invalid.
pub(super) fn cookies(world: &World, issues: &mut Vec<Issue>) -> Vec<[u8; COOKIE_SECRET_LEN]> {
    let path = world.server.cookies.secret_file.as_ref().filter(|_| world.server.cookies.enabled);
    let octets = path.and_then(|path| Some((path, world.includes.secrets.get(&path.value)?)));
    let Some((path, octets)) = octets else { return Vec::new() };
    secrets::cookies(octets).unwrap_or_else(|wrong| {
        issues.push(Issue::error(
            path.at.clone(),
            format!("`{}` {wrong}", shown(&path.value.to_string_lossy())),
        ));
        Vec::new()
    })
}

/// The secondaries of a zone: those of its own file, else those of steerdns.toml.
pub(super) fn of(
    world: &World,
    zone: &WrittenZone,
    keys: &[Arc<TsigKey>],
    issues: &mut Vec<Issue>,
) -> SecondariesConfig {
    let mut secondaries = match &zone.steering.transfer {
        Some(own) => resolve(own, keys, issues),
        None => resolve(&world.server.transfer, keys, &mut Vec::new()), // `of_server` reports
    };
    let Some(export) = zone.steering.export.as_ref().filter(|export| export.value == Export::Health) else {
        return secondaries;
    };
    if secondaries.grants.is_empty() {
        let issue =
            Issue::warning(export.at.clone(), "`export` does nothing: no client may transfer this zone");
        issues.push(issue.remedy("name its secondaries in `[transfer] allow`, here or in steerdns.toml"));
        return secondaries;
    }
    secondaries.follows_health = true;
    let soa = zone.records.iter().position(|record| record.rtype == rtype::SOA);
    if let Some(at) = soa.and_then(|soa| zone.records_at.get(soa)) {
        let what = "the serial of this SOA is not used: with `export = \"health\"` it is the time of the last change";
        issues.push(Issue::warning(at.clone(), what).also(export.at.clone(), "written here"));
    }
    secondaries
}

/// Checks `[transfer]` of steerdns.toml.
pub(super) fn of_server(world: &World, keys: &[Arc<TsigKey>], issues: &mut Vec<Issue>) {
    resolve(&world.server.transfer, keys, issues);
}

fn resolve(written: &WrittenTransfer, keys: &[Arc<TsigKey>], issues: &mut Vec<Issue>) -> SecondariesConfig {
    let mut secondaries =
        SecondariesConfig { strict_tls: written.strict_tls, ..SecondariesConfig::default() };
    for grant in &written.allow {
        let key = grant.key.as_ref().map(|key| known(key, keys, issues).map(|key| key.name.clone()));
        // Drops a grant whose key is unknown: without a key it would admit unsigned requests.
        if key != Some(None) {
            secondaries.grants.push(TransferGrant { from: grant.from, key: key.flatten() });
        }
    }
    if let Some(at) =
        written.notify_at.as_ref().filter(|_| written.allow.is_empty() && !written.notify.is_empty())
    {
        let issue = Issue::warning(at.clone(), "`notify` is useless: no client may transfer this zone");
        issues.push(issue.remedy("name the secondaries in `allow`, too"));
    }
    for notified in &written.notify {
        let key = notified.key.as_ref().and_then(|key| known(key, keys, issues));
        secondaries.notify.push(NotifyTarget { address: notified.address, key });
    }
    secondaries
}

/// The TSIG key of this name. Reports an unknown name.
pub(super) fn known(
    name: &Written<Name>,
    keys: &[Arc<TsigKey>],
    issues: &mut Vec<Issue>,
) -> Option<Arc<TsigKey>> {
    let key = keys.iter().find(|key| key.name == name.value);
    if key.is_none() {
        let spelt = |name: &Name| name.to_string().trim_end_matches('.').to_owned();
        let names: Vec<String> = keys.iter().map(|key| spelt(&key.name)).collect();
        let issue = Issue::error(name.at.clone(), format!("no key is called `{}`", spelt(&name.value)));
        let near = nearest(&spelt(&name.value), names.iter().map(String::as_str));
        issues.push(issue.remedy(match near {
            Some(near) => format!("there is `{near}`"),
            None if names.is_empty() => "write `[key.\"…\"]` into steerdns.toml".into(),
            None => format!("there is {}", listed(&names, "and")),
        }));
    }
    key.cloned()
}
