//! Tests that `diff` and the fleet's digests see every setting, and nothing else.

use std::collections::HashMap;

use steerdns_config::diagnostic::SourceFile;
use steerdns_config::schema::{FILES, TableSchema, ValueType};
use steerdns_config::validate::unvalidated_settings;
use steerdns_core::authority::impact::change::ChangeReport;
use steerdns_core::authority::plan::effective_settings::EffectiveSettings;
use steerdns_core::dns::wire::name::Name;

use crate::support::sim_server::MemoryFiles;

/// The keys in which members may differ: secrets, local paths, and how they reach other systems.
const LOCAL_KEYS: [&str; 16] = [
    "key_file",
    "passphrase_file",
    "token",
    "token_file",
    "roots",
    "client_certificate",
    "client_key",
    "headers.a",
    "inventory.url",
    "inventory.file",
    "inventory.dns",
    "inventory.type",
    "inventory.resolvers",
    "dnssec.parent",
    // Members compare the contents of these files.
    "rtt",
    "prefix_file",
];

/// A key, and two TOML values that differ only in that key.
type Variation = (String, [String; 2]);

fn vary_value(value_type: &'static ValueType) -> Vec<Variation> {
    let pair = |a: &str, b: &str| vec![(String::new(), [a.to_owned(), b.to_owned()])];
    let wrap = |element, key: &str, before: &str, after: &str| -> Vec<Variation> {
        let wrap_one = |(path, values): Variation| {
            (format!("{key}{path}"), values.map(|value| format!("{before}{value}{after}")))
        };
        vary_value(element).into_iter().map(wrap_one).collect()
    };
    match value_type {
        ValueType::Boolean => pair("true", "false"),
        ValueType::Text(..) | ValueType::Secret(..) | ValueType::Enum(_) => pair("'one'", "'other'"),
        ValueType::Integer(..) => pair("1", "2"),
        ValueType::Number(..) => pair("0.25", "0.5"),
        ValueType::Duration(..) => pair("'1s'", "'1001ms'"),
        ValueType::Coordinates => pair("[1, 2]", "[2, 1]"),
        ValueType::List(element) | ValueType::NonEmptyList(element) => wrap(element, "", "[", "]"),
        ValueType::Map(_, element) => wrap(element, ".a", "{ a = ", " }"),
        ValueType::AnyOf(forms) => forms.iter().flat_map(vary_value).collect(),
        ValueType::Table(schema) => {
            let inline = |(path, lines): Variation| (path, lines.map(|line| format!("{{ {line} }}")));
            vary_table(schema).into_iter().map(inline).collect()
        }
    }
}

fn vary_table(schema: &'static TableSchema) -> Vec<Variation> {
    let mut variations = Vec::new();
    for key in schema.all_keys() {
        let kinds: Vec<String> = key.kinds.iter().map(|kind| format!("kind = '{kind}', ")).collect();
        for kind in if kinds.is_empty() { vec![String::new()] } else { kinds } {
            for (path, values) in vary_value(&key.value_type) {
                let lines = values.map(|value| format!("{kind}{} = {value}", key.name));
                variations.push((format!(".{}{path}", key.name), lines));
            }
        }
    }
    variations
}

fn read(file: &str, text: &str) -> EffectiveSettings {
    let origin = (file != "zones/clusters.toml").then(|| Name::parse("x.test.", None).unwrap());
    let source = SourceFile { path: file.into(), text: text.into() };
    unvalidated_settings([(origin.as_ref(), &source)], &HashMap::new())
}

fn compare(before: &EffectiveSettings, after: &EffectiveSettings) -> ChangeReport {
    let mut report = ChangeReport::default();
    report.compare_effective_settings(before, after);
    report
}

fn compare_clusters(before: &str, after: &str) -> ChangeReport {
    compare(&read("zones/clusters.toml", before), &read("zones/clusters.toml", after))
}

#[test]
fn diff_and_the_digest_notice_every_key() {
    let mut count = 0;
    for file in
        FILES.iter().filter(|file| ["zones/clusters.toml", "zones/<origin>.toml"].contains(&file.name))
    {
        for (key, texts) in vary_table(file.root) {
            let [old, new] = texts.each_ref().map(|text| read(file.name, text));
            let report = compare(&old, &new);
            assert!(!report.is_empty(), "{texts:?}");
            assert!(report.format_text().lines().count() > 2 && report.format_markdown().contains("```diff"));

            let is_local = LOCAL_KEYS.iter().any(|local| key.ends_with(&format!(".{local}")));
            assert_eq!(old.digest() == new.digest(), is_local, "{key}: {texts:?}");
            count += 1;
        }
    }
    assert!(count > 227, "{count}");
}

#[test]
fn spelling_is_no_change() {
    let (clusters, zone) = ("zones/clusters.toml", "zones/x.test.toml");
    for (file, one, other) in [
        (
            clusters,
            "check.a = { kind = 'http' }",
            "[check.a] # note\nfall = 5\nexpect.status = '200-299'\nkind = 'http'",
        ),
        (
            clusters,
            "cluster.a.node.b = ['2001:DB8:0::1']",
            "cluster.a.node.b = { addresses = ['2001:db8::1'], weight = 1 }",
        ),
        (
            clusters,
            "policy.a = {}",
            "policy.a = { distance = 'backbone', rule = [], spread = { ipv4 = 16 } }",
        ),
        (clusters, "", "balance = { hold = '1m', low = 0.80 }"),
        (
            zone,
            "service.a = { https = true, srv = '_a' }",
            "service.A = { https = {}, srv = { names = ['_a'] }, ttl = '5s' }",
        ),
        (zone, "expose = 'nodes'", "expose = { names = 'nodes' }\ndnssec.sign = false"),
        (zone, "transfer.allow = ['::1']", "transfer.allow = [{ from = '::1' }]"),
        (zone, "[dynamic]", "[dynamic.service]\nttl = '5s'"),
    ] {
        assert_eq!(read(file, one), read(file, other), "{other}");
    }
}

#[test]
fn empty_table_that_has_an_effect_is_a_change() {
    for table in ["[transfer]", "[challenge.a]", "[service.a]", "[dynamic]"] {
        assert!(!compare(&read("z.toml", ""), &read("z.toml", table)).is_empty(), "{table}");
    }
    assert!(!compare_clusters("policy.a = {}", "policy.a.quality = {}").is_empty());
}

#[test]
fn report_has_the_old_and_new_value() {
    let report =
        compare_clusters("check.a = { kind = 'http' }", "check.a = { kind = 'http', path = '/ready' }");
    assert!(report.format_text().contains("~ a: path / -> path /ready"), "{}", report.format_text());

    let networks = |count: u32| {
        let list: Vec<String> = (0..count).map(|index| format!("10.0.{index}.0/24")).collect();
        format!("policy.a.rule = [{{ from.prefix = {list:?}, only = ['a'] }}]")
    };
    let report = compare_clusters(&networks(100), &networks(101));
    assert_eq!(report.routing[0].added, ["rule[1].from.prefix includes 10.0.100.0/24"]);
    assert!(compare_clusters(&networks(10), &networks(200)).format_text().contains("and 170 more"));
}

#[test]
fn inserted_deleted_or_moved_rule_is_shown_without_the_others() {
    let policy = |networks: &[usize]| {
        let rule = |asn: &usize| format!("[[policy.a.rule]]\nfrom.asn = [{asn}]\nprefer = ['c{asn}']\n");
        networks.iter().map(rule).collect::<String>()
    };
    let changes = |before: &[usize], after: &[usize]| {
        let change = compare_clusters(&policy(before), &policy(after)).routing.remove(0);
        (change.removed, change.added)
    };
    let rule =
        |number: usize| vec![format!("rule[{number}].from.asn 99"), format!("rule[{number}].prefer c99")];
    let others: Vec<usize> = (1..=12).collect();
    let inserted_at = |index: usize| [&others[..index], &[99][..], &others[index..]].concat();

    for index in 0..=others.len() {
        assert_eq!(changes(&others, &inserted_at(index)), (vec![], rule(index + 1)));
        assert_eq!(changes(&inserted_at(index), &others), (rule(index + 1), vec![]));
    }
    assert_eq!(changes(&inserted_at(10), &inserted_at(0)), (rule(11), rule(1)));

    let edited = policy(&[2, 3, 4]).replace("c3", "other");
    let change = compare_clusters(&policy(&[1, 2, 3]), &edited).routing.remove(0);
    assert_eq!(change.removed, ["rule[1].from.asn 1", "rule[1].prefer c1", "rule[3].prefer c3"]);
    assert_eq!(change.added, ["rule[2].prefer other", "rule[3].from.asn 4", "rule[3].prefer c4"]);
}

#[test]
fn default_is_shown_only_for_a_version_to_which_it_applies() {
    let with_service = |keys: &str| read("zones/x.test.toml", &format!("[service.play]\n{keys}"));
    let inline = with_service("");
    assert_eq!(compare(&inline, &with_service("policy = 'main'")).services[0].added, ["policy main"]);
    let great_circle = with_service("distance = 'great-circle'");
    assert_eq!(compare(&inline, &great_circle).services[0].added, ["distance great-circle"]);

    let other_kind = compare_clusters("check.a = { kind = 'http', path = '/a' }", "check.a.kind = 'tcp'");
    assert_eq!(other_kind.checks[0].added, ["kind tcp"]);
    let without_table = compare_clusters("policy.a.quality.weight = 3", "policy.a = {}");
    assert_eq!(without_table.routing[0].added, [""; 0]);
}

#[test]
fn secret_reaches_neither_the_report_nor_the_digest() {
    for check in [
        "kind = 'http', headers.Authorization = 'SECRET'",
        "kind = 'http', path = '/healthz?key=SECRET'",
        "kind = 'whip', token = 'SECRET'",
        "kind = 'rtmp', publish = 'probe?key=SECRET'",
        "kind = 'rtmp', play = 'live_1_SECRET'",
        "kind = 'srt', streamid = 'publish:probe:ana:SECRET'",
        "kind = 'exec', command = ['/bin/probe', 'SECRET']",
    ] {
        let [old, new] = ["hunter", "sesame"].map(|secret| {
            read("zones/clusters.toml", &format!("check.a = {{ {} }}", check.replace("SECRET", secret)))
        });
        assert_eq!(
            (old.digest(), old.request_digest("a")),
            (new.digest(), new.request_digest("a")),
            "{check}"
        );

        assert!(compare(&old, &new).checks[0].added[0].ends_with(" changed"), "{check}");
        let shown = format!("{:?} {old:?}", compare(&EffectiveSettings::default(), &old));
        assert!(!shown.contains("hunter"), "{shown}");
    }
}

#[test]
fn user_text_stays_inside_the_code_block() {
    let report =
        compare_clusters("", "check.a = { kind = 'http', expect.json.\"/\\n```\\n@ana\" = \"\\n```\" }");
    let markdown = report.format_markdown();
    assert_eq!(markdown.lines().filter(|line| line.starts_with("```")).count(), 2, "{markdown}");
}

fn files(check: &str, zone_records: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = ['127.0.0.1:0']\n[geoip]\nbuiltin = 'countries'\ndatabases = ['nowhere.mmdb']\n",
    );
    let cluster = "cluster.sin = { place = 'Singapore', node.a = ['192.0.2.1'] }";
    files.insert("zones/clusters.toml", &format!("{cluster}\n[check.web]\nkind = 'http'\n{check}\n"));
    files.insert("zones/x.test.toml", "service.'*.play'.check = 'web'\nservice.ingest.check = 'web'\n");
    let apex = "$TTL 1h\n@ SOA ns.example. h 1 1h 15m 2w 5m\n@ NS ns.example.\n";
    files.insert("zones/x.test.zone", &format!("{apex}{zone_records}\n"));
    files
}

fn digests(check: &str) -> (u64, u64) {
    let plan = files(check, "").load().unwrap().plan;
    (plan.settings.settings_digest, plan.checks[0].request_digest)
}

#[test]
fn derived_timing_counts_and_only_the_request_separates_votes() {
    let (settings, request) = digests("");
    assert_eq!(digests("interval = '500ms'\nrise = 10\nport = 80"), (settings, request));

    let (other_settings, other_request) = digests("interval = '400ms'");
    assert!(other_settings != settings && other_request == request);
    assert_ne!(digests("expect.body = 'ok'").1, request);
}

/// Members on different releases compare these digests.
#[test]
fn digests_are_the_same_in_every_release() {
    assert_eq!(digests("path = '/healthz'"), (13163207417651767979, 5212030484701979580));

    let mut files = files("", "");
    let nodes = "node.a = ['192.0.2.1'], node.b = { addresses = ['192.0.2.2'], weight = 2 }";
    let clusters = format!("cluster.sin = {{ place = 'Singapore', {nodes} }}\ncheck.web.kind = 'http'\n");
    files.insert("zones/clusters.toml", &clusters);
    files.append("zones/x.test.toml", "service.ingest.answers = 8\n");
    assert_eq!(files.load().unwrap().plan.settings_digest(), "9a2554353431219a");
}

#[test]
fn records_that_defeat_a_service_get_a_note() {
    let notes = |records: &str| -> Vec<String> {
        let diagnostics = files("", records).load().unwrap().diagnostics;
        let messages = diagnostics.into_iter().map(|diagnostic| diagnostic.message);
        messages
            .filter(|message| message.contains("from matching") || message.contains("address hints"))
            .collect()
    };
    for records in [
        "_acme-challenge.news.play CNAME a.example.",
        "news.play TXT a\n_a.news.play TXT b",
        "ingest HTTPS 1 . alpn=h2 ipv4hint=192.0.2.1",
        "_a SVCB 1 ingest ipv6hint=2001:db8::1",
    ] {
        assert_eq!(notes(records).len(), 1, "{records}");
    }
    for records in [
        "_acme-challenge.play CNAME a.example.",
        "*.play TXT a",
        "news.play TXT a\nnews.play A 192.0.2.9",
        "_a.news.play TXT a\nnews.play CNAME a.example.",
        "news.play NS ns.example.",
        "ingest HTTPS 1 . alpn=h2",
        "www HTTPS 1 . ipv4hint=192.0.2.9",
    ] {
        assert_eq!(notes(records), [""; 0], "{records}");
    }
}
