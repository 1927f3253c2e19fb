//! Generates the country table, in the format that `src/core/topology/geo/country_table.rs` reads.

use std::path::PathBuf;

use anyhow::Context;
use steerdns_core::topology::geo::location::Country;
use steerdns_core::topology::geo::location_table::LocationRange;

use crate::encoding::{build_header, compress, push_leb128};
use crate::source::SourceData;

const SOURCE: &str = "WHOIS and delegation data of the regional internet registries, \
                      by way of ip-location-db's geo-whois-asn-country";
const LICENSE: &str = "CC BY 4.0";
const COPYRIGHT: &str = "Number Resource Organization, nro.net";

#[derive(clap::Args)]
pub struct CountriesOptions {
    /// Path to geo-whois-asn-country.mmdb
    database: PathBuf,
    /// Output file
    #[arg(long, default_value = "geoip/countries.table")]
    output: PathBuf,
}

/// Builds the country table from the database and writes it to the output file.
pub fn generate_table(options: &CountriesOptions) -> anyhow::Result<()> {
    let SourceData { locations, build_epoch, .. } =
        SourceData::read(std::slice::from_ref(&options.database))?;
    let mut codes: Vec<Country> =
        locations.locations.iter().filter_map(|location| location.country).collect();
    codes.sort_unstable();
    codes.dedup();
    let mut payload = vec![u8::try_from(codes.len())?];
    payload.extend(codes.iter().flat_map(|country| country.code().bytes()));
    let country_id = |location: u32| {
        let country = locations.locations[location as usize].country;
        country.and_then(|country| codes.binary_search(&country).ok()).map_or(0, |index| index as u8 + 1)
    };
    encode_family(&locations.v4, country_id, &mut payload);
    encode_family(&locations.v6, country_id, &mut payload);

    let mut table =
        build_header("country", SOURCE, build_epoch, &[("licence", LICENSE), ("copyright", COPYRIGHT)])?;
    table.extend(compress(&payload)?);
    println!("{} IPv4 ranges, {} IPv6 ranges, {} bytes", locations.v4.len(), locations.v6.len(), table.len());
    std::fs::write(&options.output, table)
        .with_context(|| format!("cannot write `{}`", options.output.display()))
}

/// Appends the ranges of one address family to `payload`: their count, their lengths, and their country IDs.
fn encode_family<A: Copy + Into<u64>>(
    ranges: &[LocationRange<A>],
    country_id: impl Fn(u32) -> u8,
    payload: &mut Vec<u8>,
) {
    payload.extend((ranges.len() as u32).to_be_bytes());
    let starts = ranges.iter().map(|range| range.start.into());
    let lengths = starts.clone().zip(starts.skip(1)).map(|(start, next)| next - start).chain([0]);
    lengths.for_each(|length| push_leb128(payload, length));
    payload.extend(ranges.iter().map(|range| country_id(range.location_id)));
}
