//! Parses the options of `ifportup` and `ifurlup`.

use std::time::Duration;

use super::lua::LuaExpr;

/// The PowerDNS probe interval (`lua-health-checks-interval`) and timeout.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// PowerDNS removes an address after one failure, which causes flapping. steerdns waits for three. That adds
/// little delay, because it probes a suspect address every 200 ms.
const MIN_FALL: u32 = 3;
/// The values of the `selector` option that can be imported.
const SELECTORS: [&str; 4] = ["all", "random", "hashed", "pickclosest"];

/// The options for a health check, and for selecting among the healthy addresses.
pub(super) struct LuaCheckOptions<'e> {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    /// How many consecutive failures mark an address down in PowerDNS.
    pub(super) failures: u32,
    /// How many consecutive failures mark an address down in steerdns.
    pub(super) fall: u32,
    pub(super) status: u16,
    pub(super) body: Option<&'e str>,
    pub(super) headers: Vec<(String, String)>,
    /// How PowerDNS selects among the healthy addresses.
    pub(super) selector: &'e str,
    /// How PowerDNS selects among all addresses if none is healthy. `None` if the option is not set.
    pub(super) backup_selector: Option<&'e str>,
    /// The keys of the options that are unknown or have an unsupported value.
    pub(super) unknown_keys: Vec<String>,
}

impl<'e> LuaCheckOptions<'e> {
    /// Absent options have their defaults.
    pub(super) fn from_entries(entries: &'e [(Option<String>, LuaExpr)]) -> LuaCheckOptions<'e> {
        let mut options = LuaCheckOptions {
            interval: DEFAULT_INTERVAL,
            timeout: DEFAULT_TIMEOUT,
            failures: 1,
            fall: MIN_FALL,
            status: 200,
            body: None,
            headers: Vec::new(),
            selector: "random",
            backup_selector: None,
            unknown_keys: Vec::new(),
        };

        let seconds = |seconds: f64| Duration::from_secs_f64(seconds.clamp(0.05, 3600.0));
        for (key, value) in entries {
            let (text, number) = match value {
                LuaExpr::Str(text) => {
                    (text.as_str(), text.parse::<f64>().ok().filter(|number| number.is_finite()))
                }
                LuaExpr::Number(number) => ("", Some(*number)),
                _ => ("", None),
            };
            match (key.as_deref().unwrap_or_default(), number) {
                ("interval", Some(number)) => options.interval = seconds(number),
                ("timeout", Some(number)) => options.timeout = seconds(number),
                ("httpcode", Some(number)) if (100.0..600.0).contains(&number) => {
                    options.status = number as u16
                }
                ("minimumFailures", Some(number)) => {
                    options.failures = (number as u32).clamp(1, 100);
                    options.fall = options.failures.max(MIN_FALL);
                }
                ("stringmatch", _) if !text.is_empty() => options.body = Some(text),
                ("selector", _) if SELECTORS.contains(&text) => options.selector = text,
                ("backupSelector", _) if !text.is_empty() => options.backup_selector = Some(text),
                ("useragent", _) if !text.is_empty() => {
                    options.headers.push(("User-Agent".into(), text.into()))
                }
                ("headers", _) => match parse_headers(value) {
                    Some(headers) => options.headers.extend(headers),
                    None => options.unknown_keys.push("headers".into()),
                },
                (key, _) => options.unknown_keys.push(key.to_owned()),
            }
        }
        options
    }
}

/// Parses a header table such as `{x_key='…'}`. Underscores in names become hyphens. Returns `None` unless
/// every entry has a name and a string value.
fn parse_headers(value: &LuaExpr) -> Option<Vec<(String, String)>> {
    let LuaExpr::Table(entries) = value else { return None };
    let headers = entries.iter().map(|entry| match entry {
        (Some(name), LuaExpr::Str(value)) => Some((name.replace('_', "-"), value.clone())),
        _ => None,
    });
    headers.collect()
}
