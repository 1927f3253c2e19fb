//! Parses `[log]` and `[dnstap]` in steerdns.toml.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, SourceFile};
use crate::document::{TableReader, parse_document};
use crate::schema;
use crate::schema::keywords;
use crate::text::values::parse_peer_address;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LogConfig {
    /// The minimum severity that is logged.
    pub level: LogLevel,
    pub format: LogFormat,
    /// Query logging; `None` disables it.
    pub queries: Option<QueryLogConfig>,
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        let empty = Arc::new(SourceFile { path: schema::SERVER.name.into(), text: String::new() });
        parse_document(&empty, &schema::SERVER, &mut Vec::new(), |mut root| parse_log(&mut root)).0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// Failures that stop or degrade the service.
    Error,
    /// Conditions that need an operator's attention.
    Warn,
    /// Health status changes, reloads, startup and shutdown.
    Info,
    /// Every probe.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    pub fn as_str(self) -> &'static str {
        LEVELS.into_iter().find(|(_, level)| *level == self).map_or("info", |(keyword, _)| keyword)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text on a terminal, structured fields under journald, otherwise JSON.
    Auto,
    /// Human-readable lines.
    Text,
    /// One JSON object per line.
    Json,
    /// Structured messages, sent to the journald socket.
    Journald,
}

/// Query logging settings.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct QueryLogConfig {
    /// The probability that a query is logged.
    pub sample: f64,
    /// Maximum number of queries logged per second.
    pub per_second: u32,
    /// Whether full addresses are logged, rather than their /24 or /56.
    pub full_addresses: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct DnstapConfig {
    pub endpoint: DnstapEndpoint,
    /// The probability that a query is sent.
    pub sample: f64,
}

#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum DnstapEndpoint {
    #[display("{}", _0.display())]
    Unix(PathBuf),
    Tcp(SocketAddr),
}

pub(crate) const LEVELS: [(&str, LogLevel); 5] = [
    ("error", LogLevel::Error),
    ("warn", LogLevel::Warn),
    ("info", LogLevel::Info),
    ("debug", LogLevel::Debug),
    ("trace", LogLevel::Trace),
];

pub(crate) const FORMATS: [(&str, LogFormat); 4] = [
    ("auto", LogFormat::Auto),
    ("text", LogFormat::Text),
    ("json", LogFormat::Json),
    ("journald", LogFormat::Journald),
];

/// Parses `[log]`. `log = "debug"` is shorthand for setting only the level.
pub(super) fn parse_log(root: &mut TableReader<'_>) -> LogConfig {
    let is_shorthand = root.peek("log").is_some_and(|value| value.as_str().is_some());
    let shorthand_level = is_shorthand.then(|| root.take_enum("log", &LEVELS));
    let mut table = root.take_section("log");
    let level = table.take_enum("level", &LEVELS);
    let queries = table.take_table("queries", "`[log.queries]`");
    let log = LogConfig {
        level: shorthand_level.unwrap_or(level),
        format: table.take_enum("format", &FORMATS),
        queries: queries.map(self::parse_query_log),
    };
    table.finish();
    log
}

fn parse_query_log(mut table: TableReader<'_>) -> QueryLogConfig {
    let queries = QueryLogConfig {
        sample: table.take_number("sample"),
        per_second: table.take_integer("per_second"),
        full_addresses: table.take_enum("addresses", &keywords::LOGS_FULL_ADDRESSES),
    };
    table.finish();
    queries
}

pub(super) fn parse_dnstap(mut table: TableReader<'_>) -> Option<DnstapConfig> {
    let diagnostics = table.diagnostics();
    let socket = table.take("socket");
    let address = table.take("address");
    let sample = table.take_number("sample");
    if socket.is_none() && address.is_none() {
        table.report_missing("socket");
    }
    table.finish();
    if let (Some(socket), Some(address)) = (&socket, &address) {
        let diagnostic =
            Diagnostic::error(address.key_span.clone(), "`[dnstap]` cannot have both `socket` and `address`");
        let diagnostic = diagnostic.with_related(socket.key_span.clone(), "`socket` is set here");
        diagnostics.push(diagnostic.with_hint("remove either `socket` or `address`"));
    }
    let socket = socket.and_then(|value| value.parse_path()).map(|path| DnstapEndpoint::Unix(path.value));
    let address = address.and_then(|value| parse_peer_address(&value, "for example, `\"192.0.2.9:6000\"`"));
    Some(DnstapConfig { endpoint: socket.or(address.map(DnstapEndpoint::Tcp))?, sample })
}
