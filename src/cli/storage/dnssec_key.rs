//! `steerdns key`: manages DNSSEC keys.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use crate::cli::support::table::{format_age, format_table, is_color_enabled};
use crate::cli::{
    ConfigArgs, block_on, enter_state_dir_as_owner, print_stdout, report_failure, storage::dnssec_key_files,
};
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::zones::ServedZone;
use steerdns_core::dns::dnssec::key::{DnssecKey, DsDigest, KSK, ZSK};
use steerdns_core::dns::dnssec::key_file::{format_ds_record, format_public_key_file};
use steerdns_core::dns::dnssec::rollover::{self, ParentDs};
use steerdns_core::dns::dnssec::signer::{SigningPolicy, ZoneKey};
use steerdns_core::dns::wire::name::Name;
use steerdns_io::clock::unix_now;
use steerdns_io::load::load_without_geo_data;
use steerdns_io::probe::parent_ds::lookup_parent_ds;
use steerdns_io::state::{KEYS_DIR, read_zone_keys, write_key};
use steerdns_server::dnssec::key_manager::generate_zone_keys;

/// Manages the keys that sign zones. They are in `keys/` in the state directory; a running server takes changes over within seconds.
#[derive(Debug, clap::Args)]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    subcommand: KeySubcommand,
}

#[derive(Debug, clap::Subcommand)]
enum KeySubcommand {
    /// Lists the keys, and what each does now
    List {
        #[command(flatten)]
        zone: KeyZoneArgs,
    },
    /// Prints what the parent zone must have, in every form that registrars ask for
    Ds {
        #[command(flatten)]
        zone: KeyZoneArgs,
    },
    /// Makes the keys of a zone, as its `[dnssec]` says. A server does so itself where a signed zone has none
    Generate {
        #[command(flatten)]
        zone: KeyZoneArgs,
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
        config: ConfigArgs,
    },
    /// Begins to replace a key. The server takes the further steps itself, when caches and the parent zone permit
    Roll {
        /// Replace the key that signs data; also adds it or takes it away after `keys` was changed
        #[arg(long)]
        data: bool,
        #[command(flatten)]
        zone: KeyZoneArgs,
    },
}

#[derive(Debug, clap::Args)]
struct KeyZoneArgs {
    /// The zone; by default the only one that is signed
    #[arg(value_name = "ZONE")]
    zone: Option<String>,
    #[command(flatten)]
    config: ConfigArgs,
}

/// A configured zone that is signed with DNSSEC.
struct ManagedZone {
    origin: Name,
    policy: SigningPolicy,
    /// The highest TTL in the zone.
    max_ttl_secs: u32,
    server: Arc<ServerConfig>,
    /// The configured resolvers, used to look up the parent's DS records.
    resolvers: Arc<[SocketAddr]>,
}

impl KeyArgs {
    /// Lists, generates, imports or rolls over DNSSEC keys, or prints the records for the parent zone.
    pub(crate) fn run(self) -> ExitCode {
        let output = match self.subcommand {
            KeySubcommand::List { zone: args } => args.signed_zones().and_then(|zones| list_keys(&zones)),
            KeySubcommand::Ds { zone: args } => {
                args.single_zone().and_then(|zone| format_parent_records(&zone))
            }
            KeySubcommand::Generate { zone: args } => {
                args.single_zone().and_then(|zone| generate_keys(&zone))
            }
            KeySubcommand::Import { files, dnskey, config } => {
                import_keys(&files, dnskey.as_deref(), &config)
            }
            KeySubcommand::Roll { data, zone: args } => {
                args.single_zone().and_then(|zone| start_rollover(&zone, data))
            }
        };
        match output {
            Ok(output) => print_stdout(output),
            Err(message) => report_failure(message),
        }
    }
}

/// Loads the configuration without GeoIP data.
fn load_config(config: &ConfigArgs) -> Result<(ServerConfig, Plan), String> {
    load_without_geo_data(&config.path())
        .ok_or_else(|| "the files have mistakes: `steerdns check` lists them".into())
}

impl KeyZoneArgs {
    /// Returns the zone given on the command line, or all signed zones. Fails if none of them is signed.
    fn signed_zones(&self) -> Result<Vec<ManagedZone>, String> {
        let (server, plan) = load_config(&self.config)?;
        let server = Arc::new(server);
        let requested = self.zone.as_ref().map(|name| Name::parse(name, Some(&Name::root())));
        let requested = requested.transpose().map_err(|error| error.to_string())?;
        let zone = |(index, zone): (u32, &ServedZone)| {
            let max_ttl_secs = plan.zones.denial_chain(index)?.max_ttl_secs;
            let (policy, origin) = (zone.dnssec.clone()?, zone.origin.clone());
            let resolvers = Arc::clone(&plan.settings.resolvers);
            Some(ManagedZone { origin, policy, max_ttl_secs, server: Arc::clone(&server), resolvers })
        };
        let is_requested =
            |(_, zone): &(u32, &ServedZone)| requested.as_ref().is_none_or(|name| *name == zone.origin);
        let zones: Vec<ManagedZone> =
            (0..).zip(&plan.served_zones).filter(is_requested).filter_map(zone).collect();
        match (zones.is_empty(), requested) {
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

    /// Returns the zone given on the command line, or the only signed zone.
    fn single_zone(&self) -> Result<ManagedZone, String> {
        let mut zones = self.signed_zones()?;
        match zones.len() {
            1 => Ok(zones.remove(0)),
            _ => {
                let names: Vec<String> = zones.iter().map(|zone| zone.origin.to_string()).collect();
                Err(format!("several zones are signed: name one of {}", names.join(", ")))
            }
        }
    }
}

impl ManagedZone {
    /// Reads the zone's keys from the state directory. Fails if there are none.
    fn load_keys(&self) -> Result<Vec<ZoneKey>, String> {
        self.load_keys_from(&self.server.state)
    }

    /// Reads the zone's keys from `state_dir`. Fails if it has none.
    fn load_keys_from(&self, state_dir: &Path) -> Result<Vec<ZoneKey>, String> {
        let keys = read_zone_keys(state_dir, &self.origin)?;
        match keys.is_empty() {
            false => Ok(keys),
            true => Err(format!(
                "{} has no keys here yet. The server makes them when it loads the zone with `sign = true`; if the zone was signed before, import or restore its keys first",
                self.origin
            )),
        }
    }

    /// Looks up the DS records in the parent zone. Returns `None` if the lookup fails.
    fn query_parent_ds(&self) -> Option<ParentDs> {
        block_on(lookup_parent_ds(&self.origin, &self.policy.parent_servers, &self.resolvers)).ok()?.ok()
    }
}

/// Formats a table of the zones' keys, with the role and rollover state of each.
fn list_keys(zones: &[ManagedZone]) -> Result<String, String> {
    let now = unix_now().as_secs();
    let mut rows =
        vec![["zone", "key", "algorithm", "signs", "next step", "state"].map(String::from).to_vec()];
    for zone in zones {
        let keys = match zone.load_keys() {
            Ok(keys) => keys,
            Err(message) => {
                rows.push(
                    [&zone.origin.to_string(), "-", "-", "-", "-", &message].map(String::from).to_vec(),
                );
                continue;
            }
        };
        let parent = zone.query_parent_ds();
        let is_split = keys.iter().any(|held| !held.key.public_key().is_ksk() && held.times.is_active(now));
        for ZoneKey { key, times } in &keys {
            let public = key.public_key();
            let signs = match (public.is_ksk(), is_split) {
                (true, false) => "everything",
                (true, true) => "keys",
                (false, _) => "data",
            };
            let rollover_state = rollover::describe_key_state(
                &zone.origin,
                public,
                times,
                parent.as_ref(),
                zone.policy.withdraw_ds,
                now,
            );
            let next = rollover::secs_until_next_step(times, now)
                .map_or("-".into(), |seconds| format!("in {}", format_age(seconds)));
            let (zone, tag) = (zone.origin.to_string(), key.key_tag().to_string());
            let algorithm = public.algorithm.mnemonic().into();
            rows.push(vec![zone, tag, algorithm, signs.into(), next, rollover_state.into()]);
        }
    }
    Ok(format_table(&rows, is_color_enabled()).join("\n") + "\n")
}

/// Formats the DS and DNSKEY records that the parent zone needs.
fn format_parent_records(zone: &ManagedZone) -> Result<String, String> {
    let now = unix_now().as_secs();
    if zone.policy.withdraw_ds {
        return Ok(format!(
            "; {} goes unsigned (`withdraw = true`): remove all of its DS records\n",
            zone.origin
        ));
    }
    let mut text = String::new();
    for ZoneKey { key, times } in zone.load_keys()? {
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
        let (tag, algorithm_number) = (public.key_tag(), public.algorithm.number());
        let _ = writeln!(
            text,
            "; forms ask for: key tag {tag}, algorithm {algorithm_number}, digest type 2, and the digest of the first line"
        );
    }
    Ok(text)
}

/// Generates a zone's first keys, and returns the text to print, including the DS record.
fn generate_keys(zone: &ManagedZone) -> Result<String, String> {
    let state_dir = enter_state_dir_as_owner(&zone.server)?;
    if !read_zone_keys(&state_dir, &zone.origin)?.is_empty() {
        return Err(format!("{} has keys already: `steerdns key roll` replaces one", zone.origin));
    }
    let keys = generate_zone_keys(&state_dir, &zone.origin, &zone.policy, unix_now().as_secs())?;
    let ksk = keys.iter().map(|held| held.key.public_key()).find(|key| key.is_ksk());
    let ds = ksk.map(|key| format_ds_record(&zone.origin, key, DsDigest::Sha256)).unwrap_or_default();
    Ok(format!(
        "{} has keys now. Give its parent zone this record once all nameservers sign:\n{ds}\n",
        zone.origin
    ))
}

/// Imports the private keys in `files`, and returns the text to print. `dnskey` is an optional file with
/// their DNSKEY records.
fn import_keys(files: &[PathBuf], dnskey: Option<&Path>, config: &ConfigArgs) -> Result<String, String> {
    let (server, plan) = load_config(config)?;
    let mut output = String::new();
    // Validate all key files before writing any.
    let keys = match dnskey {
        Some(records) => dnssec_key_files::match_private_keys(files, records, &mut output)?,
        None => dnssec_key_files::read_key_pairs(files)?,
    };
    let state_dir = enter_state_dir_as_owner(&server)?;
    for (origin, new) in &keys {
        let key_id = |held: &ZoneKey| (held.key.key_tag(), held.key.public_key().algorithm);
        let has_tag_collision = |held: &&ZoneKey| {
            new.iter().any(|new| key_id(new) == key_id(held) && new.key.public_key() != held.key.public_key())
        };
        if let Some(colliding) = read_zone_keys(&state_dir, origin)?.iter().find(has_tag_collision) {
            // Files are named by tag and algorithm, and validators would have to try both keys.
            return Err(format!(
                "{origin} has another key {} of the same algorithm: replace that one first, with `steerdns key roll`",
                colliding.key.key_tag()
            ));
        }
    }
    let now = unix_now().as_secs();
    for (origin, mut new) in keys {
        let is_known = |held: &ZoneKey| new.iter().any(|new| new.key.public_key() == held.key.public_key());
        let mut held = read_zone_keys(&state_dir, &origin)?;
        held.retain(|held| !is_known(held));
        let first_new = held.len();
        let index = plan.apexes.get(&origin).copied();
        let ttl_secs =
            index.and_then(|zone| plan.zones.denial_chain(zone)).map_or(86_400, |denial| denial.max_ttl_secs);
        let is_in_service = first_new > 0;
        for ZoneKey { key, times } in new.iter_mut().filter(|_| is_in_service) {
            *times = match key.public_key().is_ksk() {
                true => rollover::schedule_new_ksk(*times, ttl_secs, now),
                false => rollover::schedule_new_zsk(*times, now),
            };
        }
        let policy = index.and_then(|zone| plan.served_zones[zone as usize].dnssec.as_ref());
        let parent_servers = policy.map_or(&[][..], |policy| &policy.parent_servers);
        let parent = block_on(lookup_parent_ds(&origin, parent_servers, &plan.settings.resolvers))
            .ok()
            .and_then(Result::ok);
        let is_split = new.iter().any(|held| !held.key.public_key().is_ksk());
        if is_split && policy.is_some_and(|policy| !policy.has_separate_zsk) {
            let _ = writeln!(
                output,
                "{origin} has a key for data alone: write `keys = \"two\"` into its `[dnssec]` to keep it so"
            );
        }
        new.sort_by_key(|held| held.times.created);
        held.extend(new);
        rollover::adopt_imported_keys(&mut held, &origin, parent.as_ref(), now);
        for ZoneKey { key, times } in &held[first_new..] {
            write_key(&state_dir, &origin, key, times).map_err(|error| {
                let directory = server.state.join(KEYS_DIR);
                format!("key {} cannot be kept in `{}`: {error}", key.key_tag(), directory.display())
            })?;
            let _ = writeln!(output, "{origin} has key {} now", key.key_tag());
        }
    }
    Ok(output)
}

/// Starts a rollover of the key-signing key, or of the zone-signing key if `roll_zsk` is set. Returns the
/// text to print.
fn start_rollover(zone: &ManagedZone, roll_zsk: bool) -> Result<String, String> {
    let state_dir = enter_state_dir_as_owner(&zone.server)?;
    let (now, mut held) = (unix_now().as_secs(), zone.load_keys_from(&state_dir)?);
    let zone_error = |message: String| format!("{}: {message}", zone.origin);
    let write_error = |error: std::io::Error| {
        format!("the keys cannot be kept in `{}`: {error}", zone.server.state.display())
    };
    if roll_zsk && !zone.policy.has_separate_zsk {
        rollover::retire_zsks(&mut held, zone.max_ttl_secs, now).map_err(zone_error)?;
        for ZoneKey { key, times } in &held {
            write_key(&state_dir, &zone.origin, key, times).map_err(write_error)?;
        }
        return Ok(format!(
            "one key signs everything in {} now; the other one goes once no cache needs it\n",
            zone.origin
        ));
    }
    let flags = if roll_zsk { ZSK } else { KSK };
    // A zone-signing key must use the algorithm of the key-signing key, or some validators would find no
    // signature.
    let ksk = held.iter().rfind(|held| held.key.public_key().is_ksk() && held.times.is_active(now));
    let algorithm =
        ksk.filter(|_| roll_zsk).map_or(zone.policy.algorithm, |held| held.key.public_key().algorithm);
    let new = DnssecKey::generate(algorithm, flags, &held).map_err(|error| error.to_string())?;
    let times = rollover::start_rollover(&mut held, &new, zone.max_ttl_secs, now).map_err(zone_error)?;
    write_key(&state_dir, &zone.origin, &new, &times).map_err(write_error)?;
    for ZoneKey { key, times } in &held {
        write_key(&state_dir, &zone.origin, key, times).map_err(write_error)?;
    }
    let mut output =
        format!("{} gets key {}; `steerdns key list` shows how far it is\n", zone.origin, new.key_tag());
    if !roll_zsk {
        let ds = format_ds_record(&zone.origin, new.public_key(), DsDigest::Sha256);
        // With the double-DS method, the new key is published only after the parent has both DS records.
        let instruction = match times.is_published(now) {
            true => "needs this DS record in place of the old one, once `steerdns key ds` prints it",
            false => {
                "needs this DS record now, beside the old one, which must stay while `steerdns key ds` prints it"
            }
        };
        let _ = writeln!(output, "A parent that does not read CDS records {instruction}:\n{ds}");
    }
    Ok(output)
}
