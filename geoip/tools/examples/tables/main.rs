//! Generates the GeoIP tables that are compiled into steerdns, and measures their accuracy. See
//! geoip/README.md.
//!
//! ```text
//! cargo run --release -p steerdns-geoip --example tables -- regions City.mmdb
//! ```
//!
//! Generating a table needs the `zstd` command (Debian: zstd).

mod accuracy;
mod clustering;
mod countries;
mod encoding;
mod regions;
mod smoothing;
mod source;

use clap::Parser;

/// Generate the built-in GeoIP tables for steerdns and measure their accuracy
#[derive(Parser)]
enum TablesCommand {
    /// Generate the region table from a City database
    Regions(regions::RegionsOptions),
    /// Generate the country table from regional internet registry data
    Countries(countries::CountriesOptions),
    /// Compare both tables with a City database
    Accuracy(accuracy::AccuracyOptions),
}

fn main() -> anyhow::Result<()> {
    match TablesCommand::parse() {
        TablesCommand::Regions(options) => regions::generate_table(&options),
        TablesCommand::Countries(options) => countries::generate_table(&options),
        TablesCommand::Accuracy(options) => accuracy::print_report(&options),
    }
}
