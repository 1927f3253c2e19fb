//! `steerdns key`

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use super::table::{age, is_coloured, lines};
use super::{Config, failed, keeper, key_files, print, wait};
use crate::dns::dnssec::key::{DnssecKey, DsDigest, KSK, ZSK};
use crate::dns::dnssec::key_file::{format_ds_record, format_public_key_file};
use crate::dns::dnssec::rollover::{self, ParentDs};
use crate::dns::dnssec::signer::{SigningPolicy, ZoneKey};
use crate::dns::wire::name::Name;
use crate::files::server::ServerConfig;
use crate::io::clock::unix_now;
use crate::io::load::load_without_geo_data;
use crate::io::probe::parent_ds::lookup_parent_ds;
use crate::io::state::{KEYS_DIR, read_zone_keys, write_key};
use crate::server::dnssec::key_manager::generate_zone_keys;
use crate::serving::plan::Plan;
use crate::serving::plan::zones::ServedZone;

/// Manages the keys that sign zones. They are in `keys/` in the state directory; a running server takes changes over within seconds.
#[derive(Debug, clap::Args)]
pub(super) struct KeyCommand {
    #[command(subcommand)]
    deed: Deed,
}

#[derive(Debug, clap::Subcommand)]
enum Deed {
    /// Lists the keys, and what each does now
    List {
        #[command(flatten)]
        of: Of,
    },
    /// Prints what the parent zone must have, in every form that registrars ask for
    Ds {
        #[command(flatten)]
        of: Of,
    },
    /// Makes the keys of a zone, as its `[dnssec]` says. A server does so itself where a signed zone has none
    Generate {
        #[command(flatten)]
        of: Of,
    },
    /// Takes over the keys of zones from BIND (`K….key` and `K….private`), Knot (PEM) or another server: all of a zone at once
    Import {
        /// The private keys: `.private` files, each with its `.key` beside it; with --dnskey also PEM files
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// The DNSKEY records to take over, as `dig ZONE DNSKEY` prints them: they tell the zone and the role of each key
        #[arg(long, value_name = "FILE")]
        dnskey: Option<PathBuf>,
        #[command(flatten)]
        config: Config,
    },
    /// Begins to replace a key. The server takes the further steps itself, when caches and the parent zone permit
    Roll {
        /// Replace the key that signs data; also adds it or takes it away after `keys` was changed
        #[arg(long)]
        data: bool,
        #[command(flatten)]
        of: Of,
    },
}

#[derive(Debug, clap::Args)]
struct Of {
    /// The zone; by default the only one that is signed
    #[arg(value_name = "ZONE")]
    zone: Option<String>,
    #[command(flatten)]
    config: Config,
}

/// A signed zone of the files.
struct Zone {
    origin: Name,
    policy: SigningPolicy,
    /// The greatest TTL of the zone's records.
    ttl_s: u32,
    server: Arc<ServerConfig>,
    /// The resolvers that the files name, to ask for the parent's DS records.
    resolvers: Arc<[SocketAddr]>,
}

impl KeyCommand {
    pub(super) fn run(self) -> ExitCode {
        let words = match self.deed {
            Deed::List { of } => of.zones().and_then(|zones| list(&zones)),
            Deed::Ds { of } => of.zone().and_then(|zone| for_parent(&zone)),
            Deed::Generate { of } => of.zone().and_then(|zone| generate(&zone)),
            Deed::Import { files, dnskey, config } => import(&files, dnskey.as_deref(), &config),
            Deed::Roll { data, of } => of.zone().and_then(|zone| begin(&zone, data)),
        };
        match words {
            Ok(words) => print(words),
            Err(what) => failed(what),
        }
    }
}

fn read(config: &Config) -> Result<(ServerConfig, Plan), String> {
    load_without_geo_data(&config.file())
        .ok_or_else(|| "the files have mistakes: `steerdns check` lists them".into())
}

impl Of {
    /// The signed zones, or the one that was named.
    fn zones(&self) -> Result<Vec<Zone>, String> {
        let (server, plan) = read(&self.config)?;
        let server = Arc::new(server);
        let named = self.zone.as_ref().map(|name| Name::parse(name, Some(&Name::root())));
        let named = named.transpose().map_err(|error| error.to_string())?;
        let zone = |(number, zone): (u32, &ServedZone)| {
            let ttl_s = plan.zones.denial_chain(number)?.max_ttl_secs;
            let (policy, origin) = (zone.dnssec.clone()?, zone.origin.clone());
            let resolvers = Arc::clone(&plan.settings.resolvers);
            Some(Zone { origin, policy, ttl_s, server: Arc::clone(&server), resolvers })
        };
        let is_meant =
            |(_, zone): &(u32, &ServedZone)| named.as_ref().is_none_or(|name| *name == zone.origin);
        let zones: Vec<Zone> = (0..).zip(&plan.served_zones).filter(is_meant).filter_map(zone).collect();
        match (zones.is_empty(), named) {
            (false, _) => Ok(zones),
            (true, Some(name)) if !plan.apexes.contains_key(&name) => {
                let zones: Vec<_> =
                    plan.served_zones.iter().take(5).map(|zone| zone.origin.to_string()).collect();
                let more = if plan.served_zones.len() > zones.len() { " …" } else { "" };
                Err(format!("there is no zone {name} here, but {}{more}", zones.join(", ")))
            }
            (true, None) => Err("no zone is signed: write `[dnssec] sign = true` into its TOML file".into()),
            (true, Some(name)) => {
                Err(format!("{name} is not signed here: write `[dnssec] sign = true` into its TOML file"))
            }
        }
    }

    fn zone(&self) -> Result<Zone, String> {
        let mut zones = self.zones()?;
        match zones.len() {
            1 => Ok(zones.remove(0)),
            _ => {
                let names: Vec<String> = zones.iter().map(|zone| zone.origin.to_string()).collect();
                Err(format!("several zones are signed: name one of {}", names.join(", ")))
            }
        }
    }
}

impl Zone {
    fn keys(&self) -> Result<Vec<ZoneKey>, String> {
        self.keys_in(&self.server.state)
    }

    fn keys_in(&self, state: &Path) -> Result<Vec<ZoneKey>, String> {
        let keys = read_zone_keys(state, &self.origin)?;
        match keys.is_empty() {
            false => Ok(keys),
            true => Err(format!(
                "{} has no keys here yet. The server makes them when it loads the zone with `sign = true`; if the zone was signed before, import or restore its keys first",
                self.origin
            )),
        }
    }

    /// The DS records in the parent zone; `None` where it cannot be asked.
    fn parent(&self) -> Option<ParentDs> {
        wait(lookup_parent_ds(&self.origin, &self.policy.parent_servers, &self.resolvers)).ok()?.ok()
    }
}

fn list(zones: &[Zone]) -> Result<String, String> {
    let now = unix_now().as_secs();
    let mut rows =
        vec![["zone", "key", "algorithm", "signs", "next step", "state"].map(String::from).to_vec()];
    for zone in zones {
        let keys = match zone.keys() {
            Ok(keys) => keys,
            Err(what) => {
                rows.push([&zone.origin.to_string(), "-", "-", "-", "-", &what].map(String::from).to_vec());
                continue;
            }
        };
        let parent = zone.parent();
        let is_split = keys.iter().any(|held| !held.key.public_key().is_ksk() && held.times.is_active(now));
        for ZoneKey { key, times } in &keys {
            let public = key.public_key();
            let signs = match (public.is_ksk(), is_split) {
                (true, false) => "everything",
                (true, true) => "keys",
                (false, _) => "data",
            };
            let state = rollover::describe_key_state(
                &zone.origin,
                public,
                times,
                parent.as_ref(),
                zone.policy.withdraw_ds,
                now,
            );
            let next = rollover::secs_until_next_step(times, now)
                .map_or("-".into(), |seconds| format!("in {}", age(seconds)));
            let (zone, tag) = (zone.origin.to_string(), key.key_tag().to_string());
            let algorithm = public.algorithm.mnemonic().into();
            rows.push(vec![zone, tag, algorithm, signs.into(), next, state.into()]);
        }
    }
    Ok(lines(&rows, is_coloured()).join("\n") + "\n")
}

fn for_parent(zone: &Zone) -> Result<String, String> {
    let now = unix_now().as_secs();
    if zone.policy.withdraw_ds {
        return Ok(format!(
            "; {} goes unsigned (`withdraw = true`): remove all of its DS records\n",
            zone.origin
        ));
    }
    let mut text = String::new();
    for ZoneKey { key, times } in zone.keys()? {
        let public = key.public_key();
        if !public.is_ksk() || !times.is_cds_published(now) {
            continue;
        }
        let dnskey = format_public_key_file(&zone.origin, public);
        let dnskey = dnskey.lines().last().unwrap_or_default();
        for digest in [DsDigest::Sha256, DsDigest::Sha384] {
            let _ = writeln!(text, "{}", format_ds_record(&zone.origin, public, digest));
        }
        let _ = writeln!(text, "{dnskey}");
        let (tag, number) = (public.key_tag(), public.algorithm.number());
        let _ = writeln!(
            text,
            "; forms ask for: key tag {tag}, algorithm {number}, digest type 2, and the digest of the first line"
        );
    }
    Ok(text)
}

fn generate(zone: &Zone) -> Result<String, String> {
    let state = keeper(&zone.server)?;
    if !read_zone_keys(&state, &zone.origin)?.is_empty() {
        return Err(format!("{} has keys already: `steerdns key roll` replaces one", zone.origin));
    }
    let keys = generate_zone_keys(&state, &zone.origin, &zone.policy, unix_now().as_secs())?;
    let entry = keys.iter().map(|held| held.key.public_key()).find(|key| key.is_ksk());
    let ds = entry.map(|key| format_ds_record(&zone.origin, key, DsDigest::Sha256)).unwrap_or_default();
    Ok(format!(
        "{} has keys now. Give its parent zone this record once all nameservers sign:\n{ds}\n",
        zone.origin
    ))
}

fn import(files: &[PathBuf], dnskey: Option<&Path>, config: &Config) -> Result<String, String> {
    let (server, plan) = read(config)?;
    let mut words = String::new();
    // All key files are checked before one is written.
    let keys = match dnskey {
        Some(records) => key_files::matched(files, records, &mut words)?,
        None => key_files::pairs(files)?,
    };
    let state = keeper(&server)?;
    for (origin, new) in &keys {
        let name = |held: &ZoneKey| (held.key.key_tag(), held.key.public_key().algorithm);
        let is_like = |held: &&ZoneKey| {
            new.iter().any(|new| name(new) == name(held) && new.key.public_key() != held.key.public_key())
        };
        if let Some(like) = read_zone_keys(&state, origin)?.iter().find(is_like) {
            // Files are named by tag and algorithm, and validators would have to try both keys.
            return Err(format!(
                "{origin} has another key {} of the same algorithm: replace that one first, with `steerdns key roll`",
                like.key.key_tag()
            ));
        }
    }
    let now = unix_now().as_secs();
    for (origin, mut new) in keys {
        let is_known = |held: &ZoneKey| new.iter().any(|new| new.key.public_key() == held.key.public_key());
        let mut held = read_zone_keys(&state, &origin)?;
        held.retain(|held| !is_known(held));
        let from = held.len();
        let number = plan.apexes.get(&origin).copied();
        let ttl_s =
            number.and_then(|zone| plan.zones.denial_chain(zone)).map_or(86_400, |of| of.max_ttl_secs);
        let is_in_service = from > 0;
        for ZoneKey { key, times } in new.iter_mut().filter(|_| is_in_service) {
            *times = match key.public_key().is_ksk() {
                true => rollover::schedule_new_ksk(*times, ttl_s, now),
                false => rollover::schedule_new_zsk(*times, now),
            };
        }
        let policy = number.and_then(|zone| plan.served_zones[zone as usize].dnssec.as_ref());
        let at = policy.map_or(&[][..], |policy| &policy.parent_servers);
        let parent = wait(lookup_parent_ds(&origin, at, &plan.settings.resolvers)).ok().and_then(Result::ok);
        let is_split = new.iter().any(|held| !held.key.public_key().is_ksk());
        if is_split && policy.is_some_and(|policy| !policy.has_separate_zsk) {
            let _ = writeln!(
                words,
                "{origin} has a key for data alone: write `keys = \"two\"` into its `[dnssec]` to keep it so"
            );
        }
        new.sort_by_key(|held| held.times.created);
        held.extend(new);
        rollover::adopt_imported_keys(&mut held, &origin, parent.as_ref(), now);
        for ZoneKey { key, times } in &held[from..] {
            write_key(&state, &origin, key, times).map_err(|error| {
                let directory = server.state.join(KEYS_DIR);
                format!("key {} cannot be kept in `{}`: {error}", key.key_tag(), directory.display())
            })?;
            let _ = writeln!(words, "{origin} has key {} now", key.key_tag());
        }
    }
    Ok(words)
}

fn begin(zone: &Zone, data: bool) -> Result<String, String> {
    let state = keeper(&zone.server)?;
    let (now, mut held) = (unix_now().as_secs(), zone.keys_in(&state)?);
    let wrong = |what: String| format!("{}: {what}", zone.origin);
    let kept = |error: std::io::Error| {
        format!("the keys cannot be kept in `{}`: {error}", zone.server.state.display())
    };
    if data && !zone.policy.has_separate_zsk {
        rollover::retire_zsks(&mut held, zone.ttl_s, now).map_err(wrong)?;
        for ZoneKey { key, times } in &held {
            write_key(&state, &zone.origin, key, times).map_err(kept)?;
        }
        return Ok(format!(
            "one key signs everything in {} now; the other one goes once no cache needs it\n",
            zone.origin
        ));
    }
    let flags = if data { ZSK } else { KSK };
    // A zone-signing key gets the algorithm of the key-signing key, or some validators would find no signature.
    let entry = held.iter().rfind(|held| held.key.public_key().is_ksk() && held.times.is_active(now));
    let algorithm =
        entry.filter(|_| data).map_or(zone.policy.algorithm, |held| held.key.public_key().algorithm);
    let new = DnssecKey::generate(algorithm, flags, &held).map_err(|error| error.to_string())?;
    let times = rollover::start_rollover(&mut held, &new, zone.ttl_s, now).map_err(wrong)?;
    write_key(&state, &zone.origin, &new, &times).map_err(kept)?;
    for ZoneKey { key, times } in &held {
        write_key(&state, &zone.origin, key, times).map_err(kept)?;
    }
    let mut words =
        format!("{} gets key {}; `steerdns key list` shows how far it is\n", zone.origin, new.key_tag());
    if !data {
        let ds = format_ds_record(&zone.origin, new.public_key(), DsDigest::Sha256);
        // With double DS, the new key comes into the zone only when the parent has both DS records.
        let what = match times.is_published(now) {
            true => "needs this DS record in place of the old one, once `steerdns key ds` prints it",
            false => {
                "needs this DS record now, beside the old one, which must stay while `steerdns key ds` prints it"
            }
        };
        let _ = writeln!(words, "A parent that does not read CDS records {what}:\n{ds}");
    }
    Ok(words)
}
