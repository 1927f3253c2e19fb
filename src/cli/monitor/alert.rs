//! `steerdns alert`: sends test alerts to the configured receivers.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use crate::cli::support::output::{OutputFormat, format_full_diagnostics};
use crate::cli::{ConfigArgs, print_stderr_line, report_failure, write_stdout};
use steerdns_config::text::wording::closest_match;
use steerdns_core::base::text::format_list;
use steerdns_core::observability::alert::delivery::receiver::{AlertReceiver, DeliveryMethod};
use steerdns_core::observability::alert::text::message;
use steerdns_core::observability::status::ServerStatus;
use steerdns_io::admin::client::AdminEndpoint;
use steerdns_io::admin::control;
use steerdns_io::clock::unix_now;
use steerdns_io::load;
use steerdns_io::notifier::{NotifyDestination, deliver_notification};
use steerdns_server::identity::alert_server_name;

/// How long to wait for a running server, which the test does not require.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after a reload the server may take to start a new receiver.
const RECEIVER_START_TIME: Duration = Duration::from_secs(2);

/// Test alert delivery
#[derive(Debug, clap::Args)]
pub(crate) struct AlertArgs {
    #[command(subcommand)]
    action: AlertSubcommand,
}

#[derive(Debug, clap::Subcommand)]
enum AlertSubcommand {
    Test(AlertTestArgs),
}

/// Send a test alert to each receiver.
///
/// Sends a test alert and a resolved notification to each receiver in steerdns.toml, regardless of alert
/// filters, and prints the results. Alertmanager gets only the alert, which expires after four minutes. Exits
/// with status 1 if any delivery fails. Does not require a running server.
#[derive(Debug, clap::Args)]
struct AlertTestArgs {
    /// Test only this receiver
    #[arg(value_name = "RECEIVER")]
    receiver: Option<String>,
    /// Output format; `json` prints one object per line
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    format: OutputFormat,
    #[command(flatten)]
    config: ConfigArgs,
}

impl AlertArgs {
    pub(crate) fn run(self) -> ExitCode {
        let AlertSubcommand::Test(test) = self.action;
        match test.run() {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(message) => report_failure(message),
        }
    }
}

impl AlertTestArgs {
    /// Returns whether all tested receivers accepted the alert and its resolution.
    fn run(self) -> Result<bool, String> {
        let config = &self.config.path();
        let (alerting, server) = load::read_alert_config(config).map_err(format_full_diagnostics)?;

        let receivers: Vec<Arc<AlertReceiver>> = alerting.receivers.into_values().collect();
        let names: Vec<&str> = receivers.iter().map(|receiver| &*receiver.name).collect();
        if receivers.is_empty() {
            return Err(format!(
                "no alert receivers are configured in `{}`; add an `[alert.to.NAME]` table",
                config.display()
            ));
        }
        if let Some(name) = self.receiver.as_deref().filter(|name| !names.contains(name)) {
            let hint = closest_match(name, names.iter().copied()).map_or_else(
                || format!("configured receivers: {}", format_list(&names, "and")),
                |closest| format!("did you mean `{closest}`?"),
            );
            return Err(format!("unknown receiver `{name}` ({hint})"));
        }

        let mut all_accepted = true;
        let tested = self.receiver.as_deref().map_or(names, |name| vec![name]);
        for receiver in receivers.iter().filter(|receiver| tested.contains(&&*receiver.name)) {
            for notifier in NotifyDestination::for_receiver(receiver, &alert_server_name(&server)) {
                let failure = crate::cli::block_on(send_test_alert(&notifier))?;
                all_accepted &= failure.is_none();
                write_stdout(format_test_result(&notifier, failure, self.format));
            }
        }

        warn_if_not_loaded(config, &server.state, &tested);
        Ok(all_accepted)
    }
}

/// Prints a warning if a server is running in `state_dir` without one of the tested `receivers`, or with
/// settings that are older than the file `config`.
pub(crate) fn warn_if_not_loaded(config: &Path, state_dir: &Path, receivers: &[&str]) {
    let socket = AdminEndpoint::Socket(control::socket_path(state_dir));
    let fetch_status = || -> Option<ServerStatus> {
        let reply = socket.call("GET", "/status", String::new());
        let text = crate::cli::block_on(async { tokio::time::timeout(SERVER_TIMEOUT, reply).await });
        serde_json::from_str(&text.ok()?.ok()?.ok()?).ok()
    };
    let find_missing = || -> Option<Vec<&str>> {
        let loaded = fetch_status()?.receivers;
        Some(receivers.iter().copied().filter(|name| !loaded.contains(&(*name).into())).collect())
    };

    let Some(mut missing) = find_missing() else { return };
    if !missing.is_empty() {
        std::thread::sleep(RECEIVER_START_TIME);
        missing = find_missing().unwrap_or_default();
    }
    for name in &missing {
        print_stderr_line(format_args!(
            "steerdns: warning: the running server has not loaded receiver `{name}` and sends it no alerts; \
             run `steerdns reload`"
        ));
    }

    let is_file_newer = || {
        let file_age = config.metadata().ok()?.modified().ok()?.elapsed().ok()?;
        Some(file_age.as_secs() < fetch_status()?.loaded_s_ago)
    };
    if missing.is_empty() && is_file_newer() == Some(true) {
        print_stderr_line(format_args!(
            "steerdns: warning: `{}` changed after the running server loaded it, so the server may use \
             different receiver settings; run `steerdns reload`",
            config.display()
        ));
    }
}

/// Returns `None` on success, or else which message failed and why.
pub(crate) async fn send_test_alert(notifier: &NotifyDestination) -> Option<(&'static str, String)> {
    let count = if is_test_resolved(&notifier.receiver) { 2 } else { 1 };
    for (notification, label) in message::test_notifications(unix_now())
        .iter()
        .zip(["the test alert", "the resolved notification"])
        .take(count)
    {
        if let Err(failure) = deliver_notification(notifier, notification).await {
            return Some((label, failure.to_string()));
        }
    }
    None
}

/// Alertmanager notifies nobody of an alert that ends within its `group_wait`, so its test alert is left to expire.
fn is_test_resolved(receiver: &AlertReceiver) -> bool {
    receiver.send_resolved && !matches!(receiver.delivery, DeliveryMethod::Alertmanager(_))
}

fn format_test_result(
    notifier: &NotifyDestination,
    failure: Option<(&str, String)>,
    format: OutputFormat,
) -> String {
    let receiver = &*notifier.name();
    match (format, failure) {
        (OutputFormat::Json, failure) => {
            let reason = failure.as_ref().map(|(_, reason)| reason);
            format!("{}\n", json!({ "receiver": receiver, "taken": reason.is_none(), "why": reason }))
        }
        (OutputFormat::Text, None) if !is_test_resolved(&notifier.receiver) => {
            format!("{receiver}: delivered the test alert\n")
        }
        (OutputFormat::Text, None) => {
            format!("{receiver}: delivered the test alert and the resolved notification\n")
        }
        (OutputFormat::Text, Some((label, reason))) => {
            format!("{receiver}: failed to deliver {label}: {reason}\n")
        }
    }
}
