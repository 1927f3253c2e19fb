//! `steerdns serve`

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use rustix::process::Signal;
use tokio::runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::{Config, failed, systemd};
use crate::io::admin::backend::AuditActor;
use crate::io::load;
use crate::io::logs::LogHandle;
use crate::server::config::initial_config::load_initial_config;
use crate::server::config::load::make_loader;
use crate::server::listeners::early_serve::EarlyServeTimer;
use crate::server::listeners::xdp::withhold_capabilities;
use crate::server::start_with_early_server;

/// Answers queries until SIGTERM or SIGINT. SIGHUP reloads the files; if they have errors, the last good ones stay in force.
#[derive(Debug, clap::Args)]
pub(super) struct Serve {
    #[command(flatten)]
    config: Config,
}

impl Serve {
    pub(super) fn run(self) -> ExitCode {
        let config = self.config.file();
        // The errors of a file that cannot be read are printed below.
        let server = load::read_server_config(&config).inspect(withhold_capabilities);
        let log = server.map(|server| server.log).unwrap_or_default();
        let logs = LogHandle::init(log.level, log.format);
        match serve(config, &logs) {
            Ok(()) => ExitCode::SUCCESS,
            Err(what) => failed(what),
        }
    }
}

/// Answers until SIGTERM or SIGINT; SIGHUP reloads. It fails if the server does not start, or if verdicts no longer reach the answers: then
/// a restart is better.
fn serve(config: PathBuf, logs: &LogHandle) -> Result<(), String> {
    let unheard = |error: io::Error| format!("signals cannot be received: {error}");
    let runtime = runtime::Builder::new_current_thread().enable_all().build().map_err(unheard)?;
    let _entered = runtime.enter();
    // Before the files are read, which may take seconds: an early SIGHUP would end the program.
    let mut hangup = signal(SignalKind::hangup()).map_err(unheard)?;
    systemd::starting();
    let loader = make_loader(config.clone());
    let opening = EarlyServeTimer::start(config.clone());
    let first = load_initial_config(&config, &loader);
    let front = opening.finish();
    let server = first.and_then(|first| start_with_early_server(front, first, &loader));
    let server = server.map_err(|not_started| not_started.to_string())?;
    let mut term = signal(SignalKind::terminate()).map_err(unheard)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(unheard)?;
    if let Some(admin) = server.admin_address() {
        tracing::info!("metrics and state on http://{admin}");
    }
    // The log line "answering on" comes after all signal handlers are installed, so that a script may wait for it and then send signals.
    let addresses: Vec<_> = server.addresses().iter().map(ToString::to_string).collect();
    tracing::info!("answering on {}", addresses.join(", "));
    systemd::ready(&server.status_line());
    // On `systemctl reload`, systemd sends SIGCONT in addition to ExecReload= (ReloadSignal= in
    // packaging/debian/steerdns.service), and waits for these notifications.
    let mut asked = signal(SignalKind::from_raw(Signal::CONT.as_raw())).map_err(unheard)?;
    let answers = async {
        loop {
            asked.recv().await;
            systemd::reloading();
            systemd::ready(&server.status_line());
        }
    };
    let reloads = async {
        loop {
            hangup.recv().await;
            systemd::reloading();
            // The reload logs its outcome itself.
            let words =
                match server.handle().reload(serde_json::Value::Null, AuditActor::system("signal")).await {
                    Ok(_) => server.status_line(),
                    Err(_) => {
                        "the reload is refused, the last good files serve: `steerdns check` says why".into()
                    }
                };
            systemd::ready(&words);
        }
    };
    let mut settings = server.config_receiver().clone();
    let levels = async {
        while settings.changed().await.is_ok() {
            logs.set_level(settings.borrow_and_update().log.level);
        }
        std::future::pending().await
    };
    let ended = runtime.block_on(async {
        tokio::select! {
            () = reloads => Ok(()),
            () = answers => Ok(()),
            () = levels => Ok(()),
            () = systemd::watch(&server) => Ok(()),
            _ = term.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
            () = server.wait_for_failure() => Err("verdicts no longer reach the answers: this is a bug".into()),
        }
    });
    systemd::stopping();
    server.stop();
    ended
}
