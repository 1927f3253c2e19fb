//! Tests that the gdnsd, PowerDNS, Knot, BIND and NSD importers report an unknown setting or record wherever
//! it is added, and that they report none of the settings that they convert or do not need.

use steerdns_config::diagnostic::render::{DiagnosticFormat, render_diagnostics};
use steerdns_import::ImportFormat;

use super::accounting::{SourceAddition, assert_additions_are_reported, line_additions};
use super::{ZONE_HEADER, import_in_memory};

/// A zone file line with a record of an unknown type.
const UNKNOWN_RECORD: &str = "KEY 60 IN UNHEARD 1";

/// Asserts that nothing in `files`, given as (name, content), is left out of the import. Then, for each (file
/// name, line) in `additions`, asserts that the line is reported wherever it is added to that file.
#[track_caller]
fn assert_accounts_for_everything(format: ImportFormat, files: &[(&str, &str)], additions: &[(&str, &str)]) {
    let output = import_in_memory(format, files).unwrap();
    assert_eq!(
        output.summary.omitted,
        0,
        "{}",
        render_diagnostics(&output.diagnostics, DiagnosticFormat::Short)
    );
    for &(name, line) in additions {
        let (_, text) = files.iter().find(|(file, _)| *file == name).unwrap();
        assert_additions_are_reported(format, files, name, &line_additions(text, line));
    }
}

#[test]
fn gdnsd_reports_every_addition() {
    let config = "options => {
  listen => 127.0.0.1 }
service_types => {
  web => { plugin => http_status, url_path => /up, ok_codes => [200, 204]
    interval => 2, down_thresh => 2 } }
plugins => {
  geoip => {
    maps => {
      m => {
        datacenters => [a, b], map => {
          EU => {
            DE => [b, a], default => a } }, nets => nets } }
    resources => {
      www => {
        map => m, service_types => web, dcmap => {
          a => {
            addrs_v4 => {
              one => 192.0.2.1 } }, b => %weighted!w } } } }
  weighted => {
    w => { up_thresh => 0.5, multi => false
      group => {
        one => [192.0.2.2, 3] } } } }
";
    let zone = format!("{ZONE_HEADER}www DYNA geoip!www\n");
    assert_accounts_for_everything(
        ImportFormat::Gdnsd,
        &[("config", config), ("geoip/nets", "10.0.0.0/8 => b\n"), ("zones/example.com", &zone)],
        &[("config", "KEY => 1"), ("geoip/nets", "KEY => a"), ("zones/example.com", UNKNOWN_RECORD)],
    );
}

#[test]
fn knot_reports_every_addition() {
    let config = "server:
    listen: ::@53
mod-geoip:
  - id: places
    mode: geodb
    config-file: places.conf
template:
  - id: default
    storage: .
zone:
  - domain: example.com
    module: mod-geoip/places
";
    let places = "www.example.com:\n  - geo: DE\n    A: 192.0.2.1\n  - geo: *\n    A: 192.0.2.2\n";
    assert_accounts_for_everything(
        ImportFormat::Knot,
        &[("knot.conf", config), ("places.conf", places), ("example.com.zone", ZONE_HEADER)],
        &[("knot.conf", "KEY: 1"), ("places.conf", "KEY: 1"), ("example.com.zone", UNKNOWN_RECORD)],
    );
}

#[test]
fn powerdns_reports_every_addition_to_its_settings_and_geoip_zones() {
    let config = "launch=geoip\nlocal-port=53\ngeoip-zones-file=geo.yaml\n";
    let zones = "domains:
- domain: example.com
  ttl: 30
  records:
    example.com:
      - soa: ns.example.net h.example.net 1 7200 3600 1209600 60
      - ns: ns.example.net
    de.example.com:
      - a:
          content: 192.0.2.1
          ttl: 20
  services:
    www.example.com:
      10.0.0.0/8: de.example.com
      default: ['%cc.example.com', de.example.com]
";
    assert_accounts_for_everything(
        ImportFormat::Pdns,
        &[("pdns.conf", config), ("geo.yaml", zones)],
        &[("pdns.conf", "KEY=1"), ("geo.yaml", "KEY: 1")],
    );
}

#[test]
fn powerdns_reports_every_addition_to_a_lua_call_or_list() {
    let zone = format!(
        "$ORIGIN example.com.\n{ZONE_HEADER}{}",
        "a LUA A \";if country({'DE'}) or asnum({64500}) then return {'192.0.2.1'} end return all({'192.0.2.2'})\"\n\
         b LUA A \"ifurlup('http://b.example/', {{'192.0.2.1'}}, {headers={x='y'}})\"\n\
         c LUA A \"pickwrandom({{1, '192.0.2.1'}})\"\n\
         d LUA A \"view({{{'0.0.0.0/0'}, {'192.0.2.1'}}})\"\n"
    );
    let additions = zone.match_indices([')', '}']).map(|(offset, _)| SourceAddition {
        location: format!("after `{}`", zone[..offset].lines().next_back().unwrap()),
        text: format!("{}, unknown{}", &zone[..offset], &zone[offset..]),
    });
    let files = [("example.com.zone", zone.as_str())];
    assert_accounts_for_everything(ImportFormat::Pdns, &files, &[]);
    assert_additions_are_reported(ImportFormat::Pdns, &files, files[0].0, &additions.collect::<Vec<_>>());
}

#[test]
fn bind_reports_every_addition() {
    let config = "options {
    directory \".\"; listen-on { any; }; recursion no; allow-transfer {
        none;
    };
};
view public {
    match-clients { any; };
    zone \"example.com\" {
        type primary; file \"db\"; allow-query { any;
        };
    };
};
";
    assert_accounts_for_everything(
        ImportFormat::Bind,
        &[("named.conf", config), ("db", ZONE_HEADER)],
        &[("named.conf", "KEY 1;"), ("named.conf", "KEY { };"), ("db", UNKNOWN_RECORD)],
    );
}

#[test]
fn nsd_reports_every_addition() {
    let config = "server:
    ip-address: 127.0.0.1
pattern:
    name: usual
    zonefile: %s.zone
zone:
    name: example.com
    include-pattern: usual
";
    assert_accounts_for_everything(
        ImportFormat::Nsd,
        &[("nsd.conf", config), ("example.com.zone", ZONE_HEADER)],
        &[("nsd.conf", "KEY: 1"), ("nsd.conf", "KEY 1"), ("example.com.zone", UNKNOWN_RECORD)],
    );
}
