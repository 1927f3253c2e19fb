//! Converts gdnsd `service_types` into health checks.

use std::time::Duration;

use crate::checks::build_check;
use crate::model::ImportedProbe;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::health::check::{CheckKind, ExecCheck, HealthCheck, HttpCheck, HttpMethod, HttpVersion};

/// Returns `None` if the service type monitors nothing, or, with a warning, if it cannot be imported.
pub(super) fn convert_service_type(
    types: Option<&SourceValue>,
    name: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedProbe> {
    let type_name = name.as_str()?;
    let Some(service_type) = types.and_then(|types| types.get(type_name)) else {
        if !matches!(type_name, "up" | "down") {
            let message = format!("service type {} is not defined", name.describe());
            diagnostics
                .push(name.reject(message, "the service type is not imported; add a health check manually"));
        }
        return None;
    };

    let mut unsupported = |problem: &str, hint: &str| {
        let message = format!("service type `{}` is not imported: {problem}", format_value(type_name));
        diagnostics.push(service_type.reject(message, hint));
        None
    };

    let seconds = |key, default| service_type.get_number::<u64>(key).unwrap_or(default).clamp(1, 255);
    let interval = seconds("interval", 10);
    let timeout = service_type.get_number::<f64>("timeout").filter(|timeout| timeout.is_finite());
    let timeout = timeout.map(|timeout| timeout.clamp(0.05, 255.0));
    let fall = service_type.get_number("down_thresh").unwrap_or(10);
    let rise = service_type.get_number("up_thresh").unwrap_or(20);

    let port = service_type.get_number::<u16>("port");
    let (kind, port) = match (service_type.get_str("plugin").unwrap_or_default(), port) {
        ("http_status", _) => (CheckKind::Http(convert_http_status(service_type)), port.unwrap_or(80)),
        ("tcp_connect", Some(port)) => (CheckKind::Tcp, port),
        ("tcp_connect", None) => return unsupported("`port` is not set", "add a health check manually"),
        ("extmon", _) => {
            let Some(command) = convert_extmon_command(service_type) else {
                return unsupported(
                    "`cmd` does not start with an absolute path, or contains `${`",
                    "add an `exec` health check manually",
                );
            };
            let check = ExecCheck {
                command,
                load_label: "load".into(),
                has_load_key: false,
                unknown_is_failure: true,
                expected_statuses: Vec::new(),
            };
            (CheckKind::Exec(check), 0)
        }
        ("static" | "null", _) => return None,
        ("extfile", _) => {
            return unsupported(
                "the `extfile` plugin is not supported",
                "add an `exec` health check that reads the status file, or probe the nodes directly",
            );
        }
        _ => return unsupported("unknown plugin", "add an `exec` health check manually"),
    };

    let timeout = timeout.map_or(Duration::from_secs(interval) / 2, Duration::from_secs_f64);
    let interval = Duration::from_secs(interval);
    let check = HealthCheck { rise, ..build_check(type_name, kind, port, (interval, timeout, fall)) };
    let detection_time = interval * fall.min(65_535) + timeout;
    Some(ImportedProbe { check, span: service_type.span.clone(), detection_time })
}

/// True for the built-in `down`, the `null` plugin, and the `static` plugin with that state.
pub(super) fn is_always_down(types: Option<&SourceValue>, name: &str) -> bool {
    let Some(service_type) = types.and_then(|types| types.get(name)) else { return name == "down" };
    match service_type.get_str("plugin") {
        Some("null") => true,
        Some("static") => {
            service_type.get_str("state").is_some_and(|state| state.eq_ignore_ascii_case("down"))
        }
        _ => false,
    }
}

fn convert_http_status(service_type: &SourceValue) -> HttpCheck {
    // Invalid values stay unread, and are therefore reported.
    let is_status = |code: &&SourceValue| {
        code.peek_text()
            .and_then(|text| text.parse::<u16>().ok())
            .is_some_and(|code| (100..600).contains(&code))
    };
    let codes = service_type.get("ok_codes").map_or_default(SourceValue::elements).iter();
    let codes: Vec<(u16, u16)> = codes
        .filter(is_status)
        .filter_map(SourceValue::parse_number::<u16>)
        .map(|code| (code, code))
        .collect();
    let path = service_type
        .get("url_path")
        .filter(|path| path.peek_text().is_some_and(|text| text.starts_with('/')));
    HttpCheck {
        version: HttpVersion::Http1,
        method: HttpMethod::Get,
        path: path.and_then(SourceValue::as_str).unwrap_or("/").into(),
        host: service_type.get_str("vhost").map(Into::into),
        headers: Vec::new(),
        status: if codes.is_empty() { vec![(200, 200)] } else { codes },
        body: None,
        expect_headers: Vec::new(),
        json: Vec::new(),
        load: None,
    }
}

/// Converts an `extmon` command for an `exec` check. Returns `None` if it lacks an absolute path or contains
/// `${`.
///
/// gdnsd treats any nonzero exit status as a failure. For `exec` checks, as for Nagios plugins, 1 is only a
/// warning. A shell wrapper therefore maps every failure to 2.
fn convert_extmon_command(service_type: &SourceValue) -> Option<Vec<String>> {
    let args = service_type.get("cmd")?.string_elements();
    let is_supported = args.first()?.starts_with('/') && args.iter().all(|arg| !arg.contains("${"));
    let args = args.iter().map(|arg| arg.replace("%%ITEM%%", "${TARGET}"));
    let shell = ["/bin/sh", "-c", "\"$0\" \"$@\" || exit 2"].map(String::from);
    is_supported.then(|| shell.into_iter().chain(args).collect())
}
