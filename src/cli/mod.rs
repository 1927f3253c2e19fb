//! The command line: a file for each command, and what several of them share.
#![deny(clippy::print_stdout)] // `println!` panics on a closed pipe: use `print`.

mod alert;
mod audit;
mod backup;
mod challenge;
mod change;
mod check;
mod demo;
mod demo_learn;
mod demo_node;
mod demo_nodes;
mod demo_player;
mod demos;
mod diff;
mod drill;
mod drill_ask;
mod drill_real;
mod drill_record;
mod drill_report;
mod events;
mod explain;
mod fleet;
mod import;
mod init;
mod init_files;
mod init_questions;
mod key;
mod key_files;
mod learn;
mod learn_logs;
mod nodes;
mod overrides;
mod paper;
mod records;
mod reload;
mod report;
mod report_period;
mod restore;
mod revision;
mod rollback;
mod running;
mod schema;
mod screen;
mod serve;
mod shell;
mod status;
mod summary;
mod systemd;
mod table;
mod top;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::files::server::ServerConfig;
use crate::places::geo::embedded::BuiltinTable;
use crate::serving::plan::input::VERSION;

/// The page of `steerdns --help`: a line for each command.
const HELP: &str = "\
{about}

Usage: {usage}

Start here:
  demo       Runs an example with 12 clusters on this machine, to try with dig
  init       Writes starter files for your own zone and clusters
  check      Finds the mistakes in your files
  serve      Answers queries

The running server:
  status     Shows whether viewers are served, and what is wrong
  nodes      Lists the nodes that are not well, and what their checks say
  explain    Shows what a viewer gets, and every reason for it
  events     Lists what happened; with --follow, what happens
  top        Shows all of it live
  audit      Lists who changed what
  report     Tells of an outage: what failed, who was moved, who was told
  alert      Sends a test alert

Changes to what is answered:
  drain      Takes nodes out of new answers; viewers who use them stay
  down       Holds nodes down, whatever their checks say
  up         Holds nodes up, whatever their checks say
  clear      Ends a drain, down or up; `undrain` is the same command
  overrides  Lists what is drained, held down or held up
  reload     Reads the files again
  rollback   Goes back to an earlier commit of the files
  records    Lists the records that machines wrote, and takes some out
  challenge  Publishes the proof of an ACME client
  key        Manages the keys that sign zones (DNSSEC)

Several nameservers:
  fleet      Joins them, so that a change at one holds at all

Files and rehearsals:
  drill      Shows what a failure would do; with --real, lets it happen
  diff       Shows what a change of the files does to viewers
  import     Converts the files of another nameserver
  learn      Turns access logs into a table of round-trip times
  schema     Describes every key of the files
  backup     Saves the files and the server's state
  restore    Brings them back

This program:
  completions  Prints the script with which a shell completes commands
  version      Prints the version
  help         Shows the help of a command, as `steerdns COMMAND --help` does

Options:
{options}

STEERDNS_FORMAT=text or json sets the default of --format.
";

/// A nameserver that sends every viewer to the nearest healthy cluster.
#[derive(Debug, Parser)]
#[command(version, about, disable_version_flag = true, arg_required_else_help = true, help_template = HELP)]
pub struct Command {
    #[command(subcommand)]
    subcommand: Option<Subcommands>,
    /// Prints the version; with --verbose, also what is built in.
    #[arg(long, short = 'V')]
    version: bool,
    /// Prints more with --version.
    #[arg(long, requires = "version")]
    verbose: bool,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    Serve(serve::Serve),
    Check(check::Check),
    Explain(explain::Explain),
    Challenge(challenge::Challenge),
    Records(records::Records),
    Demo(demo::Demo),
    Diff(diff::Diff),
    Drill(drill::Drill),
    Fleet(fleet::Fleet),
    Import(import::Import),
    Init(init::Init),
    Key(key::KeyCommand),
    Learn(learn::Learn),
    Reload(reload::Reload),
    Rollback(rollback::Rollback),
    Status(status::Status),
    Nodes(nodes::Nodes),
    Events(events::Events),
    Top(top::Top),
    Audit(audit::Audit),
    Report(report::Report),
    /// Takes nodes out of new answers. Probes go on, and viewers who use the nodes stay.
    Drain(overrides::Set),
    /// Holds nodes down, whatever their checks say.
    Down(overrides::Set),
    /// Holds nodes up, whatever their checks say.
    Up(overrides::Set),
    #[command(visible_alias = "undrain")]
    Clear(overrides::Clear),
    Overrides(overrides::Overrides),
    Alert(alert::Alert),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Schema(schema::Schema),
    Completions(shell::Completions),
    /// Prints the version.
    Version {
        /// Also print what is built in
        #[arg(long)]
        verbose: bool,
    },
}

/// The path of steerdns.toml.
#[derive(Debug, clap::Args)]
struct Config {
    /// The path of steerdns.toml.
    #[arg(
        long = "config",
        value_name = "FILE",
        help = "The steerdns.toml to use; paths in a file are relative to that file.\n\
                By default the one in this directory, else the one in /etc/steerdns"
    )]
    named: Option<PathBuf>,
}

impl Config {
    /// The path that was given, or the default.
    fn file(&self) -> PathBuf {
        self.named.clone().unwrap_or_else(usual_config)
    }
}

/// Where packages install steerdns.toml.
const PACKAGED: &str = "/etc/steerdns";

fn usual_config() -> PathBuf {
    let (here, packaged) = (PathBuf::from("steerdns.toml"), Path::new(PACKAGED));
    if !here.exists() && packaged.is_dir() { packaged.join(here) } else { here }
}

impl Command {
    /// The command that this process was started with. Ends the process where the command line is wrong, or asks for help.
    pub fn of_process() -> Command {
        let matches = shell::with_usual_format(Command::command()).get_matches();
        Command::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }

    /// Runs the command. Exit status: 0 success, 1 failure, 2 a wrong command line.
    pub fn run(self) -> ExitCode {
        if self.version {
            return version(self.verbose);
        }
        match self.subcommand {
            Some(Subcommands::Serve(serve)) => serve.run(),
            Some(Subcommands::Check(check)) => check.run(),
            Some(Subcommands::Explain(explain)) => explain.run(),
            Some(Subcommands::Challenge(challenge)) => challenge.run(),
            Some(Subcommands::Records(records)) => records.run(),
            Some(Subcommands::Demo(demo)) => demo.run(),
            Some(Subcommands::Diff(diff)) => diff.run(),
            Some(Subcommands::Drill(drill)) => drill.run(),
            Some(Subcommands::Fleet(fleet)) => fleet.run(),
            Some(Subcommands::Import(import)) => import.run(),
            Some(Subcommands::Init(init)) => init.run(),
            Some(Subcommands::Key(key)) => key.run(),
            Some(Subcommands::Learn(learn)) => learn.run(),
            Some(Subcommands::Reload(reload)) => reload.run(),
            Some(Subcommands::Rollback(rollback)) => rollback.run(),
            Some(Subcommands::Status(status)) => status.run(),
            Some(Subcommands::Nodes(nodes)) => nodes.run(),
            Some(Subcommands::Events(events)) => events.run(),
            Some(Subcommands::Top(top)) => top.run(),
            Some(Subcommands::Audit(audit)) => audit.run(),
            Some(Subcommands::Report(report)) => report.run(),
            Some(Subcommands::Drain(set)) => set.run("drain"),
            Some(Subcommands::Down(set)) => set.run("down"),
            Some(Subcommands::Up(set)) => set.run("up"),
            Some(Subcommands::Clear(clear)) => clear.run(),
            Some(Subcommands::Overrides(overrides)) => overrides.run(),
            Some(Subcommands::Alert(alert)) => alert.run(),
            Some(Subcommands::Backup(backup)) => backup.run(),
            Some(Subcommands::Restore(restore)) => restore.run(),
            Some(Subcommands::Schema(schema)) => schema.run(),
            Some(Subcommands::Completions(completions)) => completions.run(),
            Some(Subcommands::Version { verbose }) => version(verbose),
            None => version(false),
        }
    }
}

fn version(verbose: bool) -> ExitCode {
    let more = if verbose {
        BuiltinTable::ALL.map(|(_, table)| format!("{}: {}\n", table.name(), table.info())).concat()
    } else {
        String::new()
    };
    print(format_args!("{VERSION}\n{more}"))
}

/// Prints to standard output, without a line end of its own. A reader that has closed the pipe (`| head`) is no failure.
fn print(text: impl std::fmt::Display) -> ExitCode {
    let mut out = io::stdout().lock();
    match write!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            failed(format_args!("cannot write to standard output: {error}"))
        }
        _ => ExitCode::SUCCESS,
    }
}

/// Runs one future to its end.
fn wait<T>(future: impl Future<Output = T>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    Ok(runtime.map_err(|error| error.to_string())?.block_on(future))
}

/// The state directory, for a command that writes there. Root becomes the user to whom it belongs, so that the server
/// can read the new files.
fn keeper(server: &ServerConfig) -> Result<PathBuf, String> {
    #[cfg(unix)]
    return crate::server::process::privileges::switch_to_state_owner(server);
    #[cfg(not(unix))]
    Ok(server.state.clone())
}

/// Prints to standard error why a command failed.
fn failed(what: impl std::fmt::Display) -> ExitCode {
    eprintln!("steerdns: {}", what.to_string().trim_end());
    ExitCode::FAILURE
}

/// Encodes a query string.
fn query<'w>(pairs: impl IntoIterator<Item = (&'w str, &'w str)>) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}
