//! `steerdns fleet`: creates a fleet and manages its members. Also formats the fleet's status.

use std::process::ExitCode;

use serde_json::json;

use super::change_args::ChangeArgs;
use crate::cli::support::offline_change::{AttributionArgs, OfflineOutcome, StateDirAccess};
use crate::cli::{ConfigArgs, print_stderr_line, print_stdout, report_failure};
use steerdns_config::server::ServerConfig;
use steerdns_config::text::wording::invalid_key_reason;
use steerdns_core::fleet::registry::MemberRegistry;
use steerdns_io::admin::requests::RemoveServerRequest;
use steerdns_io::fleet::credentials::FleetCredentials;
use steerdns_io::load;
use steerdns_io::state;
use steerdns_server::identity::read_credentials;

/// The default port for connections between the servers of a fleet.
const DEFAULT_FLEET_PORT: u16 = 7946;

/// Manage a fleet of nameservers that share state.
///
/// A change made on one fleet member is replicated to all others, and the members decide together which nodes
/// are down.
#[derive(Debug, clap::Args)]
pub(crate) struct FleetArgs {
    #[command(subcommand)]
    subcommand: FleetSubcommand,
}

#[derive(Debug, clap::Subcommand)]
enum FleetSubcommand {
    /// Create a fleet with this nameserver as its first member
    Init {
        /// Name of this nameserver; required unless `[fleet] name` is set in steerdns.toml
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        #[command(flatten)]
        attribution: AttributionArgs,
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Generate a join token for another nameserver.
    ///
    /// Pass the token to `steerdns fleet join` on that nameserver. The token contains the new member's
    /// private key. Once the new member connects, any earlier machine with its name is revoked.
    ///
    /// With this nameserver's own name, issue it a new key and certificate instead, which requires the CA key.
    Add {
        /// Name of the nameserver to add
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        attribution: AttributionArgs,
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Join a fleet with a token from `steerdns fleet add`
    Join {
        /// Join token, or `-` to read it from standard input; use `-` to keep the token's private key hidden
        /// from other local users
        #[arg(value_name = "TOKEN")]
        line: String,
        /// If this nameserver is already a member of another fleet, leave that fleet first
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        attribution: AttributionArgs,
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Remove a decommissioned or compromised nameserver and revoke its certificate
    Remove {
        /// Name of the nameserver to remove
        #[arg(value_name = "NAME")]
        name: String,
        /// Reason to record in the audit log
        #[arg(long = "reason", visible_alias = "why", value_name = "REASON")]
        why: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

impl FleetArgs {
    pub(crate) fn run(self) -> ExitCode {
        let output = match self.subcommand {
            FleetSubcommand::Init { name, attribution, config } => {
                read_server_config(&config).and_then(|server| {
                    let params = json!({ "command": "init", "server": name });
                    attribution.run_audited(&server, "fleet", params, |access| {
                        init_fleet(name, &server, &config, access)
                    })
                })
            }
            FleetSubcommand::Add { name, attribution, config } => {
                read_server_config(&config).and_then(|server| {
                    let params = json!({ "command": "add", "server": name });
                    attribution
                        .run_audited(&server, "fleet", params, |access| add_member(&name, &server, access))
                })
            }
            FleetSubcommand::Join { line, replace, attribution, config } => {
                read_server_config(&config).and_then(|server| {
                    // The join token is omitted, because it contains a private key.
                    let params = json!({ "command": "join", "replace": replace });
                    attribution.run_audited(&server, "fleet", params, |access| {
                        join_fleet(line, replace, &server, &config, access)
                    })
                })
            }
            FleetSubcommand::Remove { name, why, change } => {
                let request = RemoveServerRequest { server: name, who: change.operator_name(), why };
                return change.post_and_print("/fleet/remove", &request);
            }
        };
        output.map_or_else(report_failure, print_stdout)
    }
}

/// Reads steerdns.toml on a best-effort basis, ignoring errors in it.
fn read_server_config(config: &ConfigArgs) -> Result<ServerConfig, String> {
    let read = load::read_server_config_lenient(&config.path());
    read.map(|(server, _)| server).map_err(|diagnostics| {
        diagnostics
            .first()
            .map_or_else(|| "cannot read steerdns.toml".to_owned(), |diagnostic| diagnostic.message.clone())
    })
}

/// With `[fleet] ca_key_file`, a server issues its own certificate, and would replace any other credentials
/// at its next start.
fn reject_shared_ca_key(server: &ServerConfig) -> Result<(), String> {
    if server.fleet.as_ref().is_some_and(|fleet| fleet.value.ca_key_file.is_some()) {
        return Err("this nameserver joins its fleet automatically because `[fleet] ca_key_file` is set; \
                    remove that key to use `fleet init` or `fleet join`"
            .into());
    }
    Ok(())
}

/// Allows letters, digits and hyphens.
fn validate_server_name(name: &str) -> Result<(), String> {
    match invalid_key_reason(name) {
        None => Ok(()),
        Some(fault) => {
            Err(format!("the name `{name}` {fault}: use only letters, digits and hyphens, as in `ns1`"))
        }
    }
}

/// First preserves an existing file that is unreadable, because it may hold the only copy of the fleet's CA
/// key.
fn save_credentials(
    server: &ServerConfig,
    credentials: &FleetCredentials,
    access: &mut StateDirAccess<'_>,
) -> Result<(), String> {
    let text = serde_json::to_string_pretty(credentials).map_err(|error| error.to_string())?;
    let path = server.state.join(state::CREDENTIALS_FILE);
    if path.exists() && read_credentials(&server.state).is_err() {
        // The unreadable file may hold the only copy of the fleet's CA key.
        print_stderr_line(state::preserve_corrupt_file(&path)?);
    }
    state::write_credentials(&access.enter()?, &text).map_err(|error| {
        format!("cannot write `{}`: {error}", server.state.join(state::CREDENTIALS_FILE).display())
    })
}

/// Creates a fleet with this server as its first member. `name` defaults to the one in `[fleet]`.
fn init_fleet(
    name: Option<String>,
    server: &ServerConfig,
    config: &ConfigArgs,
    access: &mut StateDirAccess<'_>,
) -> Result<OfflineOutcome, String> {
    reject_shared_ca_key(server)?;
    if let Ok(existing) = read_credentials(&server.state) {
        return Err(format!(
            "this nameserver is already a member of a fleet, under the name `{}`",
            existing.name
        ));
    }
    let configured_name =
        server.fleet.as_ref().and_then(|fleet| fleet.value.name.as_deref()).map(str::to_owned);
    let name = name
        .or(configured_name)
        .ok_or("missing nameserver name: specify it with --name, as in `--name ns1`")?;
    validate_server_name(&name)?;
    save_credentials(server, &FleetCredentials::create_fleet(&name)?, access)?;
    let next = "to add another nameserver, run `steerdns fleet add NAME` on this machine";
    let summary = format!("created a fleet and added this nameserver as `{name}`");
    let output = format!("{summary}; {next}\n{}", fleet_config_hint(server, &name, true, None, config));
    Ok(OfflineOutcome { summary, output })
}

/// Issues credentials for `name`, and returns the line to pass to `steerdns fleet join` on that server. Installs them
/// instead if they are for this server.
fn add_member(
    name: &str,
    server: &ServerConfig,
    access: &mut StateDirAccess<'_>,
) -> Result<OfflineOutcome, String> {
    validate_server_name(name)?;
    let credentials = read_credentials(&server.state)?;
    let registry =
        MemberRegistry::from_facts(state::read_fleet_state(&server.state).unwrap_or_default().registry);
    let issued = credentials.issue_successor(name, registry.next_admission_ms(name))?;

    if *credentials.name == *name {
        save_credentials(
            server,
            &FleetCredentials { authority_key: credentials.authority_key, ..issued },
            access,
        )?;
        let summary = format!("issued this nameserver, `{name}`, a new fleet certificate");
        return Ok(OfflineOutcome { output: format!("{summary}; restart the server to use it\n"), summary });
    }

    let port = server
        .fleet
        .as_ref()
        .and_then(|fleet| fleet.value.listen)
        .map_or(DEFAULT_FLEET_PORT, |listen| listen.port());
    // An address that clients can query is also one that the new server can connect to.
    let addresses = server.listen.iter().map(|socket| socket.ip());
    let addresses = addresses
        .filter(|ip| !ip.is_unspecified() && !ip.is_loopback())
        .map(|ip| std::net::SocketAddr::new(ip, port));
    let peer = addresses.map(|address| address.to_string()).next();
    let added = FleetCredentials { peer, ..issued };
    print_stderr_line(format_args!(
        "run `steerdns fleet join -` on {name} and paste this join token (it contains a private key, so \
         transfer it securely):"
    ));
    let output = format!("{}\n", added.to_join_token());
    Ok(OfflineOutcome { summary: format!("issued a join token for `{name}`"), output })
}

/// Installs the credentials in `line`, or from standard input if it is `-`. `replace` allows leaving another
/// fleet.
fn join_fleet(
    mut line: String,
    replace: bool,
    server: &ServerConfig,
    config: &ConfigArgs,
    access: &mut StateDirAccess<'_>,
) -> Result<OfflineOutcome, String> {
    reject_shared_ca_key(server)?;
    if line == "-" {
        line.clear();
        // Read one line, so that a terminal user does not have to send EOF.
        std::io::stdin().read_line(&mut line).map_err(|error| error.to_string())?;
    }

    let mut new = FleetCredentials::parse_join_token(&line)?;
    match read_credentials(&server.state) {
        // This may be the only copy of the CA key.
        Ok(existing) if existing.authority == new.authority => new.authority_key = existing.authority_key,
        Ok(existing) if !replace => {
            return Err(format!(
                "this nameserver is already a member of another fleet, under the name `{}`; use --replace to \
                 leave that fleet",
                existing.name
            ));
        }
        _ => {}
    }

    save_credentials(server, &new, access)?;
    let summary = format!("joined the fleet as `{}`", new.name);
    let hint = fleet_config_hint(server, &new.name, false, new.peer.as_deref(), config);
    let output = format!("{summary}\n{hint}");
    Ok(OfflineOutcome { summary, output })
}

/// Returns instructions for making `[fleet]` call this server `name`, or an empty string if it already does.
/// The first server needs no `peer`.
fn fleet_config_hint(
    server: &ServerConfig,
    name: &str,
    is_first: bool,
    peer: Option<&str>,
    config: &ConfigArgs,
) -> String {
    match server.fleet.as_ref().map(|fleet| fleet.value.name.as_deref().unwrap_or_default()) {
        Some(configured) if configured == name => String::new(),
        Some(configured) => format!(
            "`[fleet] name` in {} is `{configured}`; change it to `{name}`\n",
            config.path().display()
        ),
        None => {
            let peers = match peer {
                Some(peer) => format!("peers = [\"{peer}\"]\n"),
                None if is_first => String::new(),
                None => format!(
                    "peers = [\"ns1.example.com:{DEFAULT_FLEET_PORT}\"]  # address of another fleet member\n"
                ),
            };
            format!(
                "add the following to {} and restart the server:\n\n\
                 [fleet]\nname = \"{name}\"\nlisten = \"[::]:{DEFAULT_FLEET_PORT}\"\n{peers}",
                config.path().display()
            )
        }
    }
}
