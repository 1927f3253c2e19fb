//! Tests the lint that compares a cluster's configured location with the GeoIP location of its addresses.

use steerdns_config::diagnostic::render::{DiagnosticFormat, render_diagnostics};

use crate::support::sim_server::MemoryFiles;
use steerdns_core::topology::geo::site_country::likely_country;

/// Addresses that the built-in table locates in India and in the United States. Nothing is sent to them.
const INDIA: &str = "117.192.0.11";
const UNITED_STATES: &str = "12.0.0.11";
const SINGAPORE: &str = "[1.35, 103.82]";

/// Returns the diagnostics for a cluster with this location and address. A second cluster is in Frankfurt.
fn load_diagnostics(location: &str, address: &str, geofeed: &str) -> String {
    render_diagnostics(
        &config_files(location, address, geofeed).load().unwrap().diagnostics,
        DiagnosticFormat::Short,
    )
}

fn config_files(location: &str, address: &str, geofeed: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    let geofeeds = if geofeed.is_empty() { "" } else { "geofeeds = [\"own.csv\"]\n" };
    let geoip = format!("[geoip]\nbuiltin = 'countries'\n{geofeeds}");
    files.insert("steerdns.toml", &format!("listen = [\"127.0.0.1:0\"]\nzones = \"small\"\n{geoip}"));
    files.insert("own.csv", geofeed);
    let clusters = format!(
        "[cluster.own]\nplace = {location}\nnode.a = [\"{address}\"]\n\
         [cluster.fra]\nplace = \"FRA\"\nnode.a = [\"192.0.2.21\"]\n[check.edge]\nkind = \"http\"\n"
    );
    files.insert("small/clusters.toml", &clusters);
    files.insert(
        "small/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files
}

#[test]
fn location_far_from_geoip_gets_a_note_unless_a_geofeed_confirms_it() {
    assert_eq!(load_diagnostics("\"Mumbai\"", INDIA, ""), "");
    assert_eq!(
        load_diagnostics(SINGAPORE, INDIA, ""),
        "small/clusters.toml:2:9: note: cluster `own` has a configured location that is far from the GeoIP \
         location of its addresses (country: IN) (check the cluster's `place`; if the value is correct, \
         add a geofeed for the cluster's addresses (see docs/geoip.md))\n"
    );
    assert_eq!(load_diagnostics(SINGAPORE, INDIA, "117.192.0.0/24,SG,,,\n"), "");
}

#[test]
fn us_registered_addresses_may_be_anywhere_but_a_missing_minus_sign_gets_a_note() {
    assert_eq!(load_diagnostics(SINGAPORE, UNITED_STATES, ""), "");
    let boise = load_diagnostics("[43.62, 116.2]", UNITED_STATES, "");
    let hint =
        "(west longitudes are negative and east longitudes are positive; did you mean `[43.62, -116.2]`?)";
    assert!(boise.contains(hint), "{boise}");
}

#[test]
fn country_near_a_border_is_known_stated_or_reported() {
    let (attari, stated) = ("[31.60, 74.60]", "192.0.2.0/28,IN,,,\n");
    let (ambiguous, ignored, far) = ("but may be in", "ignoring a geofeed", "far from its `place`");
    let cases = [
        ("[22.27, 113.58]", "", "CN", Some(ambiguous)),
        ("[22.49, 114.14]", "", "HK", Some(ambiguous)),
        ("[31.63, 74.87]", "", "IN", None),
        ("[29.53, 35.01]", "", "JO", Some(ambiguous)),
        ("[24.44, 118.33]", "192.0.2.0/28,CN,,,\n", "CN", None),
        ("\"Shanghai\"\ncountry = \"CH\"", "", "CH", Some(far)),
        ("\"Hong Kong\"", "", "HK", None),
        ("[11.65, 92.70]", "", "IN", None),
        // The outskirts of Fanling and of Kinmen.
        ("[22.48, 114.15]", "", "HK", Some(ambiguous)),
        ("[24.45, 118.35]", "", "TW", Some(ambiguous)),
        ("[24.45, 118.35]", "192.0.2.0/28,TW,,,\n", "TW", None),
        (attari, "", "PK", Some(ambiguous)),
        (attari, stated, "IN", None),
        ("\"Lahore\"", stated, "PK", Some(ignored)),
        ("[31.60, 74.60]\ncountry = \"IN\"", "", "IN", None),
        ("[31.60, 74.60]\ncountry = \"PK\"", stated, "PK", None),
    ];
    for (location, geofeed, country, note) in cases {
        let mut files = config_files(location, "192.0.2.11", geofeed);
        files.insert(
            "small/live.example.com.toml",
            "[service.play]\ncheck = \"edge\"\ndistance = \"backbone\"\n",
        );
        let loaded = files.load().unwrap();
        let cluster = &loaded.plan.inventory.clusters[0];
        assert_eq!(cluster.country.unwrap_or(likely_country(cluster.location.unwrap())).code(), country);
        let notes = render_diagnostics(&loaded.diagnostics, DiagnosticFormat::Short);
        let found = [ambiguous, ignored, far].into_iter().find(|text| notes.contains(*text));
        assert_eq!(found, note, "{location}: {notes}");
    }
}
