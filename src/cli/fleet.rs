//! `steerdns fleet`

use std::process::ExitCode;

use serde_json::{Value, json};

use super::change::Change;
use super::summary::{list, text};
use super::table::{age, lines};
use super::{Config, failed, keeper, print};
use crate::files::server::ServerConfig;
use crate::files::text::wording::invalid_key_reason;
use crate::insight::alert::git_sync::short_commit_id;
use crate::io::fleet::credentials::FleetCredentials;
use crate::io::load;
use crate::io::state;
use crate::server::fleet::read_credentials;

/// The port where the servers of a fleet connect, unless steerdns.toml names another.
const PORT: u16 = 7946;

/// Joins the nameservers of your zones to a fleet: a change at one of them holds at all, and together they decide which nodes are down.
#[derive(Debug, clap::Args)]
pub(super) struct Fleet {
    #[command(subcommand)]
    deed: Deed,
}

#[derive(Debug, clap::Subcommand)]
enum Deed {
    /// Makes a fleet, with this server as its first
    Init {
        /// The name of this server; by default the one in steerdns.toml
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        #[command(flatten)]
        config: Config,
    },
    /// Prints the line that another server needs for `steerdns fleet join`. It holds that server's private key
    Add {
        /// The name of the other server
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        config: Config,
    },
    /// Joins this server to a fleet, by the line of `steerdns fleet add`
    Join {
        /// The line; `-`: from standard input, where no other user of this machine sees the private key in it
        #[arg(value_name = "LINE")]
        line: String,
        /// Leave the fleet that this server is in
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        config: Config,
    },
    /// Removes another server, which is gone or stolen: the fleet refuses its certificate
    Remove {
        /// Its name
        #[arg(value_name = "NAME")]
        name: String,
        /// Your reason: the audit log shows it
        #[arg(long, value_name = "WORDS")]
        why: String,
        #[command(flatten)]
        change: Change,
    },
}

impl Fleet {
    pub(super) fn run(self) -> ExitCode {
        let words = match self.deed {
            Deed::Init { name, config } => init(name, &config),
            Deed::Add { name, config } => add(&name, &config),
            Deed::Join { line, replace, config } => join(line, replace, &config),
            Deed::Remove { name, why, change } => {
                let request = json!({ "server": name, "why": why, "who": change.who() });
                return change.run("POST", "/fleet/remove", request.to_string());
            }
        };
        match words {
            Ok(words) => print(words),
            Err(what) => failed(what),
        }
    }
}

/// steerdns.toml, as far as it can be read.
fn server(config: &Config) -> Result<ServerConfig, String> {
    let read = load::read_server_config_lenient(&config.file());
    read.map(|(server, _)| server).map_err(|issues| {
        issues
            .first()
            .map_or_else(|| "steerdns.toml cannot be read".to_owned(), |issue| issue.message.clone())
    })
}

/// Checks that `name` can be the name of a server.
fn checked(name: &str) -> Result<(), String> {
    match invalid_key_reason(name) {
        None => Ok(()),
        Some(fault) => Err(format!("the name `{name}` {fault}: use letters, digits and hyphens, e.g. `ns1`")),
    }
}

fn write(server: &ServerConfig, credentials: &FleetCredentials) -> Result<(), String> {
    let text = serde_json::to_string_pretty(credentials).map_err(|error| error.to_string())?;
    let path = server.state.join(state::CREDENTIALS_FILE);
    if path.exists() && read_credentials(&server.state).is_err() {
        // The unreadable file may have the key of the fleet's authority, of which there is no other.
        eprintln!("{}", state::preserve_corrupt_file(&path)?);
    }
    state::write_credentials(&keeper(server)?, &text)
        .map_err(|error| format!("{}: {error}", server.state.join(state::CREDENTIALS_FILE).display()))
}

fn init(name: Option<String>, config: &Config) -> Result<String, String> {
    let server = server(config)?;
    if let Ok(known) = read_credentials(&server.state) {
        return Err(format!("this server is in a fleet already, as `{}`", known.name));
    }
    let written = server.fleet.as_ref().map(|fleet| fleet.value.name.to_string());
    let name = name.or(written).ok_or("name this server: `steerdns fleet init --name ns1`")?;
    checked(&name)?;
    write(&server, &FleetCredentials::create_fleet(&name)?)?;
    let next = "on it, `steerdns fleet add ns2` prints the line with which ns2 joins";
    Ok(format!(
        "the fleet is made, and this server is `{name}` in it; {next}\n{}",
        table(&server, &name, true, None, config)
    ))
}

fn add(name: &str, config: &Config) -> Result<String, String> {
    checked(name)?;
    let server = server(config)?;
    let credentials = read_credentials(&server.state)?;
    if *credentials.name == *name {
        return Err(format!("`{name}` is this server: each needs a name of its own"));
    }
    let port =
        server.fleet.as_ref().and_then(|fleet| fleet.value.listen).map_or(PORT, |listen| listen.port());
    // An address where viewers ask is one where the other server can connect, too.
    let own = server.listen.iter().map(|socket| socket.ip());
    let own = own
        .filter(|ip| !ip.is_unspecified() && !ip.is_loopback())
        .map(|ip| std::net::SocketAddr::new(ip, port));
    let peer = own.map(|own| own.to_string()).next();
    let added = FleetCredentials { peer, ..credentials.issue_credentials(name)? };
    eprintln!(
        "on {name}, run `steerdns fleet join -` and paste this line; it holds a private key, so send it by a safe way:"
    );
    Ok(format!("{}\n", added.to_join_token()))
}

fn join(mut line: String, replace: bool, config: &Config) -> Result<String, String> {
    let server = server(config)?;
    if line == "-" {
        line.clear();
        // One line, so that a terminal need not end the input.
        std::io::stdin().read_line(&mut line).map_err(|error| error.to_string())?;
    }
    let new = FleetCredentials::parse_join_token(&line)?;
    if let Ok(known) = read_credentials(&server.state)
        && known.authority != new.authority
        && !replace
    {
        return Err(format!("this server is `{}` in another fleet: --replace leaves that one", known.name));
    }
    write(&server, &new)?;
    let words = format!("this server is `{}` in the fleet\n", new.name);
    Ok(words + &table(&server, &new.name, false, new.peer.as_deref(), config))
}

/// What steerdns.toml lacks for the fleet; empty: nothing.
fn table(server: &ServerConfig, name: &str, is_first: bool, peer: Option<&str>, config: &Config) -> String {
    match &server.fleet {
        Some(fleet) if *fleet.value.name == *name => String::new(),
        Some(fleet) => format!("{} calls it `{}`: correct that\n", config.file().display(), fleet.value.name),
        None => {
            let peers = match peer {
                Some(peer) => format!("peers = [\"{peer}\"]\n"),
                None if is_first => String::new(),
                None => format!(
                    "peers = [\"ns1.example.com:{PORT}\"]  # where another server of the fleet is reached\n"
                ),
            };
            format!(
                "add this to {}, and restart the server:\n\n[fleet]\nname = \"{name}\"\nlisten = \"[::]:{PORT}\"\n{peers}",
                config.file().display()
            )
        }
    }
}

/// The servers of a fleet, a line each, and whether they agree.
pub(super) fn shown(status: &Value, is_coloured: bool) -> String {
    let fleet = &status["fleet"];
    if fleet.is_null() {
        return "this server is in no fleet: see `steerdns fleet --help`\n".into();
    }
    if let Some(why) = fleet["outside"].as_str() {
        let (server, since) = (text(fleet, "server"), text(fleet, "outside_since"));
        return format!("{server} is outside its fleet since {since}, and serves alone: {why}\n");
    }
    let servers = list(fleet, "servers");
    let mut rows = vec![
        ["server", "region", "heard", "changes", "commit", "files", "databases", "clock", "version"]
            .map(str::to_owned)
            .to_vec(),
    ];
    let first = servers.first().cloned().unwrap_or_default();
    let has_other_records = |server: &Value| server["heard"] == true && server["records"] != first["records"];
    for server in servers {
        let heard = match (server["heard"].as_bool(), server["heard_s_ago"].as_u64()) {
            (Some(true), _) => "up".to_owned(),
            (_, Some(seconds)) => format!("silent for {}", age(seconds)),
            _ => "never heard".into(),
        };
        let changes = match server["lacks"].as_u64() {
            Some(0) if has_other_records(server) => "other records".to_owned(),
            Some(0) => "all".to_owned(),
            Some(count) => format!("lacks {count}"),
            None => String::new(),
        };
        let same = |key: &str| if server[key] == first[key] { "same" } else { "other" }.to_owned();
        let ahead = server["clock_ahead_s"].as_f64().unwrap_or_default();
        rows.push(vec![
            text(server, "server").into(),
            text(server, "region").into(),
            heard,
            changes,
            short_commit_id(text(server, "commit")).into(),
            same("files"),
            same("geoip"),
            format!("{ahead:+.1} s"),
            text(server, "version").into(),
        ]);
    }
    let lacking = servers.iter().filter(|server| server["heard"] == true && server["lacks"] != 0).count();
    let silent = servers.iter().filter(|server| server["heard"] != true).count();
    let differ: Vec<&str> = list(fleet, "differ").iter().filter_map(Value::as_str).collect();
    let first = match (fleet["alone"].as_bool(), lacking, silent, &differ[..]) {
        (Some(true), ..) if servers.len() > 1 => {
            "this nameserver hears no other, and goes on with its own view".into()
        }
        (_, 0, 0, []) => format!("all {} nameservers have all changes, and agree", servers.len()),
        (_, 0, 0, differ) if differ.contains(&"records") => {
            format!("the {} nameservers differ in {}", servers.len(), differ.join(", "))
        }
        (_, 0, 0, differ) => format!(
            "all {} nameservers have all changes; they differ in {}",
            servers.len(),
            differ.join(", ")
        ),
        (_, 0, silent, _) => format!("{silent} of {} nameservers cannot be reached", servers.len()),
        (_, lacking, ..) => format!("{lacking} of {} nameservers do not have all changes yet", servers.len()),
    };
    let table: String = lines(&rows, is_coloured).iter().map(|line| format!("  {line}\n")).collect();
    format!("{first}\n\n{table}")
}
