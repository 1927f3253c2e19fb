//! The log. A thread of its own writes it, so that a stalled reader delays no verdict.
//!
//! ```text
//! a terminal   text, in which a value from outside cannot begin a line     (text)
//! journald     messages with fields                                       (journal)
//! all others   JSON, an object a line
//! ```

mod journal;
mod text;

use std::io::{self, IsTerminal};
use std::path::Path;

use tracing::Level;
use tracing_appender::non_blocking;
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::layer;
use tracing_subscriber::layer::{Layered, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use self::journal::{Journal, Socket};
use crate::files::server::logs::{LogFormat, LogLevel};

/// The target of logged queries, which have a rate limit of their own.
pub const QUERIES: &str = "queries";

/// The subscriber with its filter, to which the layer that writes is added.
type Filtered = Layered<reload::Layer<Targets, Registry>, Registry>;

/// The log of this process. Dropping it writes all pending messages.
#[derive(Debug)]
pub struct Logs {
    /// `None`: RUST_LOG sets the level.
    filter: Option<reload::Handle<Targets, Registry>>,
    _writing: WorkerGuard,
}

impl Logs {
    /// Starts the log, once in a process: messages of `level` and above, unless RUST_LOG sets another one.
    pub fn begin(level: LogLevel, format: LogFormat) -> Logs {
        let given = std::env::var("RUST_LOG").ok().filter(|given| !given.is_empty());
        let given = given.and_then(|given| given.parse::<Targets>().ok());
        let is_given = given.is_some();
        let (filter, handle) = reload::Layer::new(given.unwrap_or_else(|| filter(level)));
        let format = match format {
            LogFormat::Auto if io::stderr().is_terminal() => LogFormat::Text,
            LogFormat::Auto if journal::reads(2) => LogFormat::Journald,
            LogFormat::Journald if !Path::new(journal::SOCKET).exists() => LogFormat::Json,
            LogFormat::Auto => LogFormat::Json,
            format => format,
        };
        let (writer, writing) = match format {
            LogFormat::Journald => match Socket::to(journal::SOCKET.into()) {
                Ok(socket) => non_blocking(socket),
                Err(_) => non_blocking(io::stderr()),
            },
            _ => non_blocking(io::stderr()),
        };
        let written: Box<dyn Layer<Filtered> + Send + Sync> = match format {
            LogFormat::Journald => Journal::new(writer).boxed(),
            LogFormat::Text => {
                let text = layer().with_target(false).fmt_fields(text::fields()).with_writer(writer);
                if io::stderr().is_terminal() { text.boxed() } else { text.with_ansi(false).boxed() }
            }
            LogFormat::Json | LogFormat::Auto => layer()
                .json()
                .flatten_event(true)
                .with_current_span(false)
                .with_span_list(false)
                .with_writer(writer)
                .boxed(),
        };
        tracing_subscriber::registry().with(filter).with(written).init();
        Logs { filter: (!is_given).then_some(handle), _writing: writing }
    }

    /// Changes the level, unless RUST_LOG sets it.
    pub fn follow(&self, level: LogLevel) {
        if let Some(handle) = &self.filter {
            // It fails only after the log has ended.
            let _ = handle.reload(filter(level));
        }
    }
}

fn filter(level: LogLevel) -> Targets {
    let others = Targets::new().with_target(QUERIES, Level::INFO).with_target("hickory_server", Level::WARN);
    others.with_default(level.as_str().parse::<LevelFilter>().unwrap_or(LevelFilter::INFO))
}
