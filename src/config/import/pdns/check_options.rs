//! Parses the options of `ifportup` and `ifurlup`.

use std::time::Duration;

use super::lua::LuaExpr;

/// The PowerDNS probe interval (`lua-health-checks-interval`) and timeout.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// PowerDNS removes an address after one failure, which causes flapping. steerdns waits for three. That adds
/// little delay, because it probes a suspect address every 200 ms.
const MIN_FALL: u32 = 3;
/// Options that do not affect which addresses are up.
const IGNORED_OPTIONS: [&str; 3] = ["byteslimit", "source", "failOnIncompleteCheck"];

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
    /// Unrecognized option keys.
    pub(super) unknown_keys: Vec<String>,
}

impl<'e> LuaCheckOptions<'e> {
    /// Reads the health check options of a PowerDNS LUA record, such as `interval`, `timeout` and
    /// `stringmatch`, from the entries of a Lua table. Absent options have their defaults.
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
            unknown_keys: Vec::new(),
        };
        let seconds = |seconds: f64| Duration::from_secs_f64(seconds.clamp(0.05, 3600.0));
        for (key, value) in entries {
            let (text, number) = match value {
                LuaExpr::Str(text) => (text.as_str(), text.parse().ok()),
                LuaExpr::Number(number) => ("", Some(*number)),
                _ => ("", None),
            };
            match (key.as_deref().unwrap_or_default(), number) {
                ("interval", Some(number)) => options.interval = seconds(number),
                ("timeout", Some(number)) => options.timeout = seconds(number),
                ("httpcode", Some(number)) => options.status = number as u16,
                ("minimumFailures", Some(number)) => {
                    options.failures = (number as u32).clamp(1, 100);
                    options.fall = options.failures.max(MIN_FALL);
                }
                ("stringmatch", _) => options.body = Some(text),
                ("selector", _) => options.selector = text,
                ("useragent", _) => options.headers.push(("User-Agent".into(), text.into())),
                ("headers", _) => options.headers.extend(parse_headers(value)),
                // How PowerDNS selects if all addresses are down. steerdns then selects as if all were up.
                ("backupSelector", _) if text != "empty" => {}
                (key, _) if IGNORED_OPTIONS.contains(&key) => {}
                (key, _) => options.unknown_keys.push(key.to_owned()),
            }
        }
        options
    }
}

/// Parses a header table such as `{x_key='…'}`. Underscores in names become hyphens.
fn parse_headers(value: &LuaExpr) -> Vec<(String, String)> {
    let LuaExpr::Table(entries) = value else { return Vec::new() };
    let headers = entries.iter().filter_map(|entry| match entry {
        (Some(name), LuaExpr::Str(value)) => Some((name.replace('_', "-"), value.clone())),
        _ => None,
    });
    headers.collect()
}
