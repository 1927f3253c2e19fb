//! Tests the exact text of configuration diagnostics, using the cases in `data/diagnostics/*.txt`.
//!
//! Each case is a change to the valid configuration in `data/diagnostics/base`, followed by the expected
//! messages:
//!
//! ```text
//! == an interval without its unit
//! in zones/clusters.toml
//! - interval = "1s"
//! + interval = 1
//! says zones/clusters.toml:3:12: error: …
//! ```
//!
//! The `-` lines are consecutive lines of the file, and the `+` lines replace them. Without `-` lines, the
//! `+` lines are appended. `new` creates a file, and `gone` deletes one.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proptest::prelude::*;
use steerdns_config::diagnostic::render::{DiagnosticFormat, format_counts, render_diagnostics};
use steerdns_config::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan, has_errors};
use steerdns_config::read::{FileSystem, WorkingCopy, read_config};
use steerdns_config::validate::ValidatedConfig;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::{Record, rtype};

type ConfigTexts = BTreeMap<PathBuf, String>;

/// Reads the valid configuration that all cases start from.
fn valid_config() -> ConfigTexts {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/diagnostics/base");
    let names = ["clusters.toml", "live.example.com.toml", "live.example.com.zone"];
    let paths = names.map(|name| format!("zones/{name}"));
    let paths = paths.iter().map(String::as_str).chain(["steerdns.toml"]);
    paths.map(|path| (path.into(), std::fs::read_to_string(root.join(path)).unwrap())).collect()
}

/// Loads a configuration from memory.
fn load_config(config: &ConfigTexts) -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
    let file = |path: &Path| {
        let text = config.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(text.clone().into_bytes())
    };
    let names = |directory: &Path| {
        let within = config.keys().filter(|path| path.parent() == Some(directory));
        let names: Vec<String> =
            within.map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect();
        if names.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(names) }
    };
    let file_system = FileSystem { read_file: &file, list_dir: &names };
    read_config(Path::new("steerdns.toml"), WorkingCopy::Active(&|_| None), file_system, &parse_zone_stub)
}

/// Parses only the owner and type of each line, which is all that linking needs from a zone file.
fn parse_zone_stub(
    source: &Arc<SourceFile>,
    origin: &Name,
    _: &mut Vec<Diagnostic>,
) -> (Vec<Record>, Vec<SourceSpan>) {
    let (mut records, mut spans) = (Vec::new(), Vec::new());
    let mut start = 0;
    for line in source.text.split_inclusive('\n') {
        let mut fields = line.split_whitespace();
        if let (Some(owner), Some(type_name)) = (fields.next(), fields.next()) {
            let rtype = match type_name {
                "SOA" => rtype::SOA,
                "NS" => rtype::NS,
                "A" => rtype::A,
                "AAAA" => rtype::AAAA,
                "CNAME" => rtype::CNAME,
                "DNAME" => rtype::DNAME,
                "HTTPS" => rtype::HTTPS,
                _ => rtype::TXT,
            };
            let Ok(owner) = Name::parse(owner, Some(origin)) else { continue };
            records.push(Record { owner, rtype, ttl_secs: 3600, rdata: Box::new([]) });
            spans.push(SourceSpan { source: source.clone(), range: start..start + line.trim_end().len() });
        }
        start += line.len();
    }
    (records, spans)
}

/// One test case: changes to the configuration, and the messages that they should cause.
#[derive(Default)]
struct DiagnosticCase {
    title: String,
    changes: Vec<FileChange>,
    expected: Vec<String>,
}

enum FileChange {
    Edit { path: PathBuf, old_lines: Vec<String>, new_lines: Vec<String> },
    Create { path: PathBuf, new_lines: Vec<String> },
    Delete(PathBuf),
}

/// Parses the contents of a case file.
fn parse_cases(text: &str) -> Vec<DiagnosticCase> {
    let mut cases: Vec<DiagnosticCase> = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let (keyword, rest) = line.split_once(' ').unwrap_or((line, ""));
        if keyword == "==" {
            cases.push(DiagnosticCase { title: rest.into(), ..DiagnosticCase::default() });
            continue;
        }
        let case = cases.last_mut().expect("a case starts with ==");
        match (keyword, case.changes.last_mut()) {
            ("in", _) => case.changes.push(FileChange::Edit {
                path: rest.into(),
                old_lines: Vec::new(),
                new_lines: Vec::new(),
            }),
            ("new", _) => case.changes.push(FileChange::Create { path: rest.into(), new_lines: Vec::new() }),
            ("gone", _) => case.changes.push(FileChange::Delete(rest.into())),
            ("-", Some(FileChange::Edit { old_lines, .. })) => old_lines.push(rest.into()),
            ("+", Some(FileChange::Edit { new_lines, .. } | FileChange::Create { new_lines, .. })) => {
                new_lines.push(rest.into())
            }
            ("says", _) => case.expected.push(rest.into()),
            _ => panic!("invalid line in a case file: `{line}`"),
        }
    }
    cases
}

/// Returns the valid configuration with the changes of `case` applied.
fn apply_case(case: &DiagnosticCase) -> ConfigTexts {
    let mut config = valid_config();
    for change in &case.changes {
        match change {
            FileChange::Delete(path) => {
                config.remove(path).unwrap_or_else(|| panic!("{}: {path:?}", case.title));
            }
            FileChange::Create { path, new_lines } => {
                config.insert(path.clone(), new_lines.iter().map(|line| format!("{line}\n")).collect());
            }
            FileChange::Edit { path, old_lines, new_lines } => {
                let text = config.get_mut(path).unwrap_or_else(|| panic!("{}: {path:?}", case.title));
                let (old_lines, new_lines) = (old_lines.join("\n"), new_lines.join("\n"));
                let found = format!("\n{text}").find(&format!("\n{old_lines}\n"));
                let offset = if old_lines.is_empty() { Some(text.len()) } else { found };
                let offset = offset.unwrap_or_else(|| panic!("{}: no such line: {old_lines}", case.title));
                text.replace_range(offset..offset + old_lines.len(), &new_lines);
            }
        }
    }
    config
}

/// Returns the path and contents of each case file.
fn read_case_files() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/diagnostics");
    let files = std::fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path());
    let texts = files.filter(|path| path.extension().is_some_and(|ext| ext == "txt"));
    texts.map(|path| (path.display().to_string(), std::fs::read_to_string(&path).unwrap())).collect()
}

#[test]
fn valid_config_has_no_diagnostics() {
    let (validated, diagnostics) = load_config(&valid_config());
    assert_eq!(render_diagnostics(&diagnostics, DiagnosticFormat::Short), "");
    assert_eq!(validated.unwrap().parts.services().count(), 2);
}

#[test]
fn every_case_produces_exactly_its_expected_messages() {
    let (mut count, mut mismatches) = (0, String::new());
    for (path, text) in read_case_files() {
        for case in parse_cases(&text) {
            count += 1;
            let (validated, diagnostics) = load_config(&apply_case(&case));
            let output = render_diagnostics(&diagnostics, DiagnosticFormat::Short);
            let expected: String = case.expected.iter().map(|line| format!("{line}\n")).collect();
            if output != expected {
                let output: String = output.lines().map(|line| format!("says {line}\n")).collect();
                mismatches.push_str(&format!("{path}\n== {}\n{output}\n", case.title));
            }
            assert_eq!(validated.is_none(), has_errors(&diagnostics), "{}", case.title);
        }
    }
    assert!(mismatches.is_empty(), "\n{mismatches}");
    assert!(count >= 60, "only {count} cases");
}

/// Release 0.1 did not look for further errors in a cluster that had a warning. Such configurations are in
/// production, so later releases must load them.
#[test]
fn error_in_a_cluster_with_a_warning_is_downgraded_to_a_warning() {
    let text = "== IPv6 only at sin\nin zones/clusters.toml\n- fra-1 = [\"192.0.2.21\", \"2001:db8:2::21\"]\n+ fra-1 = [\"127.0.0.1\"]\n";
    let (validated, diagnostics) = load_config(&apply_case(&parse_cases(text)[0]));
    let is_downgraded = |diagnostic: &Diagnostic| {
        diagnostic.severity == Severity::Warning
            && diagnostic.message.contains("`fra-2` has no IPv6 address")
            && diagnostic.message.contains("becomes an error")
    };
    assert!(diagnostics.iter().any(is_downgraded), "{diagnostics:?}");
    assert!(validated.is_some());
}

#[test]
fn full_format_resembles_rustc_output() {
    let mut config = valid_config();
    let toml = config.get_mut(Path::new("zones/live.example.com.toml")).unwrap();
    *toml = toml.replace("[service.play]", "[service.www]").replace("check = \"edge\"", "check = \"egde\"");
    let (_, diagnostics) = load_config(&config);
    let expected = "\
error: `www.live.example.com.` is defined as a service, but also has CNAME records in the zone file
 --> zones/live.example.com.toml:6:10
  |
6 | [service.www]
  |          ^^^
  |
 ::: zones/live.example.com.zone:4:1
  |
4 | www CNAME
  | --------- conflicting record
  |
  = help: remove either this definition or the records

error: unknown health check `egde`
 --> zones/live.example.com.toml:8:9
  |
8 | check = \"egde\"
  |         ^^^^^^
  |
  = help: did you mean `edge`?

";
    let output = render_diagnostics(&diagnostics, DiagnosticFormat::Full);
    assert_eq!(output, expected, "\n{output}");
    assert_eq!(format_counts(&diagnostics), "2 errors");
}

#[test]
fn json_format_has_one_object_per_diagnostic() {
    let mut config = valid_config();
    let toml = config.get_mut(Path::new("zones/live.example.com.toml")).unwrap();
    *toml = toml.replace("ttl = \"20s\"", "ttl = \"20s\"\nttl = \"30s\"");
    let (_, diagnostics) = load_config(&config);
    let expected = concat!(
        r#"{"severity":"error","file":"zones/live.example.com.toml","line":5,"column":1,"end_line":5,"end_column":4,"#,
        r#""message":"duplicate key `ttl`","help":null,"also":{"file":"zones/live.example.com.toml","#,
        r#""line":4,"column":1,"end_line":4,"end_column":4,"message":"first defined here"}}"#,
        "\n"
    );
    assert_eq!(render_diagnostics(&diagnostics, DiagnosticFormat::Json), expected);
}

#[test]
fn non_utf8_file_gets_an_encoding_error() {
    let config = valid_config();
    let file = |path: &Path| match path.ends_with("clusters.toml") {
        true => Ok(b"# M\xfcnchen\n".to_vec()),
        false => config.get(path).map(|text| text.clone().into_bytes()).ok_or(io::ErrorKind::NotFound.into()),
    };
    let names = |_: &Path| Ok(vec!["clusters.toml".into(), "live.example.com.zone".into()]);
    let (validated, diagnostics) = read_config(
        Path::new("steerdns.toml"),
        WorkingCopy::Active(&|_| None),
        FileSystem { read_file: &file, list_dir: &names },
        &parse_zone_stub,
    );
    assert!(validated.is_none());
    assert_eq!(
        render_diagnostics(&diagnostics, DiagnosticFormat::Short),
        "zones/clusters.toml:1:4: error: invalid UTF-8 (save the file as UTF-8)\n"
    );
}

#[test]
fn unreadable_file_causes_no_follow_on_errors() {
    let config = valid_config();
    for unreadable in ["clusters.toml", "live.example.com.toml"] {
        let file = |path: &Path| match path.ends_with(unreadable) {
            true => Ok(b"# M\xfcnchen\n".to_vec()),
            false => {
                config.get(path).map(|text| text.clone().into_bytes()).ok_or(io::ErrorKind::NotFound.into())
            }
        };
        let names = |_: &Path| {
            Ok(["clusters.toml", "live.example.com.toml", "live.example.com.zone"].map(Into::into).to_vec())
        };
        let file_system = FileSystem { read_file: &file, list_dir: &names };
        let (validated, diagnostics) = read_config(
            Path::new("steerdns.toml"),
            WorkingCopy::Active(&|_| None),
            file_system,
            &parse_zone_stub,
        );
        assert!(validated.is_none());
        assert_eq!(
            render_diagnostics(&diagnostics, DiagnosticFormat::Short),
            format!("zones/{unreadable}:1:4: error: invalid UTF-8 (save the file as UTF-8)\n")
        );
    }
}

/// Loads the repository's example configuration from disk.
fn load_example_config() -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let file = |path: &Path| std::fs::read(root.join(path));
    let names = |directory: &Path| {
        let entries = std::fs::read_dir(root.join(directory))?;
        entries.map(|entry| Ok(entry?.file_name().into_string().unwrap())).collect()
    };
    let zone = |_: &Arc<SourceFile>, _: &Name, _: &mut Vec<Diagnostic>| (Vec::new(), Vec::new());
    read_config(
        Path::new("steerdns.toml"),
        WorkingCopy::Active(&|_| None),
        FileSystem { read_file: &file, list_dir: &names },
        &zone,
    )
}

#[test]
fn example_config_has_no_diagnostics() {
    let (validated, diagnostics) = load_example_config();
    assert_eq!(render_diagnostics(&diagnostics, DiagnosticFormat::Full), "");
    let validated = validated.unwrap().parts;
    let keys: Vec<&str> = validated.inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
    assert_eq!(
        keys.join(" "),
        "sin jkt bkk sgn iad-edge iad-ingest pdx yyz fra lhr-edge lhr-ingest cdg gru eze"
    );
    let owners: Vec<String> = validated.services().map(|service| service.owner.to_string()).collect();
    assert_eq!(owners, ["ingest.live.example.com.", "play.live.example.com."]);
    assert!(validated.inventory.clusters.iter().all(|cluster| (2..=4).contains(&cluster.nodes.len())));
}

/// Generates the valid configuration with part of one file replaced.
fn arb_mutated_config() -> impl Strategy<Value = ConfigTexts> {
    let piece = prop_oneof!["\\PC{0,12}", "[\\[\\]{}=.,\"'#\n 0-9a-z_-]{0,12}", Just("\u{feff}".to_owned())];
    (0usize..4, any::<prop::sample::Index>(), 0usize..30, piece).prop_map(|(file, position, len, piece)| {
        let mut config = valid_config();
        let text = config.values_mut().nth(file).unwrap();
        let mut offsets: Vec<usize> = text.char_indices().map(|(offset, _)| offset).collect();
        offsets.push(text.len());
        let from = position.index(offsets.len());
        let to = (from + len).min(offsets.len() - 1);
        text.replace_range(offsets[from]..offsets[to], &piece);
        config
    })
}

proptest! {
    #![proptest_config(crate::support::proptest_config(300))]

    // Loading never panics, linking succeeds if and only if there are no errors, and every diagnostic can be
    // formatted.
    #[test]
    fn random_typo_never_causes_a_panic(config in arb_mutated_config()) {
        let (validated, diagnostics) = load_config(&config);
        prop_assert_eq!(validated.is_none(), diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Error));
        for format in [DiagnosticFormat::Full, DiagnosticFormat::Colored, DiagnosticFormat::Short, DiagnosticFormat::Json] {
            render_diagnostics(&diagnostics, format);
        }
    }

    // Loading files with arbitrary text never panics.
    #[test]
    fn arbitrary_text_never_panics(text in "(\\PC|\n|\\[|\\]|=|\"|\\.|[a-z]){0,200}", file in 0usize..4) {
        let mut config = valid_config();
        *config.values_mut().nth(file).unwrap() = text;
        let (_, diagnostics) = load_config(&config);
        render_diagnostics(&diagnostics, DiagnosticFormat::Full);
    }

    // Errors in two files are both reported, independently of each other.
    #[test]
    fn two_errors_give_two_diagnostics(fall in 101i64..1000, answers in 65i64..1000) {
        let mut config = valid_config();
        let clusters = config.get_mut(Path::new("zones/clusters.toml")).unwrap();
        *clusters = clusters.replace("fall = 5", &format!("fall = {fall}"));
        let steering = config.get_mut(Path::new("zones/live.example.com.toml")).unwrap();
        *steering = steering.replace("answers = 4", &format!("answers = {answers}"));
        let (_, diagnostics) = load_config(&config);
        prop_assert_eq!(diagnostics.len(), 2);
    }
}

/// Each level has two checks, and each includes both checks of the level below, so the number of probes
/// doubles per level.
#[test]
fn exponentially_nested_checks_are_rejected_quickly() {
    let mut config = valid_config();
    let clusters = config.get_mut(Path::new("zones/clusters.toml")).unwrap();
    for level in 0..60 {
        let [one, other] = ["a", "b"].map(|name| format!("{name}{level}"));
        let below = match level {
            0 => "\"ingest\", \"edge\"".to_owned(),
            _ => format!("\"a{0}\", \"b{0}\"", level - 1),
        };
        for name in [one, other] {
            *clusters += &format!("[check.{name}]\nkind = \"all\"\nof = [{below}]\n");
        }
    }
    let (_, diagnostics) = load_config(&config);
    assert!(
        diagnostics.iter().any(|diagnostic| diagnostic.message.contains("more than 64 probes")),
        "{diagnostics:?}"
    );
}

/// The keys whose values may be secret, each in a table that allows it. `%` is a placeholder for the value.
const SECRET_KEYS: [(&str, &str); 16] = [
    ("steerdns.toml", "[key.\"standby.example.com\"]\nsecret = %\n"),
    ("steerdns.toml", "[git]\nrepository = %\n"),
    ("steerdns.toml", "[alert.to.a]\nkind = \"webhook\"\nurl = %\n"),
    ("steerdns.toml", "[alert.to.a]\nkind = \"webhook\"\nurl = \"http://127.0.0.1/\"\nbody = %\n"),
    (
        "steerdns.toml",
        "[alert.to.a]\nkind = \"webhook\"\nurl = \"http://127.0.0.1/\"\nheaders = { X-Key = % }\n",
    ),
    ("steerdns.toml", "[alert.to.a]\nkind = \"webhook\"\nurl = \"http://127.0.0.1/\"\nheaders = %\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"whip\"\npath = \"/x\"\ntoken = %\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"http\"\npath = /x?token=%\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"http\"\npath = \"x?token=%\"\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"http\"\nheaders = { Authorization = % }\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"http\"\n[check.w.headers]\nAuthorization = %\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"exec\"\ncommand = %\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"exec\"\ncommand = [\n  \"/bin/x\",\n  %,\n]\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"srt\"\nport = 1\nstreamid = %\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"rtmp\"\nplay = %\n"),
    ("zones/clusters.toml", "[check.w]\nkind = \"rtmp\"\npublish = %\n"),
];

/// Common ways to mistype a value. `@` is a placeholder for the secret.
const MISTYPED_VALUES: [&str; 22] = [
    "@",
    "'@",
    "\"@",
    "@\"",
    "“@”",
    "Bearer @",
    "\"Bearer @\"",
    "\"@\\n\"",
    "\"@ ä\"",
    "\"?a=@ ä\"",
    "x/y?token=@",
    "\"x/y?token=@\"",
    "\"https://u:@@example.com/x\"",
    "\"{{@}}\"",
    "\"{{@\"",
    "\"${@}\"",
    "\"${@\"",
    "[\"@\"]",
    "[\"@\", 1]",
    "[@]",
    "{ a = \"@\" }",
    "{ \"X: @\" = 1 }",
];

#[test]
fn diagnostics_never_leak_a_mistyped_secret() {
    let mut error_count = 0;
    for ((path, lines), mistyped) in
        SECRET_KEYS.iter().flat_map(|secret| MISTYPED_VALUES.map(|mistyped| (secret, mistyped)))
    {
        for marker in ["MARKmarkMARK", "424242424242"] {
            let mut config = valid_config();
            let text = config.get_mut(Path::new(path)).unwrap();
            *text += &lines.replace('%', &mistyped.replace('@', marker));
            let diagnostics = load_config(&config).1;
            error_count += usize::from(has_errors(&diagnostics));
            for format in [DiagnosticFormat::Short, DiagnosticFormat::Json, DiagnosticFormat::Full] {
                let output = render_diagnostics(&diagnostics, format);
                assert!(!output.contains(marker), "{lines}{mistyped}:\n{output}");
            }
        }
    }
    assert!(error_count > SECRET_KEYS.len() * MISTYPED_VALUES.len(), "too few errors: {error_count}");
}

#[test]
fn diagnostics_never_repeat_the_password_of_a_url_in_any_key() {
    let keys = [
        ("steerdns.toml", "[alert.to.a]\nkind = \"email\"\nserver = \"%\"\n"),
        ("steerdns.toml", "[alert.to.a]\nkind = \"%\"\n"),
        ("zones/clusters.toml", "[check.w]\nkind = \"http\"\nhost = \"%\"\n"),
        ("zones/clusters.toml", "[check.w]\nkind = \"http\"\npath = \"%\"\n"),
        ("zones/clusters.toml", "[check.w]\nkind = \"tcp\"\nport = [\"%\"]\n"),
    ];
    // This password is longer than the part of a value that a message shows.
    let long = format!("smtp://ana:{}@example.com", "MARK".repeat(30));
    let values = [
        "smtp://ana:MARK@example.com:587",
        "https://ana:MARK/MARK?MARK@example.com/x",
        "https://ana:MARK MARK@example.com/x",
        "https://MARK@example.com/x",
        "ana:MARK@example.com:587",
        "ana:MARK MARK@example.com:587",
        long.as_str(),
    ];
    for ((path, lines), value) in keys.iter().flat_map(|key| values.map(|value| (key, value))) {
        let mut config = valid_config();
        *config.get_mut(Path::new(path)).unwrap() += &lines.replace('%', value);
        let diagnostics = load_config(&config).1;
        assert!(has_errors(&diagnostics), "{lines}{value}");
        for format in [DiagnosticFormat::Short, DiagnosticFormat::Json, DiagnosticFormat::Full] {
            let output = render_diagnostics(&diagnostics, format);
            assert!(output.contains(path) && !output.contains("MARK"), "{lines}{value}:\n{output}");
        }
    }
}

#[test]
fn source_lines_mask_a_password_that_contains_a_quote() {
    for value in [
        r#""smtp://ana:MARK\"MARK@example.com""#,
        r#"'smtp://ana:MARK"MARK@example.com'"#,
        r#""smtp://ana:MARK'MARK@example.com""#,
    ] {
        let line = render_last_line("steerdns.toml", &format!("nsid = {value}"));
        assert!(line.contains("@example.com") && !line.contains("MARK"), "{line}");
    }
}

#[test]
fn rendering_redacts_urls_in_every_part_of_a_diagnostic() {
    let text = "see https://ana:MARK@example.com/";
    let source = Arc::new(SourceFile { path: "a.toml".into(), text: "a = 1\n".into() });
    let span = SourceSpan { source, range: 0..1 };
    let diagnostic = Diagnostic::error(span.clone(), text).with_hint(text).with_related(span, text);
    let diagnostics = [Diagnostic { details: vec![text.into()], ..diagnostic }];
    for format in [DiagnosticFormat::Json, DiagnosticFormat::Full] {
        let output = render_diagnostics(&diagnostics, format);
        assert_eq!(output.matches("https://…@example.com/").count(), 4, "{output}");
    }
}

/// Returns the source line that is printed for a diagnostic on the last character of `text`.
fn render_last_line(path: &str, text: &str) -> String {
    let source = Arc::new(SourceFile { path: path.into(), text: text.into() });
    let output = render_diagnostics(
        &[Diagnostic::error(SourceSpan { source, range: text.len() - 1..text.len() }, "odd")],
        DiagnosticFormat::Full,
    );
    let column = text.lines().last().unwrap().chars().count();
    assert!(output.contains(&format!("{path}:{}:{column}\n", text.lines().count())), "{output}");
    output.lines().nth(3).unwrap().split_once("| ").unwrap().1.to_owned()
}

#[test]
fn source_snippets_mask_secrets_and_nothing_else() {
    // Each `§` is one character of a secret. It takes two bytes, while its mask takes one.
    let cases = [
        ("steerdns.toml", "[alert.to.a]\nurl = \"§§§§\""),
        ("server.conf", "# ns1\n[alert.to.a]\nurl = \"§§§§\""),
        ("steerdns.toml", "[alert]\nto.a = { kind = \"slack\", url = \"§§\", severity = 1 }"),
        ("steerdns.toml", "[alert.to.a]\r\nulr = '§§§' #§§§"),
        ("steerdns.toml", "[alert.to.a]\nbody = \"\"\"\nkind = 1\n§§§"),
        ("steerdns.toml", "[alert.to.a]\nbody = \"\"\"\n\"\"\"\nkind = 1"),
        ("steerdns.toml", "[alert]\nrunbook = \"https://§§§@wiki.example.com/?§§§\""),
        ("steerdns.toml", "[key.\"a.example.com\"]\nsecret: §§§"),
        ("steerdns.toml", "[key.\"a.example.com\"]\nsecret =\n§§§"),
        ("steerdns.toml", "[key.\"a.example.com\"]\n# secret = \"§§§\""),
        ("steerdns.toml", "[key.\"a.example.com\"]\nsecret_file = \"a.key\""),
        ("steerdns.toml", "[cookies]\nsecret = \"§§§\""),
        ("steerdns.toml", "[admin]\ntoken = \"§§§\""),
        ("steerdns.toml", "[admin]\nread = \"token\""),
        ("clusters.toml", "[check.play]\nport = 80"),
        ("clusters.toml", "[check.a]\nfal = 3\nrize = §"),
        ("clusters.toml", "[check.a]\npassphrase = \"§§§\""),
        ("clusters.toml", "[check.a]\ncommand = [\n  \"/bin/x\",\n]\nport = 80"),
        ("clusters.toml", "check.a = { path = \"/x?§§§\", port = 80 }"),
        ("clusters.toml", "[cluster.sin.node]\nsin-1 = [\"192.0.2.999\"]"),
        ("clusters.toml", "[cluster.sin]\nplase = [1.35, 103.82]"),
        ("a.example.toml", "[service.play]\nttl = \"20\"   # why?"),
        ("a.example.zone", "token 60 IN SVCB 1 . dohpath=/q{?dns}"),
        ("a.example.zone", "a LUA A \"ifurlup('http://§§§@a/', {'192.0.2.1'}, {headers=§§§§"),
        ("named.conf", "key a { algorithm hmac-md5; secret \"§§§\"; };"),
        ("knot.conf", "key:\n  - id: a\n    secret: §§§"),
        ("knot.conf", "    geodb-key: country/iso_code"),
        ("pdns.conf", "gmysql-password=§§§"),
        ("config", "cmd => §§§"),
        ("pdns.conf", "api-key=§§§"),
        ("checks.json", "{\"ResourcePath\": \"/up?§§§\", \"Port\": 80}"),
    ];
    for (path, text) in cases {
        let expected = text.lines().last().unwrap().replace('§', "*");
        assert_eq!(render_last_line(path, &text.replace("?§§§", "?§=§")), expected, "{path}:\n{text}");
    }
}

proptest! {
    // Masking never panics, whatever text surrounds the secrets and wherever the span is.
    #[test]
    fn masking_never_panics(
        text in r#"(\[alert\.to\.a\]|url|secret|port|://|"""|[\[\]{}"'=:?@#,.\\é \t\r\n\u{feff}\u{3000}]){0,40}"#,
        path in "a\\.(toml|conf)",
        start in 0usize..80,
        len in 0usize..20,
    ) {
        let span = SourceSpan { source: Arc::new(SourceFile { path: path.into(), text }), range: start..start + len };
        prop_assert!(render_diagnostics(&[Diagnostic::error(span, "odd")], DiagnosticFormat::Full).starts_with("error: odd"));
    }
}

#[test]
fn unreadable_checkout_is_not_reported_as_missing() {
    for (kind, expected) in [
        (io::ErrorKind::PermissionDenied, "permission denied"),
        (io::ErrorKind::NotFound, "not been fetched"),
    ] {
        let file =
            |_: &Path| Ok(b"listen = ['127.0.0.1:5300']\n[git]\nrepository = '/srv/zones.git'\n".to_vec());
        let file_system = FileSystem { read_file: &file, list_dir: &|_| Err(kind.into()) };
        let (_, diagnostics) = read_config(
            Path::new("steerdns.toml"),
            WorkingCopy::Active(&|_| None),
            file_system,
            &parse_zone_stub,
        );
        assert!(diagnostics.len() == 1 && diagnostics[0].message.contains(expected), "{diagnostics:?}");
    }
}
