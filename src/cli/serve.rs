//! `steerdns serve`: runs the nameserver and handles its signals.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use rustix::process::Signal;
use tokio::runtime::{self, Runtime};
use tokio::signal::unix::{self, SignalKind, signal};

use super::handover::complete_handover;
use super::shutdown::{StopSignals, signal_error, wait_for_shutdown};
use super::{ConfigArgs, fd_store, report_failure, systemd};
use steerdns_io::admin::backend::AuditContext;
use steerdns_io::admin::requests::ReloadRequest;
use steerdns_io::load;
use steerdns_io::logs::LogHandle;
use steerdns_net::socket_pool::SocketPool;
use steerdns_server::EarlyServeTimer;
use steerdns_server::config::initial_config::load_initial_config;
use steerdns_server::config::load::make_loader;
use steerdns_server::handover::environment::find_program_path;
use steerdns_server::handover::launcher::run_launcher;
use steerdns_server::handover::new_process::PredecessorProcess;
use steerdns_server::handover::old_process::SuccessorProcess;
use steerdns_server::listeners::xdp::withhold_capabilities;
use steerdns_server::{ConfigLoadFn, Server, StartError, start_with_early_server};

/// Run the nameserver.
///
/// Runs until it receives SIGTERM or SIGINT and `shutdown_delay` has passed. SIGHUP reloads the
/// configuration; if the new configuration has errors, the server keeps running the last known good one.
#[derive(Debug, clap::Args)]
pub(super) struct ServeArgs {
    #[command(flatten)]
    config: ConfigArgs,
}

impl ServeArgs {
    pub(super) fn run(self) -> ExitCode {
        if let Some(status) = run_launcher() {
            return status;
        }
        let passed = fd_store::take_passed_descriptors();
        let config = self.config.path();
        // If the file cannot be read, its errors are printed later.
        let server = load::read_server_config(&config).inspect(withhold_capabilities);
        let log = server.map(|server| server.log).unwrap_or_default();
        let logs = LogHandle::init(log.level, log.format);
        let sockets = fd_store::adopt_descriptors(passed);
        match run_server(config, &logs, &sockets) {
            Ok(()) => ExitCode::SUCCESS,
            Err(message) => report_failure(message),
        }
    }
}

/// Serves until SIGTERM or SIGINT, or until a new process has taken over. `sockets` holds any inherited
/// sockets.
///
/// Fails if the server cannot start, or if health check results stop being applied to DNS answers, in which
/// case a restart is the better option.
fn run_server(config: PathBuf, logs: &LogHandle, sockets: &Arc<SocketPool>) -> Result<(), String> {
    let program = find_program_path();
    let predecessor = PredecessorProcess::connect()
        .map_err(|error| format!("cannot connect to the process to replace: {error}"))?;

    let runtime = runtime::Builder::new_current_thread().enable_all().build().map_err(signal_error)?;
    let _entered = runtime.enter();

    // Install this before loading the configuration, which can take seconds. An early SIGHUP would otherwise
    // terminate the process.
    let mut hangup = signal(SignalKind::hangup()).map_err(signal_error)?;
    let (loader, server) = match predecessor {
        Some(predecessor) => {
            let loader = make_loader(config.clone(), None);
            let server = predecessor.take_over(&config, &loader, sockets);
            (loader, server)
        }
        None => start_without_predecessor(&config, sockets),
    };
    let mut server = server.map_err(|error| error.to_string())?;

    let mut signals = StopSignals::new()?;
    let result = loop {
        let stop = wait_for_shutdown(&server, &mut signals);
        let successor = match serve(&server, &program, logs, &runtime, &mut hangup, stop) {
            Ok(Some(successor)) => successor,
            result => break result.map(drop),
        };
        match complete_handover(server, successor, &config, &loader, &runtime, &mut signals, &mut hangup)? {
            Some(resumed) => server = resumed,
            None => return Ok(()),
        }
    };

    systemd::notify_stopping();
    server.stop();
    result
}

/// Loads the configuration at `config` and starts the server, outside a handover. `sockets` holds any sockets
/// that systemd passed. Also returns the loader for later loads.
fn start_without_predecessor(
    config: &Path,
    sockets: &Arc<SocketPool>,
) -> (ConfigLoadFn, Result<Server, StartError>) {
    systemd::notify_starting();
    let (early_start, early_plans) = EarlyServeTimer::start(sockets);
    let loader = make_loader(config.to_owned(), Some(early_plans));
    let initial_config = load_initial_config(config, &loader);
    let early_server = early_start.finish();
    let server = initial_config
        .and_then(|initial_config| start_with_early_server(early_server, initial_config, &loader, sockets))
        .inspect_err(|_| fd_store::remove_passed_sockets(sockets));
    (loader, server)
}

/// Announces that `server` is ready, and reloads it on each `hangup` signal until `stop` completes. Returns
/// earlier, with the new process, once `steerdns replace` has started the executable at `program` and that
/// process is ready to take over.
///
/// Fails if health check results stop being applied to DNS answers.
fn serve(
    server: &Server,
    program: &Path,
    logs: &LogHandle,
    runtime: &Runtime,
    hangup: &mut unix::Signal,
    stop: impl Future<Output = ()>,
) -> Result<Option<SuccessorProcess>, String> {
    server.enable_handover();
    if let Some(url) = server.admin_url() {
        tracing::info!("serving the dashboard and API on {url}");
    }
    // Log "answering on" only after all signal handlers are installed, so that a script can wait for it and
    // then send signals.
    let addresses: Vec<_> = server.addresses().iter().map(ToString::to_string).collect();
    tracing::info!("answering on {}", addresses.join(", "));
    fd_store::store_sockets(server.sockets());
    systemd::notify_ready(&server.status_line());

    // On `systemctl reload`, systemd sends SIGCONT in addition to ExecReload= (ReloadSignal= in
    // packaging/debian/steerdns.service), and waits for these notifications.
    let mut sigcont = signal(SignalKind::from_raw(Signal::CONT.as_raw())).map_err(signal_error)?;
    let reload_acks = async {
        loop {
            sigcont.recv().await;
            systemd::notify_reloading();
            systemd::notify_ready(&server.status_line());
        }
    };
    let reloads = async {
        loop {
            hangup.recv().await;
            systemd::notify_reloading();
            // The reload logs its own outcome.
            let status = match server
                .handle()
                .reload(&ReloadRequest::default(), AuditContext::system("signal"))
                .await
            {
                Ok(_) => server.status_line(),
                Err(_) => {
                    "reload failed; still running the last known good configuration (run `steerdns check` \
                         for details)"
                        .into()
                }
            };
            systemd::notify_ready(&status);
        }
    };

    let mut settings = server.config_receiver().clone();
    let log_levels = async {
        while settings.changed().await.is_ok() {
            logs.set_level(settings.borrow_and_update().log.level);
        }
        std::future::pending().await
    };

    runtime.block_on(async {
        tokio::select! {
            () = reloads => Ok(None),
            () = reload_acks => Ok(None),
            () = log_levels => Ok(None),
            () = systemd::run_watchdog(server) => Ok(None),
            () = stop => Ok(None),
            successor = server.wait_for_successor(program) => Ok(Some(successor)),
            () = server.wait_for_failure() => Err("health check results are no longer being applied to DNS \
                responses; this is a bug".into()),
        }
    })
}
