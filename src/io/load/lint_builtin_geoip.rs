//! Produces the notes that `steerdns check` prints about the built-in GeoIP table, and how databases combine
//! with it.

use std::time::Duration;

use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_config::server::GeoipConfig;
use steerdns_core::topology::geo::database::GeoDatabase;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location::{GeoLocation, Precision};

/// A table older than this gets a note, because address blocks are sold and moved.
const MAX_TABLE_AGE: Duration = Duration::from_secs(365 * 86_400);

/// Notes sources that locate clients less precisely than the region table would, and a built-in table that is in
/// use and over a year old. `now` is Unix time.
pub fn lint_builtin_table(geoip: &GeoipConfig, databases: &[GeoDatabase], now: Duration) -> Vec<Diagnostic> {
    // Programs that read `check --format json` expect `file` and `line` in findings on a valid configuration.
    let note = |message: String| Diagnostic {
        severity: Severity::Note,
        span: geoip.span.clone(),
        ..Diagnostic::global_error(message)
    };

    let table = geoip.builtin;
    let [has_ipv4, has_ipv6] =
        [0_usize, 1].map(|family| databases.iter().any(|database| database.located_families()[family]));
    let mut notes = Vec::new();

    let is_country_center =
        |location: &GeoLocation| location.point.is_some() && location.precision <= Precision::Country;
    if table == BuiltinTable::Countries
        && let Some(city) = databases.iter().find(|database| has_location(database, is_country_center))
    {
        let message = format!("`{}` locates some networks only at the center of their country", city.name());
        notes.push(note(message).with_hint(
            "to locate those networks by region, set `builtin = \"regions\"` in `[geoip]` and preview the \
             change with `steerdns diff`",
        ));
    }

    let is_guess = |location: &GeoLocation| location.precision == Precision::RegisteredCountry;
    let mut remaining = databases.iter();
    if table == BuiltinTable::Regions
        && let Some(city) = remaining.find(|database| has_location(database, is_guess))
        && let Some(country) = remaining.find(|database| has_only_countries(database))
    {
        let message = format!(
            "`{}` has only countries, and keeps the built-in table from correcting the vague records of `{}`",
            country.name(),
            city.name()
        );
        notes.push(note(message).with_hint(
            "remove the Country database from `[geoip] databases`; for AS numbers, use an ASN database",
        ));
    }

    let metadata = table.info();
    let is_in_use = table == BuiltinTable::Regions || !(has_ipv4 && has_ipv6);
    if is_in_use && now.saturating_sub(Duration::from_secs(metadata.build_epoch)) > MAX_TABLE_AGE {
        let message = format!("the built-in GeoIP table is over a year old (dated {})", metadata.date);
        let hint = if has_ipv4 && has_ipv6 {
            "upgrade steerdns, because the table refines the vague records of your databases"
        } else {
            "upgrade steerdns, or add a current City database to `[geoip] databases`"
        };
        notes.push(note(message).with_hint(hint));
    }
    notes
}

fn has_location(database: &GeoDatabase, predicate: fn(&GeoLocation) -> bool) -> bool {
    database.locations().locations.iter().any(predicate)
}

fn has_only_countries(database: &GeoDatabase) -> bool {
    has_location(database, |location| location.country.is_some())
        && !has_location(database, |location| location.point.is_some() || location.subdivision.is_some())
}
