//! Tests the summary at the end of an import, and the GeoIP setting that every import writes.

use steerdns_import::summary::ImportSummary;

use super::*;

/// An octoDNS zone with two static records, a service that converts exactly, a service with an unknown
/// setting, and an ignored record.
const ZONE: &str = "
'': {type: NS, value: ns.example.net.}
www: {type: A, value: 192.0.2.1, octodns: {lenient: true}}
old: {type: A, value: 192.0.2.2, octodns: {ignored: true}}
exact:
  type: A
  value: 192.0.2.3
  dynamic: {pools: {a: {values: [{value: 192.0.2.3}]}}, rules: [{pool: a}]}
odd:
  type: A
  value: 192.0.2.4
  dynamic: {pools: {b: {sticky: true, values: [{value: 192.0.2.4}]}}, rules: [{pool: b}]}
";

#[test]
fn summary_counts_what_is_exact_approximated_and_left_out() {
    let ImportSummary { exact_records, exact_services, approximated_names, omitted, irrelevant, .. } =
        import_in_memory(ImportFormat::Octodns, &[("example.com.yaml", ZONE)]).unwrap().summary;
    assert_eq!((exact_records, exact_services, omitted), (2, 1, 2));
    assert_eq!(approximated_names.iter().map(ToString::to_string).collect::<Vec<_>>(), ["odd.example.com."]);
    assert_eq!(irrelevant, ["validation settings"]);
}

#[test]
fn placeholder_records_do_not_count_as_imported() {
    let zone = "www: {type: A, value: 192.0.2.1}\n";
    let summary = import_in_memory(ImportFormat::Octodns, &[("example.com.yaml", zone)]).unwrap().summary;
    assert_eq!((summary.exact_records, summary.approximated_settings), (1, 1));
}

#[test]
fn summary_stays_out_of_machine_readable_output() {
    let directory = write_temp_dir(&[("example.com.yaml", ZONE.as_bytes())]);
    let import = |format: &str| {
        let run = run_steerdns(
            directory.path(),
            &["import", "octodns", "example.com.yaml", "--force", "--format", format],
        );
        assert!(run.status.success());
        (String::from_utf8(run.stdout).unwrap(), String::from_utf8(run.stderr).unwrap())
    };
    let lines = [
        "imported exactly: 2 records and 1 service\n",
        "approximated: 1 name",
        "left out: 2 records or settings\n",
    ];
    assert_contains_all(&import("full").0, &lines);
    let (stdout, stderr) = import("json");
    assert!(stdout.lines().all(|line| line.starts_with('{')), "{stdout}");
    assert_contains_all(&stderr, &lines);
}
