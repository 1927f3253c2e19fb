//! The old process's side of a handover: starts the new process, and gives way to it or resumes.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::channel::{HandoverChannel, HandoverMessage, PredecessorInfo};
use super::environment::{find_config_obstacle, find_supervisor_obstacle};
use super::launcher::SpawnedProcess;
use super::new_process::{configured_listeners, configured_user};
use super::takeover::{finish_takeover, start_next_to_suspended};
use crate::config::initial_config::InitialConfig;
use crate::config::load::ConfigLoadFn;
use crate::error::{SHUTTING_DOWN, StartError};
use crate::handover_tracker::{HandoverJob, HandoverTracker};
use crate::lifecycle::Server;
use crate::listeners::query_service::QueryService;
use steerdns_config::text::duration::format_duration;
use steerdns_core::authority::plan::input::VERSION;
use steerdns_core::fleet::local::LocalMember;
use steerdns_io::state::{COMMITS_FILE, OVERRIDES_FILE, StateDirLock, WITHDRAWAL_FILE};
use steerdns_net::socket_pool::SocketPool;

/// The maximum time for the new process to read the state directory and start answering. It is short because
/// the old process no longer runs health checks by then.
const MAX_START_TIME: Duration = Duration::from_secs(30);
/// How long the fleet's connections get to send the announcement of a handover before they close.
const ANNOUNCEMENT_TIME: Duration = Duration::from_millis(100);
/// The state files with the effects of operators' commands.
const COMMAND_FILES: [&str; 3] = [OVERRIDES_FILE, WITHDRAWAL_FILE, COMMITS_FILE];

/// The new process of a handover, as the old one sees it. It is killed on drop unless it has taken over.
#[derive(Debug)]
pub struct SuccessorProcess {
    pid: u32,
    /// `None` once the process has been killed or has taken over.
    process: Option<SpawnedProcess>,
    channel: HandoverChannel,
    job: HandoverJob,
}

/// A server that has released its state directory, and only answers queries from its last snapshot.
#[derive(Debug)]
pub struct SuspendedServer {
    queries: QueryService,
    sockets: Arc<SocketPool>,
    tracker: Arc<HandoverTracker>,
    /// Keeps `steerdns restore` out of the state directory until the next server has locked it.
    _state_lock: StateDirLock,
}

impl Server {
    /// Makes the server accept `steerdns replace`, unless its supervisor or settings rule that out. The
    /// caller must then run [`Server::wait_for_successor`].
    pub fn enable_handover(&self) {
        let tracker = &self.handle.handover;
        tracker.enable(find_supervisor_obstacle().or_else(|| find_config_obstacle(&tracker.startup_config)));
    }

    /// Starts the executable at `program` whenever an operator requests a handover, and returns the first new
    /// process that has loaded the configuration. Reports the failures of any others to the operator.
    pub async fn wait_for_successor(&self, program: &Path) -> SuccessorProcess {
        let tracker = &self.handle.handover;
        loop {
            let job = tracker.next_job().await;
            let reason = match SuccessorProcess::launch(program, job.clone(), tracker).await {
                // The new process would not know about the signal to stop.
                Ok(_) if self.handle.context.stats.state.readiness.is_shutting_down() => {
                    SHUTTING_DOWN.to_owned()
                }
                // Commands may have arrived while the new process was loading.
                Ok(successor) => match self.describe_unsaved_commands() {
                    Some(reason) => reason,
                    None => return successor,
                },
                Err(reason) => reason,
            };
            tracker.finish(job.audit, Err(format_failure(&reason))).await;
        }
    }

    /// Returns why a handover would undo a command, if it would. The new process reads only what is on disk.
    fn describe_unsaved_commands(&self) -> Option<String> {
        let faults = self.handle.context.stats.state.write_errors.faults();
        let fault = faults.iter().find(|fault| COMMAND_FILES.iter().any(|file| **file == *fault.file))?;
        Some(format!(
            "the new process would undo the changes in `{}`, which cannot be written ({}); repair the disk of `{}`, \
             and try again",
            fault.file,
            fault.reason,
            self.handle.handover.startup_config.state.display()
        ))
    }

    /// Stops everything but answering queries, and blocks until this process no longer writes the state
    /// directory. Commands and connections to the admin listener queue up from then on.
    pub fn suspend(self) -> SuspendedServer {
        let sockets = Arc::clone(self.sockets());
        let tracker = Arc::clone(&self.handle.handover);
        let (queries, state_lock) = self.release_state_dir(Server::announce_handover);
        SuspendedServer { queries, sockets, tracker, _state_lock: state_lock }
    }

    /// Makes the peers stop confirming dynamic updates. The announcement expires, so send it as late as possible.
    fn announce_handover(&self) {
        if let Some(fleet) = self.handle.fleet.get() {
            fleet.update(LocalMember::announce_handover);
            self.block_on(async { tokio::time::sleep(ANNOUNCEMENT_TIME).await });
        }
    }
}

impl SuspendedServer {
    /// Passes the sockets to the new process, `successor`, and waits until it is answering queries too. The
    /// error says why it is not.
    pub async fn start_successor(&self, successor: &mut SuccessorProcess) -> Result<(), String> {
        let pass_error = |error: io::Error| format!("cannot pass the sockets to the new process: {error}");
        let control_listener = self.tracker.clone_control_listener().map_err(pass_error)?;
        let sockets = self.sockets.list_in_use().map_err(pass_error)?;
        let send_sockets = move |channel: &HandoverChannel| {
            channel.send(&HandoverMessage::Start { socket_count: sockets.len() })?;
            channel.send_descriptor(control_listener.as_fd())?;
            sockets.iter().try_for_each(|(_, socket)| channel.send_descriptor(socket.as_fd()))
        };
        let timeout = successor.job.timeout.min(MAX_START_TIME);
        match successor.exchange(send_sockets, timeout, "start answering queries").await? {
            HandoverMessage::Ready => Ok(()),
            other => Err(format!("the new process sent an unexpected message: {other:?}")),
        }
    }

    /// Leaves all queries to the new process, `successor`, and finishes the responses in progress. This
    /// process must then exit. `announce` receives the PID of the new process after systemd has adopted that
    /// process, and before it acts as the main process.
    pub fn retire(self, mut successor: SuccessorProcess, announce: impl FnOnce(u32)) {
        drop(successor.process.take());
        announce(successor.pid);
        let _ = successor.channel.send(&HandoverMessage::Commit);
        tracing::info!("handed over to process {}", successor.pid());
        self.stop();
    }

    /// Makes this process fully operational again, with the configuration `initial`, after the new process
    /// has failed and been killed.
    pub fn resume(
        self,
        initial: InitialConfig,
        loader: &ConfigLoadFn,
        job: HandoverJob,
        reason: &str,
    ) -> Result<Server, StartError> {
        let started = match self.tracker.clone_control_listener() {
            Ok(control_listener) => start_next_to_suspended(initial, loader, &self.sockets, control_listener),
            Err(error) => Err(StartError(format!("cannot reopen the control socket: {error}"))),
        };
        self.stop();
        let server = started?;
        server.runtime.spawn(finish_takeover(server.handle.clone()));
        server.block_on(server.handle.handover.finish(job.audit, Err(format_failure(reason))));
        Ok(server)
    }

    /// Stops answering queries, after finishing the responses in progress.
    pub fn stop(mut self) {
        self.queries.stop_answering();
        self.queries.shut_down();
    }
}

impl SuccessorProcess {
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Kills the new process and waits until it is gone. Returns the handover request that it was started
    /// for.
    pub fn kill(self) -> HandoverJob {
        self.job.clone()
    }

    /// Starts `program` with this process's arguments, and waits until it has loaded the configuration. The
    /// error says why it has not.
    async fn launch(
        program: &Path,
        job: HandoverJob,
        tracker: &HandoverTracker,
    ) -> Result<SuccessorProcess, String> {
        let config = &tracker.startup_config;
        let prepare = HandoverMessage::Prepare(Box::new(PredecessorInfo {
            pid: std::process::id(),
            version: VERSION.into(),
            state_dir: config.state.clone(),
            user: configured_user(config),
            addresses: configured_listeners(config).into_iter().map(|(address, _)| address).collect(),
            who: job.audit.actor.name.clone(),
            from: job.audit.actor.origin.clone(),
            params: job.audit.params.clone(),
        }));
        let (process, channel) = SpawnedProcess::spawn(program)
            .map_err(|error| format!("cannot run `{}`: {error}", program.display()))?;
        tracing::info!(
            "started `{}` as process {} to replace this process",
            program.display(),
            process.pid()
        );
        let timeout = job.timeout;
        let mut successor = SuccessorProcess { pid: process.pid(), process: Some(process), channel, job };
        let send_prepare = move |channel: &HandoverChannel| channel.send(&prepare);
        match successor.exchange(send_prepare, timeout, "load the configuration").await? {
            HandoverMessage::Loaded => Ok(successor),
            other => Err(format!("the new process sent an unexpected message: {other:?}")),
        }
    }

    /// Sends a request to the new process with `send`, and returns its reply. Fails with a message if the
    /// process reports a failure, exits, or takes longer than `timeout`. `task` describes the request for
    /// that message.
    async fn exchange(
        &mut self,
        send: impl FnOnce(&HandoverChannel) -> io::Result<()> + Send + 'static,
        timeout: Duration,
        task: &str,
    ) -> Result<HandoverMessage, String> {
        let channel = self.channel.clone();
        let reply = tokio::task::spawn_blocking(move || {
            // A process that has exited may have left its reason in the channel.
            if send(&channel).is_err() {
                channel.close();
            }
            channel.receive()
        });
        let Ok(reply) = tokio::time::timeout(timeout, reply).await else {
            return Err(format!("the new process did not {task} within {}", format_duration(timeout)));
        };
        match reply.map_err(io::Error::other).and_then(|reply| reply) {
            Ok(HandoverMessage::Failed { reason }) => {
                Err(format!("the new process failed to start:\n{}", reason.trim_end()))
            }
            Ok(message) => Ok(message),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(format!("the new process sent an invalid message: {error}"))
            }
            Err(_) => {
                let status = self.process.take().map_or_default(SpawnedProcess::kill);
                Err(format!("the new process exited ({status}) before it could {task}; see the server log"))
            }
        }
    }
}

impl Drop for SuccessorProcess {
    /// Kills the new process unless it has taken over, and closes the connection to it.
    fn drop(&mut self) {
        if let Some(process) = self.process.take() {
            process.kill();
        }
        self.channel.close();
    }
}

fn format_failure(reason: &str) -> String {
    format!("handover failed, and the old process is still serving: {reason}")
}
