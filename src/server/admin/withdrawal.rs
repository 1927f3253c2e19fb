//! Executes `steerdns withdraw` and `steerdns announce`, which make `/readyz` fail and succeed again.
//!
//! Unlike overrides, these changes are never sent to the fleet, because that would withdraw every nameserver.

use std::path::Path;
use std::sync::Arc;

use crate::context::ServerContext;
use crate::overrides::sanitize_line;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::observability::alert::condition::withdrawal::Withdrawal;
use steerdns_io::admin::backend::AuditContext;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::WithdrawalRequest;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{self, WITHDRAWAL_FILE};

/// Makes `/readyz` fail, and audits the request. Fails if the request has no reason, or if the change cannot
/// be saved.
pub(super) async fn withdraw_server(
    context: &ServerContext,
    request: &WithdrawalRequest,
    audit: AuditContext,
) -> Result<String, AdminError> {
    let who = sanitize_line(&request.who);
    let why = sanitize_line(&request.why);
    let result = if why.is_empty() {
        Err(AdminError::invalid("a reason is required (for example, `--reason \"kernel upgrade\"`)"))
    } else {
        tracing::warn!("{who} withdrew this nameserver ({why})");
        let withdrawal = Withdrawal { since: format_rfc3339(unix_now()), who, why };
        context.stats.state.readiness.replace_withdrawal(Some(withdrawal));
        let outcome = "withdrew this nameserver; `/readyz` fails until you run `steerdns announce`";
        save_withdrawal(context, outcome).await
    };
    context.audit_log.record_change("withdraw", audit, result).await
}

/// Undoes a withdrawal, and audits the request. Fails if the change cannot be saved.
pub(super) async fn announce_server(
    context: &ServerContext,
    request: &WithdrawalRequest,
    audit: AuditContext,
) -> Result<String, AdminError> {
    let outcome = if context.stats.state.readiness.replace_withdrawal(None).is_some() {
        let who = sanitize_line(&request.who);
        tracing::info!("{who} announced this nameserver again");
        "this nameserver is no longer withdrawn"
    } else {
        "this nameserver was not withdrawn"
    };
    let result = save_withdrawal(context, outcome).await;
    context.audit_log.record_change("announce", audit, result).await
}

/// Waits for the first write attempt. Returns `outcome`, the message for the operator, or an error that
/// includes it.
async fn save_withdrawal(context: &ServerContext, outcome: &str) -> Result<String, AdminError> {
    let stats = Arc::clone(&context.stats);
    // Read the state at the time of writing, so that concurrent requests cannot leave an outdated file.
    let write = move |state_dir: &Path| {
        let withdrawal = stats.state.readiness.withdrawal();
        state::write_withdrawal(state_dir, withdrawal.as_ref())
    };
    match context.state_writer.enqueue_with_handle(WITHDRAWAL_FILE, write).wait().await {
        Ok(()) => Ok(outcome.into()),
        Err(error) => Err(AdminError::storage(format!(
            "{outcome}, but a restart would undo the change because it could not be saved: {error}"
        ))),
    }
}
