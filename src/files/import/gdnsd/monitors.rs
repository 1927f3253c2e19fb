//! gdnsd's `service_types`: how it monitors addresses.

use std::time::Duration;

use crate::files::import::checks::check;
use crate::files::import::draft::Probe;
use crate::files::import::tree::Value;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::{CheckKind, ExecCheck, HealthCheck, HttpCheck, HttpMethod, HttpVersion};

/// The check for a service type. `None`: it monitors nothing, or cannot be carried over; then there is a remark.
pub(super) fn probe(types: Option<&Value>, name: &Value, remarks: &mut Vec<Issue>) -> Option<Probe> {
    let word = name.text()?;
    // `up` and `down` are built in.
    let of = types.and_then(|types| types.get(word))?;
    let lost = |what: &str, remedy: &str| {
        let remark = of.remark(format!("service type `{}` {what}", shown(word)), remedy);
        Some(remark)
    };
    let seconds = |key, otherwise| of.number_of::<u64>(key).unwrap_or(otherwise).clamp(1, 255);
    let interval = seconds("interval", 10);
    let timeout = of.number_of::<f64>("timeout").filter(|timeout| (0.05..=60.0).contains(timeout));
    let mut port = of.number_of::<u16>("port");
    let (kind, lost) = match of.text_of("plugin").unwrap_or_default() {
        "http_status" => {
            port = port.or(Some(80));
            (Some(CheckKind::Http(http(of))), None)
        }
        "tcp_connect" => (
            port.map(|_| CheckKind::Tcp),
            port.is_none().then(|| lost("has no port", "write a check")).flatten(),
        ),
        "extmon" => {
            port = Some(0);
            match command(of) {
                Some(command) => (
                    Some(CheckKind::Exec(ExecCheck {
                        command,
                        load_label: "load".into(),
                        unknown_is_failure: true,
                    })),
                    None,
                ),
                None => (
                    None,
                    lost(
                        "runs a command that has no absolute path, or `${` in it",
                        "write a check of kind `exec`",
                    ),
                ),
            }
        }
        "static" | "null" => (None, None),
        "extfile" => (
            None,
            lost(
                "reads its verdicts from a file",
                "write a check of kind `exec` that looks there, or probe the nodes",
            ),
        ),
        _ => (None, lost("is of a plugin that is not known here", "write a check of kind `exec`")),
    };
    remarks.extend(lost);
    let fall = of.number_of("down_thresh").unwrap_or(10);
    let timeout = timeout.map_or(Duration::from_secs(interval) / 2, Duration::from_secs_f64);
    let interval = Duration::from_secs(interval);
    let rise = of.number_of("up_thresh").unwrap_or(20);
    let check =
        HealthCheck { rise, ..check(word, kind?, port.unwrap_or_default(), (interval, timeout, fall)) };
    let unseen = interval * fall.min(65_535) + timeout;
    Some(Probe { check, at: of.at.clone(), unseen })
}

fn http(of: &Value) -> HttpCheck {
    let codes = of.get("ok_codes").map(Value::texts).unwrap_or_default();
    let codes: Vec<(u16, u16)> =
        codes.iter().filter_map(|code| code.parse().ok()).map(|code: u16| (code, code)).collect();
    HttpCheck {
        version: HttpVersion::Http1,
        method: HttpMethod::Get,
        path: of.text_of("url_path").filter(|path| path.starts_with('/')).unwrap_or("/").into(),
        host: of.text_of("vhost").map(Into::into),
        headers: Vec::new(),
        status: if codes.is_empty() { vec![(200, 200)] } else { codes },
        body: None,
        expect_headers: Vec::new(),
        json: Vec::new(),
        load: None,
    }
}

/// The command of `extmon`. For gdnsd, any exit status but 0 is a failure; for checks of kind `exec`, as for Nagios' plugins, 1 is only a
/// warning. So a shell turns each failure into 2.
fn command(of: &Value) -> Option<Vec<String>> {
    let words = of.get("cmd")?.texts();
    let is_ours = words.first()?.starts_with('/') && words.iter().all(|word| !word.contains("${"));
    let words = words.iter().map(|word| word.replace("%%ITEM%%", "${TARGET}"));
    let shell = ["/bin/sh", "-c", "\"$0\" \"$@\" || exit 2"].map(String::from);
    is_ours.then(|| shell.into_iter().chain(words).collect())
}
