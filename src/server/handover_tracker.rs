//! Accepts an operator's request for a handover, and reports and audits its outcome.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use tokio::sync::Notify;

use crate::audit_log::AuditLog;
use steerdns_config::server::ServerConfig;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_io::admin::backend::AuditContext;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::ReplaceRequest;
use steerdns_io::admin::responses::{ReplaceState, ReplaceStatus};

const AUDIT_ACTION: &str = "replace";
/// How long the new process may take to load the configuration, unless the request sets a timeout. A new
/// release may have to recompile a large GeoIP database.
const DEFAULT_LOAD_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Clone, Debug)]
pub struct HandoverJob {
    pub(crate) audit: AuditContext,
    /// How long the new process may take to load the configuration.
    pub(crate) timeout: Duration,
}

#[derive(Debug)]
pub(crate) struct HandoverTracker {
    /// The settings that the server started with.
    pub(crate) startup_config: Arc<ServerConfig>,
    audit_log: Arc<AuditLog>,
    progress: Mutex<HandoverProgress>,
    job_queued: Notify,
    /// A copy of the control socket's listener, so that commands queue up while no process accepts them.
    control_listener: OnceLock<OwnedFd>,
}

/// The mutable part of a [`HandoverTracker`].
#[derive(Debug)]
struct HandoverProgress {
    state: ReplaceState,
    outcome: String,
    /// Why this server cannot hand over.
    obstacle: Option<&'static str>,
    /// The request, until the main thread picks it up.
    job: Option<HandoverJob>,
}

impl HandoverTracker {
    /// `state` is `Running` if this server's start is itself part of a handover.
    pub(crate) fn new(
        startup_config: &Arc<ServerConfig>,
        audit_log: &Arc<AuditLog>,
        state: ReplaceState,
    ) -> HandoverTracker {
        let obstacle = (state != ReplaceState::Running)
            .then_some("the server is still starting, or was not started by `steerdns serve`");
        HandoverTracker {
            startup_config: Arc::clone(startup_config),
            audit_log: Arc::clone(audit_log),
            progress: Mutex::new(HandoverProgress { state, outcome: String::new(), obstacle, job: None }),
            job_queued: Notify::new(),
            control_listener: OnceLock::new(),
        }
    }

    pub(crate) fn status(&self) -> ReplaceStatus {
        let progress = self.lock();
        ReplaceStatus { state: progress.state, outcome: progress.outcome.clone(), pid: std::process::id() }
    }

    /// Returns whether this server is handing over to another process, or taking over from one.
    pub(crate) fn is_running(&self) -> bool {
        self.lock().state == ReplaceState::Running
    }

    /// Returns without waiting for the handover. If it cannot work here, the state is `Unsupported`. Fails if
    /// one is already running.
    pub(crate) async fn request_handover(
        &self,
        request: &ReplaceRequest,
        audit: AuditContext,
    ) -> Result<ReplaceStatus, AdminError> {
        let timeout = request.timeout_ms.map_or(DEFAULT_LOAD_TIMEOUT, Duration::from_millis);
        let (message, result) = {
            let mut progress = self.lock();
            let pid = std::process::id();
            if progress.state == ReplaceState::Running {
                let message = "cannot replace the server: another handover is in progress".to_owned();
                (message.clone(), Err(AdminError::conflict(message)))
            } else if let Some(obstacle) = progress.obstacle {
                let outcome = format!("cannot replace the server: {obstacle}; restart the server instead");
                (outcome.clone(), Ok(ReplaceStatus { state: ReplaceState::Unsupported, outcome, pid }))
            } else {
                progress.state = ReplaceState::Running;
                progress.outcome = String::new();
                progress.job = Some(HandoverJob { audit, timeout });
                self.job_queued.notify_one();
                return Ok(ReplaceStatus { state: ReplaceState::Running, outcome: String::new(), pid });
            }
        };
        self.audit_log.record(AUDIT_ACTION, audit.actor, audit.params, Err(message)).await;
        result
    }

    /// Permits handovers, unless there is an `obstacle`, which says why they cannot work.
    pub(crate) fn enable(&self, obstacle: Option<&'static str>) {
        self.lock().obstacle = obstacle;
    }

    /// Waits for the next `steerdns replace` request.
    pub(crate) async fn next_job(&self) -> HandoverJob {
        loop {
            let job = self.lock().job.take();
            match job {
                Some(job) => return job,
                None => self.job_queued.notified().await,
            }
        }
    }

    /// Ends the current handover with `result`: logs it, records it in the audit log for the operator in
    /// `audit`, and reports it to the waiting command.
    pub(crate) async fn finish(&self, audit: AuditContext, result: Result<String, String>) {
        let (state, outcome) = match result.clone() {
            Ok(outcome) => {
                tracing::info!("{outcome}");
                (ReplaceState::Succeeded, outcome)
            }
            Err(outcome) => {
                tracing::error!("{outcome}");
                (ReplaceState::Failed, outcome)
            }
        };
        self.audit_log.record(AUDIT_ACTION, audit.actor, audit.params, result).await;
        let mut progress = self.lock();
        progress.state = state;
        progress.outcome = outcome;
    }

    /// Keeps a duplicate of `listener` for a later handover, which fails if it cannot be duplicated.
    pub(crate) fn keep_control_listener(&self, listener: BorrowedFd<'_>) {
        if let Ok(copy) = listener.try_clone_to_owned() {
            let _ = self.control_listener.set(copy);
        }
    }

    /// Fails if the control socket is not open.
    pub(crate) fn clone_control_listener(&self) -> io::Result<OwnedFd> {
        let listener = self.control_listener.get();
        listener
            .ok_or_else(|| io::Error::other("the control socket is not open"))?
            .as_fd()
            .try_clone_to_owned()
    }

    fn lock(&self) -> MutexGuard<'_, HandoverProgress> {
        lock_ignore_poison(&self.progress)
    }
}
