//! Logging setup. A dedicated thread writes the log, so a stalled reader cannot delay health verdicts.
//!
//! ```text
//! terminal    text, escaped so that external input cannot start a new line   (text)
//! journald    messages with structured fields                                (journal)
//! otherwise   JSON, one object per line
//! ```
//!
//! In every format, the credentials of URLs are masked before they are written (masking).

mod journal;
mod masking;
mod text;

use std::io::{self, IsTerminal};
use std::path::Path;

use tracing::Level;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::layer;
use tracing_subscriber::layer::{Layered, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use self::journal::{JournalLayer, JournalSocket};
use self::masking::MaskingWriter;
use steerdns_config::server::logs::{LogFormat, LogLevel};

/// The log target for queries, which have their own rate limit.
pub const QUERY_LOG_TARGET: &str = "queries";

/// Further lines are dropped while this many wait to be written. It is enough for thousands of nodes that fail
/// at once. The queue's slots are allocated at startup.
const MAX_QUEUED_LINES: usize = 16_384;

/// The subscriber with its filter, before the output layer is added.
type FilteredRegistry = Layered<reload::Layer<Targets, Registry>, Registry>;

/// A handle to the process-wide logger. Dropping it flushes all pending messages.
#[derive(Debug)]
pub struct LogHandle {
    /// `None` if `RUST_LOG` sets the level.
    filter: Option<reload::Handle<Targets, Registry>>,
    _worker_guard: WorkerGuard,
}

impl LogHandle {
    /// Initializes logging at `level`, unless `RUST_LOG` overrides it. Call it once per process.
    pub fn init(level: LogLevel, format: LogFormat) -> LogHandle {
        let env_filter = std::env::var("RUST_LOG").ok().filter(|env_filter| !env_filter.is_empty());
        let env_filter = env_filter.and_then(|env_filter| env_filter.parse::<Targets>().ok());
        let has_env_filter = env_filter.is_some();
        let (filter, handle) = reload::Layer::new(env_filter.unwrap_or_else(|| build_filter(level)));

        let format = match format {
            LogFormat::Auto if io::stderr().is_terminal() => LogFormat::Text,
            LogFormat::Auto if journal::is_journal_stream(2) => LogFormat::Journald,
            LogFormat::Journald if !Path::new(journal::SOCKET_PATH).exists() => LogFormat::Json,
            LogFormat::Auto => LogFormat::Json,
            format => format,
        };
        let output: Box<dyn io::Write + Send> = match format {
            LogFormat::Journald => match JournalSocket::new(journal::SOCKET_PATH.into()) {
                Ok(socket) => Box::new(socket),
                Err(_) => Box::new(io::stderr()),
            },
            _ => Box::new(io::stderr()),
        };
        let (writer, worker_guard) = NonBlockingBuilder::default()
            .buffered_lines_limit(MAX_QUEUED_LINES)
            .finish(MaskingWriter(output));

        let output_layer: Box<dyn Layer<FilteredRegistry> + Send + Sync> = match format {
            LogFormat::Journald => JournalLayer::new(writer).boxed(),
            LogFormat::Text => {
                let text = layer().with_target(false).fmt_fields(text::field_formatter()).with_writer(writer);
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
        tracing_subscriber::registry().with(filter).with(output_layer).init();
        LogHandle { filter: (!has_env_filter).then_some(handle), _worker_guard: worker_guard }
    }

    /// Changes the log level, unless `RUST_LOG` sets it.
    pub fn set_level(&self, level: LogLevel) {
        if let Some(handle) = &self.filter {
            // This fails only after logging has shut down.
            let _ = handle.reload(build_filter(level));
        }
    }
}

/// Regardless of `level`, the query log is filtered at INFO and hickory-server at WARN. `chitchat::state` warns
/// about every peer that connects after a value was deleted.
fn build_filter(level: LogLevel) -> Targets {
    let fixed_targets = Targets::new()
        .with_target(QUERY_LOG_TARGET, Level::INFO)
        .with_target("hickory_server", Level::WARN)
        .with_target("chitchat::state", Level::ERROR);
    fixed_targets.with_default(level.as_str().parse::<LevelFilter>().unwrap_or(LevelFilter::INFO))
}
