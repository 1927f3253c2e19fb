//! `steerdns alert`

use std::process::ExitCode;
use std::sync::Arc;

use serde_json::json;

use super::status::Form;
use super::{Config, failed, print};
use crate::files::diagnostic::render;
use crate::files::text::wording::{closest_match, format_list};
use crate::insight::alert::message;
use crate::insight::alert::receiver::AlertReceiver;
use crate::io::clock::unix_now;
use crate::io::load;
use crate::io::notifier::{NotifyDestination, deliver_notification};

/// Tests whether alerts arrive.
#[derive(Debug, clap::Args)]
pub(super) struct Alert {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    Test(Test),
}

/// Sends a test alert and its resolution to each receiver in steerdns.toml, whatever alerts it selects, and prints the outcome. The
/// exit status is 1 if a receiver rejected one. No server needs to run.
#[derive(Debug, clap::Args)]
struct Test {
    /// Test this receiver alone
    #[arg(value_name = "RECEIVER")]
    receiver: Option<String>,
    /// Output format; `json`: one object a line
    #[arg(long, value_enum, default_value_t = Form::Text)]
    format: Form,
    #[command(flatten)]
    config: Config,
}

impl Alert {
    pub(super) fn run(self) -> ExitCode {
        let Action::Test(test) = self.action;
        match test.run() {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(what) => failed(what),
        }
    }
}

impl Test {
    /// Tests the receivers, and returns whether each accepted the test alert and its resolution.
    fn run(self) -> Result<bool, String> {
        let config = &self.config.file();
        let read = load::read_alert_config(config)
            .map_err(|issues| render::render_diagnostics(&issues, render::DiagnosticFormat::Full));
        let (alerting, server) = read?;
        let all: Vec<Arc<AlertReceiver>> = alerting.receivers.into_values().collect();
        let names: Vec<&str> = all.iter().map(|receiver| &*receiver.name).collect();
        if all.is_empty() {
            return Err(format!("`{}` names no receiver: there is no `[alert.to.…]`", config.display()));
        }
        if let Some(name) = self.receiver.as_deref().filter(|name| !names.contains(name)) {
            let near = closest_match(name, names.iter().copied()).map_or_else(
                || format!("there is {}", format_list(&names, "and")),
                |near| format!("there is `{near}`"),
            );
            return Err(format!("no receiver is called `{name}` ({near})"));
        }
        let mut all_taken = true;
        for receiver in
            all.iter().filter(|own| self.receiver.as_deref().is_none_or(|name| name == &*own.name))
        {
            for courier in NotifyDestination::for_receiver(receiver, &server.name()) {
                let failed = super::wait(try_out(&courier))?;
                all_taken &= failed.is_none();
                print(outcome(&courier, failed, self.format));
            }
        }
        Ok(all_taken)
    }
}

/// Sends a test alert, and its resolution if the receiver gets such. `None`: it accepted them; else which one it rejected, and why.
pub(super) async fn try_out(courier: &NotifyDestination) -> Option<(&'static str, String)> {
    let count = if courier.receiver.send_resolved { 2 } else { 1 };
    for (notification, what) in
        message::test_notifications(unix_now()).iter().zip(["the test alert", "its resolution"]).take(count)
    {
        if let Err(failure) = deliver_notification(courier, notification).await {
            return Some((what, failure.to_string()));
        }
    }
    None
}

/// The line for a receiver.
fn outcome(courier: &NotifyDestination, failed: Option<(&str, String)>, format: Form) -> String {
    let receiver = &*courier.name();
    match (format, failed) {
        (Form::Json, failed) => {
            let why = failed.as_ref().map(|(_, why)| why);
            format!("{}\n", json!({ "receiver": receiver, "taken": why.is_none(), "why": why }))
        }
        (Form::Text, None) if !courier.receiver.send_resolved => format!("{receiver}: took the test alert\n"),
        (Form::Text, None) => format!("{receiver}: took the test alert and its resolution\n"),
        (Form::Text, Some((what, why))) => format!("{receiver}: {what} was not taken: {why}\n"),
    }
}
