//! Generates the GeoIP tables that are compiled into steerdns, and measures their accuracy. See docs/geoip.md.
//!
//! ```text
//! cargo run --release -p steerdns-geoip --example tables -- regions City.mmdb
//! ```
//!
//! Generating a table needs the `zstd` command (Debian: zstd).
#![allow(clippy::disallowed_methods)] // A tool for developers: it reads and writes files.

mod accuracy;
mod clustering;
mod countries;
mod file;
mod regions;
mod smoothing;
mod source;

use clap::Parser;

/// Generates the built-in GeoIP tables of steerdns, and measures their accuracy
#[derive(Parser)]
enum Command {
    /// Generate the region table from a City database
    Regions(regions::Options),
    /// Generate the country table from the registries' data
    Countries(countries::Options),
    /// Compare both tables with a City database
    Accuracy(accuracy::Options),
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Regions(options) => regions::generate(&options),
        Command::Countries(options) => countries::generate(&options),
        Command::Accuracy(options) => accuracy::report(&options),
    }
}
