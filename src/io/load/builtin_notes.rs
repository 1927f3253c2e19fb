//! The notes of `steerdns check` about the built-in GeoIP table.

use std::time::Duration;

use crate::files::diagnostic::{Diagnostic, Severity};
use crate::files::server::GeoipConfig;
use crate::places::geo::database::GeoDatabase;

/// The age from which a table gets a note: address blocks are sold and moved.
const AGE_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Notes that the country table is used only by default, and that the table in use is over a year old. `databases` are the configured
/// ones; `now` is the time since 1970.
pub fn builtin_notes(geoip: &GeoipConfig, databases: &[GeoDatabase], now: Duration) -> Vec<Diagnostic> {
    // Below a City database, the table locates next to nobody.
    let has_points =
        |database: &GeoDatabase| database.locations().locations.iter().any(|place| place.point.is_some());
    let Some(table) = geoip.active_builtin_table().filter(|_| !databases.iter().any(has_points)) else {
        return Vec::new();
    };
    let note = |what: String| Diagnostic { severity: Severity::Note, ..Diagnostic::global_error(what) };
    let mut notes = Vec::new();
    if geoip.builtin.is_none() {
        let what =
            "clients are located by country only, so all clients in a country get the same nearest cluster";
        notes.push(note(what.into()).with_hint(
            "set `builtin = \"regions\"` in `[geoip]` and preview the change with `steerdns diff`, \
             or set `builtin = \"countries\"` to keep the current answers",
        ));
    }
    let about = table.info();
    if now.saturating_sub(Duration::from_secs(about.build_epoch)) > AGE_MAX {
        let what = format!("the built-in GeoIP table is over a year old: its data is from {}", about.date);
        notes.push(
            note(what).with_hint("upgrade steerdns, or add a current City database to `[geoip] databases`"),
        );
    }
    notes
}
