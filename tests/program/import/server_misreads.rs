//! Tests input for the gdnsd, PowerDNS, Knot, BIND and NSD importers that is easy to read differently from the
//! original server.

use steerdns_config::diagnostic::Diagnostic;
use steerdns_import::{ImportFormat, ImportOutput};

use super::{
    CLIENT_DE, CLIENT_US, ZONE_HEADER, assert_answers, assert_contains_all, fail_addresses, generated_file,
    import_in_memory, query_records, resolve_name, serve_imported,
};

type ImportResult = Result<ImportOutput, Vec<Diagnostic>>;

/// Returns the messages of a successful import's diagnostics, one per line.
fn messages(imported: &ImportResult) -> String {
    let diagnostics = &imported.as_ref().unwrap().diagnostics;
    diagnostics.iter().map(|diagnostic| diagnostic.message.as_str()).collect::<Vec<_>>().join("\n")
}

/// Imports a zone with one LUA record of type A for each (name, Lua code).
fn import_lua(records: &[(&str, &str)]) -> ImportResult {
    let lines: Vec<String> =
        records.iter().map(|(name, code)| format!("{name} LUA A \"{code}\"\n")).collect();
    let zone = format!("$ORIGIN example.com.\n{ZONE_HEADER}{}", lines.concat());
    import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)])
}

/// Imports a LUA record for `www` that returns 192.0.2.1 if `condition` is true, and otherwise 192.0.2.2.
fn import_lua_condition(condition: &str) -> ImportResult {
    import_lua(&[("www", &format!(";if {condition} then return '192.0.2.1' end return '192.0.2.2'"))])
}

/// Imports a gdnsd `config` with a zone in which `www` refers to `resource`.
fn import_gdnsd(config: &str, resource: &str) -> ImportResult {
    let zone = format!("{ZONE_HEADER}www DYNA {resource}\n");
    import_in_memory(ImportFormat::Gdnsd, &[("config", config), ("zones/example.com", &zone)])
}

/// Imports a PowerDNS geoip file whose zone has addresses at `unknown` and `other`. `rest` continues the file.
fn import_geoip_zone(rest: &str) -> ImportResult {
    let zones = format!(
        "domains:
- domain: example.com
  records:
    example.com: [ soa: ns.example.net h.example.net 1 7200 3600 1209600 60, ns: ns.example.net ]
    unknown.example.com: [ a: 192.0.2.1 ]
    other.example.com: [ a: 192.0.2.2 ]
{rest}
"
    );
    import_in_memory(ImportFormat::Pdns, &[("geo.yaml", &zones)])
}

#[test]
fn knot_file_patterns_need_no_quotes() {
    for (pattern, file) in [
        ("%s.zone", "example.com.zone"),
        ("%s.zone   # one per zone", "example.com.zone"),
        ("%s", "example.com"),
        ("\"%l[0]/%c[0-1]/%s\"", "com/ex/example.com"),
        ("%%%s", "%example.com"),
        ("@db", "@db"),
        ("null", "null"),
        ("'%s.zone'", "example.com.zone"),
    ] {
        let config = format!(
            "template:\n  - id: default\n    storage: .\n    file: {pattern}\nzone:\n  - domain: Example.COM.\n"
        );
        let imported = import_in_memory(ImportFormat::Knot, &[("knot.conf", &config), (file, ZONE_HEADER)]);
        assert!(generated_file(&imported, "example.com.zone").contains("192.0.2.53"), "{pattern}");
        assert_eq!(messages(&imported), "", "{pattern}");
    }
}

#[test]
fn knot_geoip_entries_match_the_same_clients_or_are_reported() {
    let config = "server:\n  edns-client-subnet: on\nmod-geoip:\n  - id: m\n    config-file: m.conf\n    \
        geodb-key: [ continent/code, country/iso_code ]\n\
        zone:\n  - domain: example.com\n    storage: .\n    module: mod-geoip/m\n";
    let entries = "geo.example.com:
  - geo: *;DE
    A: 192.0.2.1
  - geo: NA;US;CA
    A: 192.0.2.3
  - A: 192.0.2.4
  - geo: *;*
    A: 192.0.2.2
net.example.com:
  - net: ::/0
    A: 192.0.2.6
  - net: 0.0.0.0/0
    A: 192.0.2.4
mixed.example.com:
  - geo: *;DE
    A: 192.0.2.1
  - weight: 1
    A: 192.0.2.2
relative:
  - geo: *
    A: 192.0.2.1
";
    let files = [("knot.conf", config), ("m.conf", entries), ("example.com.zone", ZONE_HEADER)];
    let (sim, diagnostics) = serve_imported(import_in_memory(ImportFormat::Knot, &files));
    assert_answers(
        &sim,
        &[
            ("geo.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("geo.example.com", "A", CLIENT_US, "192.0.2.2"),
            ("net.example.com", "A", CLIENT_DE, "192.0.2.4"),
            ("net.example.com", "A", "2003::/32", "192.0.2.6"),
            ("mixed.example.com", "A", CLIENT_DE, "192.0.2.2"),
        ],
    );
    assert_contains_all(
        &diagnostics,
        &[
            "more fields than `geodb-key`",
            "expected an entry with",
            "has no `weight`",
            "`relative.` is outside zone",
        ],
    );
}

#[test]
fn lua_asnum_accepts_strings_and_numbers() {
    for (condition, numbers) in [
        ("asnum('64500')", "64500"),
        ("asnum(64500)", "64500"),
        ("asnum({'64500', '64501'})", "64500, 64501"),
        ("asnum{64500, '4200000000'}", "64500, 4200000000"),
    ] {
        let clusters = generated_file(&import_lua_condition(condition), "clusters.toml");
        assert_contains_all(&clusters, &[&format!("from = {{ asn = [{numbers}] }}")]);
    }
}

#[test]
fn lua_condition_that_cannot_be_converted_never_matches_all_clients() {
    for condition in [
        "asnum('AS64500')",
        "asnum(99999999999)",
        "asnum({})",
        "netmask({})",
        "country({'DE', other})",
        "country('DE', 'FR')",
        "country('DE') == 'FR'",
    ] {
        let imported = import_lua_condition(condition);
        assert_contains_all(&messages(&imported), &["cannot import the LUA record for `www.example.com.`"]);
        assert_eq!(imported.unwrap().summary.omitted, 1, "{condition}");
    }
    let impossible =
        import_lua(&[("www", ";if country('DE') and country('FR') then return '192.0.2.1' end")]);
    assert_contains_all(&messages(&impossible), &["returns no addresses"]);
}

#[test]
fn lua_codes_are_lowercase_and_default_routes_have_a_family() {
    let (sim, diagnostics) = serve_imported(import_lua(&[
        ("lower", ";if countryCode() == 'de' then return '192.0.2.1' end return '192.0.2.2'"),
        ("upper", ";if countryCode() == 'DE' then return '192.0.2.1' end return '192.0.2.2'"),
        ("family", ";if netmask({'::/0'}) then return '192.0.2.1' end return '192.0.2.2'"),
        ("view", "view({{{'0.0.0.0/0'}, {'192.0.2.1', '192.0.2.2'}}})"),
        ("nan", "ifportup(443, {'192.0.2.1'}, {interval='nan', backupSelector='empty'})"),
    ]));
    assert_answers(
        &sim,
        &[
            ("lower.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("upper.example.com", "A", CLIENT_DE, "192.0.2.2"),
            ("family.example.com", "A", CLIENT_DE, "192.0.2.2"),
            ("family.example.com", "A", "2003::/32", "192.0.2.1"),
        ],
    );
    assert_eq!(query_records(&sim, "view.example.com", "A").len(), 1, "`view` returns one of its values");
    assert_contains_all(&diagnostics, &["never equals `DE`", "option `interval`", "`backupSelector`"]);
}

#[test]
fn powerdns_geoip_backend_does_not_guess_networks_or_addresses() {
    let zones = "domains:
- domain: example.com
  records:
    example.com: [ soa: ns.example.net h.example.net 1 7200 3600 1209600 60, ns: ns.example.net ]
    in.example.com: [ a: 10.0.0.1 ]
    out.example.com: [ a: 192.0.2.1, txt: 192.0.2.9 ]
  services:
    www.example.com: { 10.0.0/8: in.example.com, default: out.example.com }
";
    let (sim, diagnostics) = serve_imported(import_in_memory(ImportFormat::Pdns, &[("geo.yaml", zones)]));
    assert_eq!(resolve_name(&sim, "www.example.com", "A", CLIENT_DE), "192.0.2.1");
    assert_contains_all(&diagnostics, &["`10.0.0/8`", "client-dependent TXT records for `www.example.com.`"]);
}

#[test]
fn powerdns_settings_apply_to_the_imported_zones() {
    let config = "launch=gmysql\nlaunch=bind,\\\n  gsqlite3\ngsqlite3-database=db\nbind-config=named.conf\t# zones\n\
        default-ttl=77\nedns-subnet-processing=off\ngeoip-database-files=GeoIP.dat\nallow-axfr-ips=192.0.2.9\n";
    let zone = "@ SOA ns1 h 1 1h 1h 1w 1h\n@ NS ns1\nns1 A 192.0.2.53\nwww LUA A \"'192.0.2.1'\"\n";
    let files =
        [("pdns.conf", config), ("named.conf", "zone \"example.com\" { file \"db\"; };"), ("db", zone)];
    let imported = import_in_memory(ImportFormat::Pdns, &files);
    assert_contains_all(&generated_file(&imported, "clusters.toml"), &["ecs = false"]);
    let (sim, diagnostics) = serve_imported(imported);
    assert_eq!(query_records(&sim, "ns1.example.com", "A"), ["ns1.example.com. 77 A 192.0.2.53"]);
    assert_contains_all(
        &diagnostics,
        &["`gsqlite3` backend", "`enable-lua-records` is off", "`GeoIP.dat`", "`allow-axfr-ips`"],
    );
    assert!(!diagnostics.contains("gmysql") && !diagnostics.contains("gsqlite3-database"), "{diagnostics}");
}

/// Imports `www`, for which Germany prefers the datacenter `fra` and other clients `iad`, and `fra`'s own name.
fn import_two_datacenters(iad: &str, fra: &str, admin_state: &str) -> ImportResult {
    let config = format!(
        "service_types => {{ web => {{ plugin => http_status }}, port => {{ plugin => tcp_connect, port => 80 }} }}
         plugins => {{ geoip => {{
           maps => {{ m => {{ datacenters => [iad, fra], nets => {{ {CLIENT_DE} => [fra, iad] }} }} }}
           resources => {{ r => {{ map => m, service_types => web, dcmap => {{ iad => {iad}, fra => {fra} }} }} }} }} }}"
    );
    let zone = format!("{ZONE_HEADER}www DYNA geoip!r\nfra DYNA geoip!r/fra\n");
    import_in_memory(
        ImportFormat::Gdnsd,
        &[("config", &config), ("zones/example.com", &zone), ("admin_state", admin_state)],
    )
}

const DUAL_STACK: &str = "{ addrs_v4 => [192.0.2.1], addrs_v6 => [2001:db8::1] }";

#[test]
fn client_gets_an_aaaa_record_only_if_the_source_gave_it_one() {
    let gdnsd = |fra: &str, admin_state: &str| import_two_datacenters(DUAL_STACK, fra, admin_state);
    let lua = |aaaa: &str| {
        let a = ";if country('DE') then return '192.0.2.2' end return '192.0.2.1'";
        let zone = format!("$ORIGIN example.com.\n{ZONE_HEADER}www LUA A \"{a}\"\nwww LUA AAAA \"{aaaa}\"\n");
        import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)])
    };
    let cases = [
        (gdnsd("192.0.2.2", ""), "NOERROR", true),
        (gdnsd("192.0.2.2", "geoip/m/fra => DOWN"), "2001:db8::1", true),
        (gdnsd("2001:db8::2", ""), "2001:db8::2", false),
        (import_two_datacenters("192.0.2.1", "2001:db8::2", ""), "2001:db8::2", true),
        (lua(";if country('US') then return '2001:db8::1' end"), "NOERROR", true),
        (lua("pickrandom({'2001:db8::1'})"), "2001:db8::1", false),
    ];
    for (index, (imported, expected, has_warning)) in cases.into_iter().enumerate() {
        let (sim, diagnostics) = serve_imported(imported);
        let answer = resolve_name(&sim, "www.example.com", "AAAA", CLIENT_DE);
        assert!(answer.starts_with(expected), "{index}: {answer}");
        assert_eq!(diagnostics.contains("at only some sites"), has_warning, "{index}: {diagnostics}");
    }
}

#[test]
fn timeout_is_kept_or_reported_and_never_falls_below_the_default() {
    for (plugin, ttl, timeout, expected_ms, has_limit) in [
        ("http_status", 1, 2, 2000, true),
        ("http_status", 3, 5, 2200, true),
        ("http_status", 4, 2, 2000, false),
        ("http_status", 5, 5, 2200, false),
        ("http_status", 30, 5, 5000, false),
        ("extmon, cmd => [/bin/true]", 5, 5, 2500, true),
    ] {
        let config = format!(
            "service_types => {{ t => {{ plugin => {plugin}, timeout => {timeout} }} }}
             plugins => {{ multifo => {{ r => {{ service_types => t, a => 192.0.2.1 }} }} }}"
        );
        let zone = format!("{ZONE_HEADER}www {ttl} DYNA multifo!r\n");
        let imported =
            import_in_memory(ImportFormat::Gdnsd, &[("config", &config), ("zones/example.com", &zone)]);

        let (sim, diagnostics) = serve_imported(imported);
        assert_eq!(sim.select_targets("all", None)[0].spec.check.timeout.as_millis(), expected_ms, "{ttl}");
        assert_eq!(diagnostics.contains("is shortened"), expected_ms < timeout * 1000, "{diagnostics}");
        assert_eq!(diagnostics.contains("`detect_within = "), has_limit, "{diagnostics}");
    }
}

#[test]
fn gdnsd_datacenter_that_is_forced_down_serves_only_clients_without_another() {
    for (fra, admin_state) in [
        ("192.0.2.2", "geoip/m/fra => DOWN"),
        ("{ service_types => [web, port], a => 192.0.2.2 }", "192.0.2.2/web => DOWN, 192.0.2.2/port => UP"),
        ("{ service_types => down, a => 192.0.2.2 }", ""),
    ] {
        let (sim, _) = serve_imported(import_two_datacenters("192.0.2.1", fra, admin_state));
        assert_answers(
            &sim,
            &[
                ("www.example.com", "A", CLIENT_DE, "192.0.2.1"),
                ("fra.example.com", "A", CLIENT_DE, "192.0.2.2"),
            ],
        );
    }
}

#[test]
fn gdnsd_datacenter_that_is_forced_up_serves_no_dead_nodes() {
    let admin_state = "geoip/m/fra => DOWN, geoip/r/fra => UP";
    let (mut sim, diagnostics) =
        serve_imported(import_two_datacenters("192.0.2.1", "[192.0.2.2, 192.0.2.3]", admin_state));
    fail_addresses(&mut sim, &[2]);
    assert_answers(&sim, &[("www.example.com", "A", CLIENT_DE, "192.0.2.3")]);
    assert_contains_all(&diagnostics, &["`geoip/r/fra => UP`"]);
}

#[test]
fn gdnsd_state_for_a_part_of_a_node_is_reported() {
    for (admin_state, is_partial) in [
        ("2001:db8::1/web => DOWN", true),
        ("192.0.2.1/web => UP", true),
        ("*1/web => DOWN", false),
        ("*1/web => UP", false),
    ] {
        let messages = messages(&import_two_datacenters(DUAL_STACK, "192.0.2.2", admin_state));
        assert_eq!(messages.contains("forces only some"), is_partial, "{admin_state}: {messages}");
    }
}

#[test]
fn gdnsd_check_for_ipv6_does_not_replace_the_one_for_ipv4() {
    for (v4, v6_types, kind, has_warning) in [
        ("addrs_v4 => [192.0.2.2],", "service_types => port,", "http", true),
        ("addrs_v4 => [192.0.2.2],", "service_types => [web],", "http", false),
        ("addrs_v4 => { service_types => port, a => 192.0.2.2 },", "", "tcp", true),
        ("", "service_types => port,", "tcp", false),
    ] {
        let fra = format!("{{ {v4} addrs_v6 => {{ {v6_types} a => 2001:db8::2 }} }}");
        let (sim, diagnostics) = serve_imported(import_two_datacenters(DUAL_STACK, &fra, ""));
        assert_eq!(sim.select_targets("fra", None)[0].spec.check.kind.as_str(), kind, "{fra}");
        assert_eq!(diagnostics.contains("`addrs_v6`"), has_warning, "{diagnostics}");
    }
}

#[test]
fn gdnsd_proxy_listener_and_groups_with_multi_are_reported() {
    let config = "options => { listen => { 127.0.0.1 => { tcp_proxy => true } } }
        plugins => { weighted => { w => { multi => true, g => { a => [192.0.2.1, 1], b => [192.0.2.2, 1] } } } }";
    assert_contains_all(&messages(&import_gdnsd(config, "weighted!w")), &["`tcp_proxy`", "from each group"]);
}

#[test]
fn powerdns_mapping_to_a_missing_name_is_reported() {
    let imported = import_geoip_zone(
        "  mapping_lookup_formats: ['%cc-%re', '%cc']
  custom_mapping: { de: ohter, fr: Other, in-tg: other }
  services: { www.example.com: ['%mp.example.com', 'unknown.example.com'] }",
    );
    assert_contains_all(&messages(&imported), &["maps `de` to `ohter`"]);
    assert_eq!(messages(&imported).matches("`custom_mapping`").count(), 1);
    assert_contains_all(&generated_file(&imported, "clusters.toml"), &["\"FR\"", "\"IN-TS\""]);
}

#[test]
fn site_with_many_nodes_is_used_until_its_last_one_fails() {
    let addresses: Vec<String> = (1..=11).map(|host| format!("'192.0.2.{host}'")).collect();
    let code = format!("ifportup(80, {{{{{}}}, {{'192.0.2.99'}}}})", addresses.join(", "));
    let (mut sim, _) = serve_imported(import_lua(&[("www", &code)]));

    fail_addresses(&mut sim, &Vec::from_iter(1..=10));
    assert_answers(&sim, &[("www.example.com", "A", CLIENT_DE, "192.0.2.11")]);
}

#[test]
fn gdnsd_weights_out_of_range_are_reported() {
    for weight in ["1048576", "4294967295", "99999999999999999999", "-1", "1.5", "heavy"] {
        let config = format!(
            "plugins => {{ weighted => {{ w => {{
               a => {{ 1 => [192.0.2.1, {weight}], 2 => [192.0.2.2, {weight}] }}, b => {{ 1 => [192.0.2.3, 1] }} }} }} }}"
        );
        assert_contains_all(&messages(&import_gdnsd(&config, "weighted!w")), &["invalid weight", weight]);
    }
}

#[test]
fn gdnsd_failover_that_has_no_equivalent_is_reported() {
    let types = "service_types => { t => { plugin => tcp_connect, port => 80 } }";
    for (datacenter, remark) in [
        ("{ ignore_health => true, 1 => 192.0.2.1 }", "`ignore_health`"),
        ("{ service_types => missing, 1 => 192.0.2.1 }", "`missing` is not defined"),
        ("{ plugin => other, 1 => 192.0.2.1 }", "unsupported plugin `other`"),
        ("{ plugin => simplefo, primary => 192.0.2.1, secondary => 192.0.2.2 }", "secondary addresses"),
        ("[192.0.2.1, 192.0.2.300]", "found `192.0.2.300`"),
        (
            "{ addrs_v4 => { service_types => t, 1 => 192.0.2.1 }, addrs_v6 => { service_types => up, 1 => ::1 } }",
            "`service_types` in `addrs_v6`",
        ),
    ] {
        let config = format!(
            "{types} plugins => {{ geoip => {{ service_types => t, map => m,
               maps => {{ m => {{ datacenters => [a, b], auto_dc_limit => 1,
                 auto_dc_coords => {{ a => [50, 8], b => [39, -77] }} }} }}
               resources => {{ r => {{ dcmap => {{ a => {datacenter}, b => 192.0.2.9 }} }} }} }} }}"
        );
        assert_contains_all(&messages(&import_gdnsd(&config, "geoip!r")), &[remark, "`auto_dc_limit`"]);
    }
}

#[test]
fn gdnsd_service_type_that_is_always_down_gets_no_clients() {
    for service_type in ["plugin => static, state => down", "plugin => null"] {
        let config = format!(
            "options => {{ edns_client_subnet => false }} service_types => {{ off => {{ {service_type} }} }}
             plugins => {{ metafo => {{ resources => {{ r => {{ datacenters => [a, b],
               dcmap => {{ a => {{ service_types => off, 1 => 192.0.2.1 }}, b => 192.0.2.2 }} }} }} }} }}"
        );
        let imported = import_gdnsd(&config, "metafo!r");
        assert_contains_all(&generated_file(&imported, "clusters.toml"), &["ecs = false"]);
        assert_answers(&serve_imported(imported).0, &[("www.example.com", "A", CLIENT_DE, "192.0.2.2")]);
    }
}

#[test]
fn bind_access_list_is_redundant_only_if_all_its_elements_are() {
    for (setting, is_reported) in [
        ("allow-transfer { none; 192.0.2.9; }", true),
        ("allow-update { none; key dhcp; }", true),
        ("allow-query { any; !10.0.0.0/8; }", true),
        ("allow-query { !any; }", true),
        ("allow-query { none; }", true),
        ("allow-query { }", true),
        ("allow-query { any; }", false),
        ("allow-transfer { \"none\"; }", false),
        ("also-notify { }", false),
        ("dnssec-policy none", false),
    ] {
        let config = format!("zone \"example.com\" {{ type primary; file \"db\"; {setting}; }};");
        let messages =
            messages(&import_in_memory(ImportFormat::Bind, &[("named.conf", &config), ("db", ZONE_HEADER)]));
        let expected = format!("`{}` is not imported for `example.com.`", setting.split(' ').next().unwrap());
        assert_eq!(messages, if is_reported { expected.as_str() } else { "" }, "{setting}");
    }
}

#[test]
fn bind_view_that_excludes_all_other_clients_is_not_public() {
    let config = "view inside { match-clients { !{ !10.0.0.0/8; any; }; any; }; zone example.com { file \"in\"; }; };\n\
        view outside { match-clients { any; }; zone example.com { file \"out\"; }; };";
    let (inside, outside) =
        (format!("{ZONE_HEADER}www A 10.0.0.80\n"), format!("{ZONE_HEADER}www A 192.0.2.80\n"));
    let imported =
        import_in_memory(ImportFormat::Bind, &[("named.conf", config), ("in", &inside), ("out", &outside)]);
    assert_contains_all(&generated_file(&imported, "example.com.zone"), &["192.0.2.80"]);
}

#[test]
fn nsd_uses_the_last_zone_file_and_reports_an_unknown_pattern() {
    let config = "pattern:\n name: p\n zonefile: new\n\
        zone:\n name: example.com\n zonefile: old\n include-pattern: p\n include-pattern: missing\n";
    let imported = import_in_memory(ImportFormat::Nsd, &[("nsd.conf", config), ("new", ZONE_HEADER)]);
    assert_eq!(messages(&imported), "`include-pattern` in `zone` is not imported");
}

#[test]
fn powerdns_unknown_placeholder_is_reported_and_not_replaced() {
    let imported =
        import_geoip_zone("  services: { www.example.com: ['%zz.example.com', other.example.com] }");
    let (sim, diagnostics) = serve_imported(imported);
    assert_answers(&sim, &[("www.example.com", "A", CLIENT_DE, "192.0.2.2")]);
    assert_contains_all(&diagnostics, &["unknown placeholder `%zz`"]);
}

#[test]
fn powerdns_geoip_parts_that_cannot_be_converted_are_reported() {
    let mapped =
        "  services: { www.example.com: ['%mp.example.com', other.example.com] }\n  mapping_lookup_formats:";
    for (rest, remark) in [
        (format!("{mapped} ['%mp']"), "`mapping_lookup_formats` in `domains` is not imported"),
        (format!("{mapped} ['%cc-%rr']"), "unknown placeholder `%rr`"),
        ("    t.example.com: [ txt: '%lat at %hh' ]".to_owned(), "are not expanded"),
        ("    t.example.com: [ lua: 'A \"x()\"' ]".to_owned(), "the LUA record for `t.example.com.`"),
        (
            "  services: { www.example.com: ['%cc.example.com', '%cc.example.net'] }".to_owned(),
            "to `%cc.example.net` is not imported",
        ),
    ] {
        assert_contains_all(&messages(&import_geoip_zone(&rest)), &[remark]);
    }
    assert_eq!(messages(&import_geoip_zone("    t.example.com: [ txt: '100%%cc' ]")), "");
}

#[test]
fn bind_extra_arguments_are_reported() {
    for (config, extra) in [
        ("zone example.com { file db allow-query { 10/8; }; };", "`allow-query` in the `file`"),
        ("zone example.com { type primary x; file db; };", "`x` in the `type`"),
        ("zone example.com IN x { file db; };", "`x` in the `zone`"),
        ("options { recursion no x; }; zone example.com { file db; };", "`x` in the `recursion`"),
        (
            "include empty zone example.net { file db; }; zone example.com { file db; };",
            "`zone` in the `include`",
        ),
    ] {
        let config = config.replace("; zone", ";\nzone");
        let files = [("named.conf", config.as_str()), ("db", ZONE_HEADER), ("empty", "# empty\n")];
        assert_eq!(
            messages(&import_in_memory(ImportFormat::Bind, &files)),
            format!("unexpected {extra} statement")
        );
    }
}

#[test]
fn gdnsd_forced_ttl_is_reported_and_its_state_is_imported() {
    let config = "plugins => { metafo => { resources => { r => { datacenters => [a, b],
        dcmap => { a => 192.0.2.1, b => 192.0.2.2 } } } } }";
    let zone = format!("{ZONE_HEADER}www DYNA metafo!r\n");
    let files =
        [("config", config), ("zones/example.com", zone.as_str()), ("admin_state", "metafo/r/a => DOWN/5\n")];
    let imported = import_in_memory(ImportFormat::Gdnsd, &files);
    assert_contains_all(&messages(&imported), &["the forced TTL of `metafo/r/a`"]);
    assert_contains_all(&generated_file(&imported, "clusters.toml"), &["override"]);
}

#[test]
fn gdnsd_warnings_name_each_option_and_merge_similar_map_entries() {
    let config = "options => { max_ttl => 60 } plugins => { geoip => {
        maps => { m => { datacenters => [a], map => { Q1 => a, Q2 => a, Q3 => a, Q4 => a } } }
        resources => { r => { map => m, dcmap => { a => 192.0.2.1 } } } } }";
    let imported = import_gdnsd(config, "geoip!r");
    assert_contains_all(
        &messages(&imported),
        &["`max_ttl` in `options`", "`Q1` (and 3 more entries like this)"],
    );
    assert_eq!(imported.unwrap().summary.omitted, 5);
}

#[test]
fn summary_counts_each_of_the_lines_that_share_a_warning() {
    let signatures = "@ RRSIG A 8 2 60 20300101000000 20200101000000 1 example.com. AAAA\n".repeat(3);
    let zone = format!("$ORIGIN example.com.\n{ZONE_HEADER}{signatures}");
    let imported = import_in_memory(ImportFormat::Bind, &[("example.com.zone", &zone)]);
    assert_eq!(imported.unwrap().summary.omitted, 3);
}

#[test]
fn knot_access_list_hint_covers_updates() {
    let config = "zone:\n  - domain: example.com\n    storage: .\n    acl: ddns\n";
    let files = [("knot.conf", config), ("example.com.zone", ZONE_HEADER)];
    let (_, diagnostics) = serve_imported(import_in_memory(ImportFormat::Knot, &files));
    assert_contains_all(&diagnostics, &["`acl` is not imported", "docs/zones.md"]);
}

#[test]
fn bind_exclusions_in_the_only_view_are_reported() {
    for (list, is_reported) in [
        ("!10.0.0.0/8; any;", true),
        ("! 10/8; any;", true),
        ("outside;", true),
        ("{ !10/8; any; };", true),
        ("outside; any;", false),
        ("any; !10/8;", false),
        ("any;", false),
    ] {
        let config = format!(
            "acl outside {{ !10/8; any; }};\n\
             view v {{ match-clients {{ {list} }}; zone example.com {{ file db; }}; }};"
        );
        let imported = import_in_memory(ImportFormat::Bind, &[("named.conf", &config), ("db", ZONE_HEADER)]);
        let warning = "the exclusions in `match-clients` of view `v` are not imported";
        assert_eq!(messages(&imported), if is_reported { warning } else { "" }, "{list}");
    }
}

#[test]
fn nsd_extra_words_after_a_value_are_reported() {
    for (settings, expected) in [
        (
            "name: example.com example.net\n zonefile: db",
            "unexpected `example.net` after the value of `name`",
        ),
        ("name: example.com\n zonefile: \"db\" old copy", "unexpected `old` after the value of `zonefile`"),
        ("name: example.com zonefile: db # a comment", ""),
    ] {
        let config = format!("zone:\n {settings}\n");
        let imported = import_in_memory(ImportFormat::Nsd, &[("nsd.conf", &config), ("db", ZONE_HEADER)]);
        assert_eq!(messages(&imported), expected);
    }
}

#[test]
fn summary_does_not_count_zone_file_lints_as_approximated() {
    let records = "d NS ns.example.net.\nwww.d A 192.0.2.1\nx A 192.0.2.2\nx A 192.0.2.2\n\
        www.example.com A 192.0.2.3\nout.example.net. A 192.0.2.1\n";
    let zone = format!("$ORIGIN example.com.\n{ZONE_HEADER}{records}");
    let imported = import_in_memory(ImportFormat::Bind, &[("example.com.zone", &zone)]);
    assert_contains_all(&messages(&imported), &["never served", "duplicate", "expands to", "outside zone"]);
    let summary = imported.unwrap().summary;
    assert_eq!((summary.approximated_settings, summary.omitted), (0, 1));
}

#[test]
fn powerdns_external_fallback_is_not_described_as_an_empty_answer() {
    let import = |formats: &str| {
        messages(&import_geoip_zone(&format!("  services: {{ www.example.com: [{formats}] }}")))
    };
    let external = import("'%cc.example.com', '%cc.example.net'");
    assert_contains_all(&external, &["no answer of `www.example.com.` is imported for clients"]);
    assert!(!external.contains("returns no addresses"), "{external}");
    assert_contains_all(&import("'%cc.example.com'"), &["returns no addresses"]);
}
