//! The command-line interface: the commands, grouped into modules by purpose, and shared helpers.
// `println!` and `eprintln!` panic on a closed pipe. Use `print_stdout` and `print_stderr` instead.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub(crate) mod analyze;
pub(crate) mod control;
pub(crate) mod demo;
pub(crate) mod drill;
mod fd_store;
mod handover;
pub(crate) mod monitor;
mod serve;
pub(crate) mod setup;
mod shutdown;
pub(crate) mod storage;
pub(crate) mod support;
mod systemd;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::OnceLock;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

use self::support::server_args::{SERVER_ENV_VAR, read_env_var};
use steerdns_core::authority::plan::input::VERSION;
use steerdns_core::base::redact::redact_url_credentials;
use steerdns_core::topology::geo::embedded::BuiltinTable;

static STDOUT_FAILURE: OnceLock<ExitCode> = OnceLock::new();

/// The template for `steerdns --help`, with one line for each command.
const HELP_TEMPLATE: &str = "\
{about}

Usage: {usage}

Getting started:
  demo       Run a local demo with 12 clusters that you can query with dig
  init       Generate a starter configuration for your zone and clusters
  check      Validate the configuration
  serve      Run the nameserver

Monitoring:
  status     Show the status of the running server and any active problems
  nodes      List nodes and their health check results
  explain    Show which answer a client gets, and why
  events     List recent events, or stream them with --follow
  top        Show a live view of the running server
  audit      Show the audit log
  report     Generate an incident report
  alert      Send a test alert

Operations:
  drain      Remove nodes from rotation without affecting connected clients
  down       Force nodes down, regardless of health checks
  up         Force nodes up, regardless of health checks
  clear      Clear a drain, down or up override (alias: undrain)
  overrides  List drained, forced-down and forced-up nodes
  reload     Reload the configuration
  replace    Upgrade or restart the server without losing queries
  rollback   Roll the configuration back to an earlier Git commit
  records    List or delete dynamic (RFC 2136) records
  challenge  Publish or remove an ACME DNS-01 challenge
  key        Manage DNSSEC keys

Multiple nameservers:
  fleet      Manage a fleet of nameservers that share state
  withdraw   Withdraw this nameserver from anycast or a load balancer
  announce   Return a withdrawn nameserver to service

Configuration and testing:
  drill      Simulate a failure, or inject one with --real
  diff       Show how a configuration change affects clients
  import     Convert the configuration of another nameserver or DNS tool
  learn      Build a table of round-trip times from access logs
  schema     Print the configuration schema or key reference
  backup     Back up the configuration and server state
  restore    Restore from a backup

Other:
  completions  Generate a shell completion script
  version      Print version information
  help         Print help for a command (same as `steerdns COMMAND --help`)

Options:
{options}

Set STEERDNS_FORMAT to `text` or `json` to change the default output format.
Set STEERDNS_SERVER and STEERDNS_TOKEN to work from another machine.
";

/// A nameserver that routes each client to the nearest healthy cluster.
#[derive(Debug, Parser)]
#[command(version, about, disable_version_flag = true, arg_required_else_help = true, help_template = HELP_TEMPLATE)]
pub struct CommandLine {
    #[command(subcommand)]
    subcommand: Option<CliSubcommand>,
    /// Print version information
    #[arg(long, short = 'V')]
    version: bool,
    /// With --version, also list the built-in GeoIP tables
    #[arg(long, requires = "version")]
    verbose: bool,
}

#[derive(Debug, Subcommand)]
enum CliSubcommand {
    Serve(serve::ServeArgs),
    Check(analyze::check::CheckArgs),
    Explain(analyze::explain::ExplainArgs),
    Challenge(control::challenge::ChallengeArgs),
    Records(control::records::RecordsArgs),
    Demo(demo::DemoArgs),
    Diff(analyze::diff::DiffArgs),
    Drill(drill::DrillArgs),
    Fleet(control::fleet::FleetArgs),
    Withdraw(control::withdrawal::WithdrawArgs),
    Announce(control::withdrawal::AnnounceArgs),
    Import(setup::import::ImportArgs),
    Init(setup::init::InitArgs),
    Key(storage::dnssec_key::KeyArgs),
    Learn(analyze::learn::LearnArgs),
    Reload(control::reload::ReloadArgs),
    Replace(control::replace::ReplaceArgs),
    Rollback(control::rollback::RollbackArgs),
    Status(monitor::status::StatusArgs),
    Nodes(monitor::nodes::NodesArgs),
    Events(monitor::events::EventsArgs),
    Top(monitor::top::TopArgs),
    Audit(monitor::audit::AuditArgs),
    Report(monitor::report::ReportArgs),
    /// Remove nodes from rotation without affecting connected clients.
    ///
    /// The nodes are omitted from new DNS responses. Their health checks continue, and clients that already
    /// use them stay connected. The command reports how long caches may still return the nodes.
    Drain(control::drain::MarketDrainArgs),
    /// Force nodes down, regardless of health checks.
    Down(control::drain::DrainArgs),
    /// Force nodes up, regardless of health checks.
    Up(control::overrides::SetOverrideArgs),
    #[command(visible_alias = "undrain")]
    Clear(control::clear::ClearOverrideArgs),
    Overrides(control::overrides::ListOverridesArgs),
    Alert(monitor::alert::AlertArgs),
    Backup(storage::backup::BackupArgs),
    Restore(storage::restore::RestoreArgs),
    Schema(setup::schema::SchemaArgs),
    Completions(setup::completions::CompletionsArgs),
    /// Print version information.
    Version {
        /// Also list the built-in GeoIP tables
        #[arg(long)]
        verbose: bool,
    },
}

/// The path of steerdns.toml.
#[derive(Debug, clap::Args)]
struct ConfigArgs {
    /// The path of steerdns.toml.
    #[arg(
        long = "config",
        value_name = "FILE",
        help = "Path to steerdns.toml [default: ./steerdns.toml if it exists, otherwise \
                /etc/steerdns/steerdns.toml]. Relative paths in a configuration file are resolved from that \
                file's directory"
    )]
    explicit_path: Option<PathBuf>,
}

impl ConfigArgs {
    fn path(&self) -> PathBuf {
        self.explicit_path.clone().unwrap_or_else(default_config_path)
    }
}

/// The directory where packages install steerdns.toml.
const PACKAGED_CONFIG_DIR: &str = "/etc/steerdns";

/// Returns `./steerdns.toml`, or `/etc/steerdns/steerdns.toml` if the local file does not exist and
/// `/etc/steerdns` does.
fn default_config_path() -> PathBuf {
    let local = PathBuf::from("steerdns.toml");
    let packaged = Path::new(PACKAGED_CONFIG_DIR);
    if !local.exists() && packaged.is_dir() { packaged.join(local) } else { local }
}

impl CommandLine {
    /// Parses this process's arguments. Exits if they are invalid or request help.
    pub fn from_env_args() -> CommandLine {
        let matches = setup::completions::apply_format_env(CommandLine::command()).get_matches();
        if let Some(command) = find_local_only_command(&matches) {
            _ = report_failure(format_args!(
                "`{command}` needs the nameserver's disk, but {SERVER_ENV_VAR} is set; run the command on the \
                 nameserver, and name its steerdns.toml with --config"
            ));
            std::process::exit(1);
        }

        CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }

    /// Runs the command. The exit status is 0 for success, 1 for failure, and 2 for a usage error.
    pub fn run(self) -> ExitCode {
        if self.version {
            return print_version(self.verbose);
        }
        let status = match self.subcommand {
            Some(CliSubcommand::Serve(serve)) => serve.run(),
            Some(CliSubcommand::Check(check)) => check.run(),
            Some(CliSubcommand::Explain(explain)) => explain.run(),
            Some(CliSubcommand::Challenge(challenge)) => challenge.run(),
            Some(CliSubcommand::Records(records)) => records.run(),
            Some(CliSubcommand::Demo(demo)) => demo.run(),
            Some(CliSubcommand::Diff(diff)) => diff.run(),
            Some(CliSubcommand::Drill(drill)) => drill.run(),
            Some(CliSubcommand::Fleet(fleet)) => fleet.run(),
            Some(CliSubcommand::Withdraw(withdraw)) => withdraw.run(),
            Some(CliSubcommand::Announce(announce)) => announce.run(),
            Some(CliSubcommand::Import(import)) => import.run(),
            Some(CliSubcommand::Init(init)) => init.run(),
            Some(CliSubcommand::Key(key)) => key.run(),
            Some(CliSubcommand::Learn(learn)) => learn.run(),
            Some(CliSubcommand::Reload(reload)) => reload.run(),
            Some(CliSubcommand::Replace(replace)) => replace.run(),
            Some(CliSubcommand::Rollback(rollback)) => rollback.run(),
            Some(CliSubcommand::Status(status)) => status.run(),
            Some(CliSubcommand::Nodes(nodes)) => nodes.run(),
            Some(CliSubcommand::Events(events)) => events.run(),
            Some(CliSubcommand::Top(top)) => top.run(),
            Some(CliSubcommand::Audit(audit)) => audit.run(),
            Some(CliSubcommand::Report(report)) => report.run(),
            Some(CliSubcommand::Drain(drain)) => drain.run(),
            Some(CliSubcommand::Down(set)) => set.run("down"),
            Some(CliSubcommand::Up(set)) => set.run("up"),
            Some(CliSubcommand::Clear(clear)) => clear.run(),
            Some(CliSubcommand::Overrides(overrides)) => overrides.run(),
            Some(CliSubcommand::Alert(alert)) => alert.run(),
            Some(CliSubcommand::Backup(backup)) => backup.run(),
            Some(CliSubcommand::Restore(restore)) => restore.run(),
            Some(CliSubcommand::Schema(schema)) => schema.run(),
            Some(CliSubcommand::Completions(completions)) => completions.run(),
            Some(CliSubcommand::Version { verbose }) => print_version(verbose),
            None => print_version(false),
        };
        STDOUT_FAILURE.get().copied().filter(|_| status == ExitCode::SUCCESS).unwrap_or(status)
    }
}

/// Returns the command's name if it would act on this machine's files, although the environment names a remote server.
fn find_local_only_command(matches: &ArgMatches) -> Option<String> {
    read_env_var(SERVER_ENV_VAR)?;
    let (name, arguments) = matches.subcommand()?;
    let is_local_only = match name {
        "alert" | "backup" | "key" => true,
        "restore" => !arguments.get_flag("check"),
        "fleet" => arguments.subcommand_name() != Some("remove"),
        _ => false,
    };

    let mut levels = std::iter::successors(Some(arguments), |level| Some(level.subcommand()?.1));
    let has_config = levels.any(|level| level.ids().any(|id| id == "explicit_path"));
    (is_local_only && !has_config).then(|| {
        arguments.subcommand_name().map_or_else(|| name.to_owned(), |action| format!("{name} {action}"))
    })
}

fn print_version(verbose: bool) -> ExitCode {
    let details = if verbose {
        BuiltinTable::ALL.map(|(_, table)| format!("{}: {}\n", table.name(), table.info())).concat()
    } else {
        String::new()
    };
    // packaging/release sets this. A build script that asked Git would recompile the program after every commit.
    let commit = option_env!("STEERDNS_COMMIT").map(|commit| format!(" ({commit})")).unwrap_or_default();
    print_stdout(format_args!("{VERSION}{commit}\n{details}"))
}

/// Adds no newline. An error makes the command fail when it ends, except for a closed pipe (`| head`).
fn write_stdout(text: impl std::fmt::Display) {
    let mut out = io::stdout().lock();
    let error = write!(out, "{text}").and_then(|()| out.flush()).err();
    if let Some(error) = error.filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        STDOUT_FAILURE.get_or_init(|| report_failure(format!("cannot write to standard output: {error}")));
    }
}

/// Like [`write_stdout`], but returns the failure exit status if this or an earlier write failed.
fn print_stdout(text: impl std::fmt::Display) -> ExitCode {
    write_stdout(text);
    STDOUT_FAILURE.get().copied().unwrap_or_default()
}

/// Drops `text` if standard error cannot be written, so that the command still does its work.
fn print_stderr(text: impl std::fmt::Display) {
    let _ = write!(io::stderr(), "{text}");
}

fn print_stderr_line(text: impl std::fmt::Display) {
    print_stderr(format_args!("{text}\n"));
}

/// Runs a future to completion on a new single-threaded runtime. Fails if the runtime cannot be created.
fn block_on<T>(future: impl Future<Output = T>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    Ok(runtime.map_err(|error| error.to_string())?.block_on(future))
}

/// Prints an error message to standard error, without the credentials of any URL in it, and returns the
/// failure exit status.
fn report_failure(message: impl std::fmt::Display) -> ExitCode {
    print_stderr_line(format_args!("steerdns: {}", redact_url_credentials(message.to_string().trim_end())));
    ExitCode::FAILURE
}

/// Like [`report_failure`], but returns the exit status for a usage error.
fn report_usage_error(message: impl std::fmt::Display) -> ExitCode {
    _ = report_failure(message);
    ExitCode::from(2)
}

fn encode_query<'w>(pairs: impl IntoIterator<Item = (&'w str, &'w str)>) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}
