//! A cluster's place is compared with where its addresses are.

use steerdns::files::diagnostic::render::{DiagnosticFormat, render_diagnostics as shown};

use crate::support::world::Files;

/// Addresses that the embedded table has in India and in the United States. Nothing is sent to them.
const INDIA: &str = "117.192.0.11";
const UNITED_STATES: &str = "12.0.0.11";
const SINGAPORE: &str = "[1.35, 103.82]";

/// The messages for a cluster with this place and address, beside one in Frankfurt.
fn said(place: &str, address: &str, geofeed: &str) -> String {
    let mut files = Files::default();
    let geoip = if geofeed.is_empty() { "" } else { "[geoip]\ngeofeeds = [\"own.csv\"]\n" };
    files.put("steerdns.toml", &format!("listen = [\"127.0.0.1:0\"]\nzones = \"small\"\n{geoip}"));
    files.put("own.csv", geofeed);
    let clusters = format!(
        "[cluster.own]\nplace = {place}\nnode.a = [\"{address}\"]\n\
         [cluster.fra]\nplace = \"FRA\"\nnode.a = [\"192.0.2.21\"]\n[check.edge]\nkind = \"http\"\n"
    );
    files.put("small/clusters.toml", &clusters);
    files.put(
        "small/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    shown(&files.load().unwrap().diagnostics, DiagnosticFormat::Short)
}

#[test]
fn coordinates_copied_from_another_cluster_are_noted_until_a_geofeed_confirms_them() {
    assert_eq!(said("\"Mumbai\"", INDIA, ""), "");
    assert_eq!(
        said(SINGAPORE, INDIA, ""),
        "small/clusters.toml:2:9: note: cluster `own` stands far from IN, where GeoIP locates its addresses (correct the place; if it \
         is right, locate the addresses by a geofeed: docs/geoip.md)\n"
    );
    assert_eq!(said(SINGAPORE, INDIA, "117.192.0.0/24,SG,,,\n"), "");
}

#[test]
fn a_cloud_that_is_registered_in_the_united_states_may_stand_anywhere_but_a_lost_sign_is_noted() {
    assert_eq!(said(SINGAPORE, UNITED_STATES, ""), "");
    let boise = said("[43.62, 116.2]", UNITED_STATES, "");
    assert!(boise.contains("(west is negative, east positive: `[43.62, -116.2]` is there)"), "{boise}");
}
