//! `steerdns key`: manages DNSSEC keys.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use serde_json::json;

use super::dnssec_key_files;
use crate::cli::support::offline_change::{AttributionArgs, OfflineOutcome, StateDirAccess};
use crate::cli::support::table::{format_age, format_table, is_color_enabled};
use crate::cli::{ConfigArgs, block_on, print_stdout, report_failure};
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::zones::ServedZone;
use steerdns_core::dns::dnssec::key::{DnssecKey, DsDigest, KSK, ZSK};
use steerdns_core::dns::dnssec::key_file::{format_ds_record, format_public_key_file};
use steerdns_core::dns::dnssec::rollover::{self, ParentDs};
use steerdns_core::dns::dnssec::signer::{SigningPolicy, ZoneKey};
use steerdns_core::dns::wire::name::Name;
use steerdns_io::clock::unix_now;
use steerdns_io::load::ConfigLoader;
use steerdns_io::probe::parent_ds::{ParentDiscovery, lookup_parent_ds};
use steerdns_io::state::{KEYS_DIR, read_zone_keys, write_key};
use steerdns_server::dnssec::key_manager::generate_zone_keys;

/// How many parents `key list` queries at once. Each needs a socket per nameserver address.
const MAX_CONCURRENT_LOOKUPS: usize = 16;

/// Manage DNSSEC keys.
///
/// Keys are stored in `keys/` in the state directory. A running server picks up changes within seconds.
#[derive(Debug, clap::Args)]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    subcommand: KeySubcommand,
}

#[derive(Debug, clap::Subcommand)]
enum KeySubcommand {
    /// List keys with their roles and rollover states
    List {
        #[command(flatten)]
        zone: KeyZoneArgs,
    },
    /// Print the DS and DNSKEY records for the parent zone, in the formats that registrars require
    Ds {
        #[command(flatten)]
        zone: KeyZoneArgs,
    },
    /// Generate keys for a zone according to its `[dnssec]` settings.
    ///
    /// The server does this automatically for a signed zone that has no keys.
    Generate {
        #[command(flatten)]
        attribution: AttributionArgs,
        #[command(flatten)]
        zone: KeyZoneArgs,
    },
    /// Import keys from BIND, Knot or another nameserver.
    ///
    /// Reads BIND key files (`K*.key` and `K*.private`) and Knot's PEM files. Import all keys of a zone in
    /// one command.
    Import {
        /// Private key files: either `.private` files, each in the same directory as its `.key` file, or PEM
        /// files, which require --dnskey
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// File with the DNSKEY records to import, as printed by `dig ZONE DNSKEY`; identifies the zone and
        /// role of each key
        #[arg(long, value_name = "FILE")]
        dnskey: Option<PathBuf>,
        #[command(flatten)]
        attribution: AttributionArgs,
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Start a key rollover.
    ///
    /// The server performs the remaining steps automatically, waiting where necessary for cached records to
    /// expire and for the parent zone to be updated.
    Roll {
        /// Roll over the zone-signing key (ZSK) instead of the key-signing key. Also use this option to add
        /// or remove the ZSK after you change the `keys` setting
        #[arg(long)]
        data: bool,
        #[command(flatten)]
        attribution: AttributionArgs,
        #[command(flatten)]
        zone: KeyZoneArgs,
    },
}

#[derive(Debug, clap::Args)]
struct KeyZoneArgs {
    /// Zone name; may be omitted if only one zone is signed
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
    pub(crate) fn run(self) -> ExitCode {
        let output = match self.subcommand {
            KeySubcommand::List { zone: args } => args.signed_zones().and_then(|zones| list_keys(&zones)),
            KeySubcommand::Ds { zone: args } => {
                args.single_zone().and_then(|zone| format_parent_records(&zone))
            }
            KeySubcommand::Generate { attribution, zone: args } => args.single_zone().and_then(|zone| {
                let params = json!({ "command": "generate", "zone": zone.origin.to_string() });
                attribution.run_audited(&zone.server, "key", params, |access| generate_keys(&zone, access))
            }),
            KeySubcommand::Import { files, dnskey, attribution, config } => {
                load_config(&config).and_then(|(server, plan)| {
                    let paths: Vec<_> = files.iter().map(|file| file.display().to_string()).collect();
                    let params = json!({ "command": "import", "files": paths });
                    attribution.run_audited(&server, "key", params, |access| {
                        import_keys(&files, dnskey.as_deref(), &server, &plan, access)
                    })
                })
            }
            KeySubcommand::Roll { data, attribution, zone: args } => args.single_zone().and_then(|zone| {
                let params = json!({ "command": "roll", "zone": zone.origin.to_string(), "data": data });
                attribution
                    .run_audited(&zone.server, "key", params, |access| start_rollover(&zone, data, access))
            }),
        };
        output.map_or_else(report_failure, print_stdout)
    }
}

/// Skips the GeoIP data.
fn load_config(config: &ConfigArgs) -> Result<(ServerConfig, Plan), String> {
    ConfigLoader::new(&config.path())
        .load_without_geo_data()
        .ok_or_else(|| "the configuration has errors; run `steerdns check` for details".into())
}

impl KeyZoneArgs {
    /// Returns the zone given on the command line, or else all signed zones. Fails if there is none.
    fn signed_zones(&self) -> Result<Vec<ManagedZone>, String> {
        let (server, plan) = load_config(&self.config)?;
        let server = Arc::new(server);
        let requested = self.zone.as_ref().map(|name| Name::parse(name, Some(&Name::root())));
        let requested = requested.transpose().map_err(|error| error.to_string())?;

        let zone = |(index, zone): (u32, &ServedZone)| {
            let max_ttl_secs = plan.zones.denial_chain(index)?.max_ttl_secs;
            let policy = zone.dnssec.clone()?;
            let origin = zone.origin.clone();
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
                Err(format!("unknown zone {name}; configured zones: {}{more}", zones.join(", ")))
            }
            (true, None) => {
                Err("no zone is signed: set `[dnssec] sign = true` in the zone's TOML file".into())
            }
            (true, Some(name)) => {
                Err(format!("zone {name} is not signed: set `[dnssec] sign = true` in its TOML file"))
            }
        }
    }

    /// Returns the zone given on the command line, or else the only signed zone.
    fn single_zone(&self) -> Result<ManagedZone, String> {
        let mut zones = self.signed_zones()?;
        match zones.len() {
            1 => Ok(zones.remove(0)),
            _ => {
                let names: Vec<String> = zones.iter().map(|zone| zone.origin.to_string()).collect();
                Err(format!("multiple zones are signed; specify one of {}", names.join(", ")))
            }
        }
    }
}

impl ManagedZone {
    /// Fails if the zone has no keys.
    fn load_keys(&self) -> Result<Vec<ZoneKey>, String> {
        self.load_keys_from(&self.server.state)
    }

    /// Fails if the zone has no keys.
    fn load_keys_from(&self, state_dir: &Path) -> Result<Vec<ZoneKey>, String> {
        let keys = read_zone_keys(state_dir, &self.origin)?;
        match keys.is_empty() {
            false => Ok(keys),
            true => Err(format!(
                "zone {} has no keys yet. If the zone was previously signed, import or restore its keys; \
                 otherwise, set `sign = true` and reload the server to generate new keys. In a fleet, \
                 that takes a majority of the nameservers; see `steerdns status`",
                self.origin
            )),
        }
    }

    /// Looks up the DS records in the parent zone. Returns `None` if the lookup fails.
    fn query_parent_ds(&self) -> Option<ParentDs> {
        let discovery = ParentDiscovery::start();
        block_on(lookup_parent_ds(&self.origin, &self.policy.parent_servers, &self.resolvers, discovery))
            .ok()?
            .ok()
    }
}

/// The lookups run concurrently, because a firewall may make each of them time out. Zones without keys are skipped.
fn query_parents(zones: &[ManagedZone]) -> Vec<Option<ParentDs>> {
    std::thread::scope(|scope| {
        let mut lookups = Vec::new();
        for zone in zones {
            lookups.push(scope.spawn(|| zone.load_keys().ok().and_then(|_| zone.query_parent_ds())));
        }
        lookups.into_iter().map(|lookup| lookup.join().ok()?).collect()
    })
}

fn list_keys(zones: &[ManagedZone]) -> Result<String, String> {
    let now = unix_now().as_secs();
    let mut rows =
        vec![["zone", "key tag", "algorithm", "role", "next step", "state"].map(String::from).to_vec()];
    let parents = zones.chunks(MAX_CONCURRENT_LOOKUPS).flat_map(query_parents);
    for (zone, parent) in zones.iter().zip(parents) {
        let mut keys = match zone.load_keys() {
            Ok(keys) => keys,
            Err(message) => {
                rows.push(
                    [&zone.origin.to_string(), "-", "-", "-", "-", &message].map(String::from).to_vec(),
                );
                continue;
            }
        };

        rollover::delay_first_cds(&mut keys, parent.as_ref(), zone.max_ttl_secs);

        let is_split = keys.iter().any(|held| !held.key.public_key().is_ksk() && held.times.is_active(now));
        for (index, ZoneKey { key, times }) in keys.iter().enumerate() {
            let public = key.public_key();
            let role = match (public.is_ksk(), is_split) {
                (true, false) => "CSK",
                (true, true) => "KSK",
                (false, _) => "ZSK",
            };
            let rollover_state = rollover::describe_key_state(
                &zone.origin,
                &keys,
                index,
                parent.as_ref(),
                zone.policy.withdraw_ds,
                now,
            );
            let next = rollover::secs_until_next_step(times, now)
                .map_or("-".into(), |seconds| format!("in {}", format_age(seconds)));
            let zone = zone.origin.to_string();
            let tag = key.key_tag().to_string();
            let algorithm = public.algorithm.mnemonic().into();
            rows.push(vec![zone, tag, algorithm, role.into(), next, rollover_state.into()]);
        }
    }

    Ok(format_table(&rows, is_color_enabled()).join("\n") + "\n")
}

/// Formats the DS and DNSKEY records that the parent zone needs.
fn format_parent_records(zone: &ManagedZone) -> Result<String, String> {
    let now = unix_now().as_secs();
    if zone.policy.withdraw_ds {
        return Ok(format!(
            "; DNSSEC is being disabled for {} (`withdraw = true`): remove all of its DS records from the \
             parent zone\n",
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
        let tag = public.key_tag();
        let algorithm_number = public.algorithm.number();
        let _ = writeln!(
            text,
            "; if your registrar requires separate fields, enter key tag {tag}, algorithm \
             {algorithm_number}, digest type 2, and the digest from the first DS record"
        );
    }
    Ok(text)
}

fn generate_keys(zone: &ManagedZone, access: &mut StateDirAccess<'_>) -> Result<OfflineOutcome, String> {
    let state_dir = access.enter()?;
    if !read_zone_keys(&state_dir, &zone.origin)?.is_empty() {
        return Err(format!(
            "zone {} already has keys; use `steerdns key roll` to replace a key",
            zone.origin
        ));
    }
    let keys = generate_zone_keys(&state_dir, &zone.origin, &zone.policy, unix_now().as_secs())?;
    let ksk = keys.iter().map(|held| held.key.public_key()).find(|key| key.is_ksk());
    let ds = ksk.map(|key| format_ds_record(&zone.origin, key, DsDigest::Sha256)).unwrap_or_default();
    let output = format!(
        "generated keys for {}; once all nameservers have signed the zone for its longest TTL, add this DS \
         record to the parent zone:\n{ds}\n",
        zone.origin
    );
    let tags: Vec<String> = keys.iter().map(|held| held.key.key_tag().to_string()).collect();
    Ok(OfflineOutcome {
        summary: format!("generated keys for {} ({})", zone.origin, tags.join(", ")),
        output,
    })
}

/// `dnskey` is an optional file with the DNSKEY records of the private keys in `files`.
fn import_keys(
    files: &[PathBuf],
    dnskey: Option<&Path>,
    server: &ServerConfig,
    plan: &Plan,
    access: &mut StateDirAccess<'_>,
) -> Result<OfflineOutcome, String> {
    let mut output = String::new();
    let mut imported = Vec::new();
    // Validate all key files before writing any.
    let keys = match dnskey {
        Some(records) => dnssec_key_files::match_private_keys(files, records, &mut output)?,
        None => dnssec_key_files::read_key_pairs(files)?,
    };

    let state_dir = access.enter()?;
    for (origin, new) in &keys {
        let key_id = |held: &ZoneKey| (held.key.key_tag(), held.key.public_key().algorithm);
        let has_tag_collision = |held: &&ZoneKey| {
            new.iter().any(|new| key_id(new) == key_id(held) && new.key.public_key() != held.key.public_key())
        };
        if let Some(colliding) = read_zone_keys(&state_dir, origin)?.iter().find(has_tag_collision) {
            // Files are named by tag and algorithm, and validators would have to try both keys.
            return Err(format!(
                "zone {origin} already has a different key with the same algorithm and key tag ({}); replace \
                 the existing key with `steerdns key roll` before importing",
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
        let parent = block_on(lookup_parent_ds(
            &origin,
            parent_servers,
            &plan.settings.resolvers,
            ParentDiscovery::start(),
        ))
        .ok()
        .and_then(Result::ok);
        let is_split = new.iter().any(|held| !held.key.public_key().is_ksk());
        if is_split && policy.is_some_and(|policy| !policy.has_separate_zsk) {
            let _ = writeln!(
                output,
                "zone {origin} has a separate zone-signing key; to keep using two keys, set `keys = \
                 \"two\"` in the zone's `[dnssec]` table"
            );
        }

        new.sort_by_key(|held| held.times.created);
        held.extend(new);
        rollover::adopt_imported_keys(&mut held, &origin, parent.as_ref(), now);
        for ZoneKey { key, times } in &held[first_new..] {
            write_key(&state_dir, &origin, key, times).map_err(|error| {
                let directory = server.state.join(KEYS_DIR);
                format!("cannot save key {} in `{}`: {error}", key.key_tag(), directory.display())
            })?;
            let _ = writeln!(output, "imported key {} for {origin}", key.key_tag());
            imported.push(format!("key {} for {origin}", key.key_tag()));
        }
    }

    Ok(OfflineOutcome { summary: format!("imported {}", imported.join(", ")), output })
}

/// Rolls the KSK, or the ZSK if `roll_zsk` is set.
fn start_rollover(
    zone: &ManagedZone,
    roll_zsk: bool,
    access: &mut StateDirAccess<'_>,
) -> Result<OfflineOutcome, String> {
    let state_dir = access.enter()?;
    let now = unix_now().as_secs();
    let mut held = zone.load_keys_from(&state_dir)?;
    let zone_error = |message: String| format!("{}: {message}", zone.origin);
    let write_error =
        |error: std::io::Error| format!("cannot save the keys in `{}`: {error}", zone.server.state.display());

    if roll_zsk && !zone.policy.has_separate_zsk {
        rollover::retire_zsks(&mut held, zone.max_ttl_secs, now).map_err(zone_error)?;
        for ZoneKey { key, times } in &held {
            write_key(&state_dir, &zone.origin, key, times).map_err(write_error)?;
        }
        let summary = format!("zone {} is now signed with a single key", zone.origin);
        let output = format!(
            "{summary}; the old zone-signing key will be removed once its signatures have expired from \
             caches\n"
        );
        return Ok(OfflineOutcome { summary, output });
    }

    let flags = if roll_zsk { ZSK } else { KSK };
    // A zone-signing key must use the algorithm of the key-signing key, or some validators would find no
    // signature.
    let ksk = held.iter().rfind(|held| held.key.public_key().is_ksk() && held.times.is_active(now));
    let algorithm = match ksk {
        Some(held) if roll_zsk => held.key.public_key().algorithm,
        _ => zone.policy.algorithm,
    };
    let new = DnssecKey::generate(algorithm, flags, &held).map_err(|error| error.to_string())?;
    let times = rollover::start_rollover(&mut held, &new, zone.max_ttl_secs, now).map_err(zone_error)?;
    write_key(&state_dir, &zone.origin, &new, &times).map_err(write_error)?;
    for ZoneKey { key, times } in &held {
        write_key(&state_dir, &zone.origin, key, times).map_err(write_error)?;
    }

    let summary = format!("started a key rollover for {} (new key {})", zone.origin, new.key_tag());
    let mut output = format!("{summary}; run `steerdns key list` to follow its progress\n");
    if !roll_zsk {
        let ds = format_ds_record(&zone.origin, new.public_key(), DsDigest::Sha256);
        let instruction = if times.is_cds_published(now) {
            "add this DS record now, and keep the old record until `steerdns key ds` no longer lists it"
        } else {
            "wait until `steerdns key ds` lists the following DS record, then replace the old DS record with it"
        };
        let _ = writeln!(output, "If the parent zone does not support CDS records, {instruction}:\n{ds}");
    }
    Ok(OfflineOutcome { summary, output })
}
