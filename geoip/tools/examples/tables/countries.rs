//! Generates the country table, in the format that `src/places/geo/country_table.rs` reads.

use std::path::PathBuf;

use anyhow::Context;
use steerdns::places::geo::location::Country;
use steerdns::places::geo::location_table::LocationRange;

use crate::file::{compress, header, push_leb128};
use crate::source::Source;

const SOURCE: &str = "WHOIS and delegation data of the regional internet registries, \
                      by way of ip-location-db's geo-whois-asn-country";
const LICENSE: &str = "CC BY 4.0";
const COPYRIGHT: &str = "Number Resource Organization, nro.net";

#[derive(clap::Args)]
pub struct Options {
    /// geo-whois-asn-country.mmdb
    database: PathBuf,
    /// The table to write
    #[arg(long, default_value = "geoip/countries.table")]
    output: PathBuf,
}

/// Writes the table.
pub fn generate(options: &Options) -> anyhow::Result<()> {
    let Source { places, build_epoch, .. } = Source::read(std::slice::from_ref(&options.database))?;
    let mut codes: Vec<Country> = places.locations.iter().filter_map(|place| place.country).collect();
    codes.sort_unstable();
    codes.dedup();
    let mut payload = vec![u8::try_from(codes.len())?];
    payload.extend(codes.iter().flat_map(|country| country.code().bytes()));
    let id = |place: u32| {
        let country = places.locations[place as usize].country;
        country.and_then(|country| codes.binary_search(&country).ok()).map_or(0, |at| at as u8 + 1)
    };
    encode(&places.v4, id, &mut payload);
    encode(&places.v6, id, &mut payload);

    let mut table =
        header("country", SOURCE, build_epoch, &[("licence", LICENSE), ("copyright", COPYRIGHT)])?;
    table.extend(compress(&payload)?);
    println!("{} IPv4 ranges, {} IPv6 ranges, {} bytes", places.v4.len(), places.v6.len(), table.len());
    std::fs::write(&options.output, table)
        .with_context(|| format!("cannot write `{}`", options.output.display()))
}

/// One address family: the count, then lengths, then places.
fn encode<A: Copy + Into<u64>>(
    stretches: &[LocationRange<A>],
    id: impl Fn(u32) -> u8,
    payload: &mut Vec<u8>,
) {
    payload.extend((stretches.len() as u32).to_be_bytes());
    let starts = stretches.iter().map(|stretch| stretch.start.into());
    let lengths = starts.clone().zip(starts.skip(1)).map(|(start, next)| next - start).chain([0]);
    lengths.for_each(|length| push_leb128(payload, length));
    payload.extend(stretches.iter().map(|stretch| id(stretch.location_id)));
}
