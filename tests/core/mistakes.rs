//! The messages for operators' errors, word for word: `data/mistakes/*.txt`.
//!
//! A case is a change to the valid world in `data/mistakes/world`, with the resulting messages:
//!
//! ```text
//! == an interval without its unit
//! in zones/clusters.toml
//! - interval = "1s"
//! + interval = 1
//! says zones/clusters.toml:3:12: error: …
//! ```
//!
//! `-` lines are consecutive lines of the file, which the `+` lines replace; without `-` lines, `+` lines are appended. `new` creates a
//! file, `gone` deletes one.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proptest::prelude::*;
use steerdns::dns::wire::name::Name;
use steerdns::dns::zone::record::{Record, rtype};
use steerdns::files::diagnostic::render::{DiagnosticFormat, format_counts, render_diagnostics as shown};
use steerdns::files::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan, has_errors};
use steerdns::files::read::{FileSystem, WorkingCopy, read_config};
use steerdns::files::validate::ValidatedConfig;

type World = BTreeMap<PathBuf, String>;

/// The valid world.
fn good() -> World {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/mistakes/world");
    let names = ["clusters.toml", "live.example.com.toml", "live.example.com.zone"];
    let paths = names.map(|name| format!("zones/{name}"));
    let paths = paths.iter().map(String::as_str).chain(["steerdns.toml"]);
    paths.map(|path| (path.into(), std::fs::read_to_string(root.join(path)).unwrap())).collect()
}

/// Loads a world from memory.
fn read_world(world: &World) -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
    let file = |path: &Path| {
        let text = world.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(text.clone().into_bytes())
    };
    let names = |directory: &Path| {
        let within = world.keys().filter(|path| path.parent() == Some(directory));
        let names: Vec<String> =
            within.map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect();
        if names.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(names) }
    };
    let disk = FileSystem { read_file: &file, list_dir: &names };
    read_config(Path::new("steerdns.toml"), WorkingCopy::Active(&|_| None), disk, &records)
}

/// The owner and type of each line, which is all that linking needs of a zone file.
fn records(
    source: &Arc<SourceFile>,
    origin: &Name,
    _: &mut Vec<Diagnostic>,
) -> (Vec<Record>, Vec<SourceSpan>) {
    let (mut records, mut places) = (Vec::new(), Vec::new());
    let mut start = 0;
    for line in source.text.split_inclusive('\n') {
        let mut words = line.split_whitespace();
        if let (Some(owner), Some(word)) = (words.next(), words.next()) {
            let rtype = match word {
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
            places.push(SourceSpan { source: source.clone(), range: start..start + line.trim_end().len() });
        }
        start += line.len();
    }
    (records, places)
}

/// One case of a file.
#[derive(Default)]
struct Case {
    title: String,
    changes: Vec<Change>,
    says: Vec<String>,
}

enum Change {
    Edit { path: PathBuf, out: Vec<String>, put: Vec<String> },
    New { path: PathBuf, put: Vec<String> },
    Gone(PathBuf),
}

/// The cases of a text.
fn cases(text: &str) -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        if word == "==" {
            cases.push(Case { title: rest.into(), ..Case::default() });
            continue;
        }
        let case = cases.last_mut().expect("a case begins with ==");
        match (word, case.changes.last_mut()) {
            ("in", _) => {
                case.changes.push(Change::Edit { path: rest.into(), out: Vec::new(), put: Vec::new() })
            }
            ("new", _) => case.changes.push(Change::New { path: rest.into(), put: Vec::new() }),
            ("gone", _) => case.changes.push(Change::Gone(rest.into())),
            ("-", Some(Change::Edit { out, .. })) => out.push(rest.into()),
            ("+", Some(Change::Edit { put, .. } | Change::New { put, .. })) => put.push(rest.into()),
            ("says", _) => case.says.push(rest.into()),
            _ => panic!("`{line}` is no line of a case"),
        }
    }
    cases
}

/// The valid world with the changes of a case.
fn changed(case: &Case) -> World {
    let mut world = good();
    for change in &case.changes {
        match change {
            Change::Gone(path) => {
                world.remove(path).unwrap_or_else(|| panic!("{}: {path:?}", case.title));
            }
            Change::New { path, put } => {
                world.insert(path.clone(), put.iter().map(|line| format!("{line}\n")).collect());
            }
            Change::Edit { path, out, put } => {
                let text = world.get_mut(path).unwrap_or_else(|| panic!("{}: {path:?}", case.title));
                let (out, put) = (out.join("\n"), put.join("\n"));
                let there = format!("\n{text}").find(&format!("\n{out}\n"));
                let at = if out.is_empty() { Some(text.len()) } else { there };
                let at = at.unwrap_or_else(|| panic!("{}: no such line: {out}", case.title));
                text.replace_range(at..at + out.len(), &put);
            }
        }
    }
    world
}

/// The files of cases, by name.
fn case_files() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/mistakes");
    let files = std::fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path());
    let texts = files.filter(|path| path.extension().is_some_and(|ext| ext == "txt"));
    texts.map(|path| (path.display().to_string(), std::fs::read_to_string(&path).unwrap())).collect()
}

#[test]
fn the_good_world_has_no_issue() {
    let (linked, issues) = read_world(&good());
    assert_eq!(shown(&issues, DiagnosticFormat::Short), "");
    assert_eq!(linked.unwrap().parts.services().count(), 2);
}

#[test]
fn every_mistake_is_told_in_these_words() {
    let (mut count, mut wrong) = (0, String::new());
    for (path, text) in case_files() {
        for case in cases(&text) {
            count += 1;
            let (linked, issues) = read_world(&changed(&case));
            let said = shown(&issues, DiagnosticFormat::Short);
            let expected: String = case.says.iter().map(|line| format!("{line}\n")).collect();
            if said != expected {
                let said: String = said.lines().map(|line| format!("says {line}\n")).collect();
                wrong.push_str(&format!("{path}\n== {}\n{said}\n", case.title));
            }
            assert_eq!(linked.is_none(), has_errors(&issues), "{}", case.title);
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
    assert!(count >= 60, "only {count} cases");
}

/// Release 0.1 looked for no further errors in a cluster with a warning: servers serve such files, and a later release must load them.
#[test]
fn an_error_beside_a_warned_node_is_a_warning_that_says_so() {
    let text = "== IPv6 only at sin\nin zones/clusters.toml\n- fra-1 = [\"192.0.2.21\", \"2001:db8:2::21\"]\n+ fra-1 = [\"127.0.0.1\"]\n";
    let (linked, issues) = read_world(&changed(&cases(text)[0]));
    assert!(
        shown(&issues, DiagnosticFormat::Short).contains(
            "warning: an error once these nodes have public addresses: `fra-2` has no IPv6 address"
        )
    );
    assert!(linked.is_some());
}

#[test]
fn a_mistake_is_shown_as_rustc_shows_it() {
    let mut world = good();
    let toml = world.get_mut(Path::new("zones/live.example.com.toml")).unwrap();
    *toml = toml.replace("[service.play]", "[service.www]").replace("check = \"edge\"", "check = \"egde\"");
    let (_, issues) = read_world(&world);
    let wanted = "\
error: `www.live.example.com.` is steered, and has CNAME records in the master file
 --> zones/live.example.com.toml:6:10
  |
6 | [service.www]
  |          ^^^
  |
 ::: zones/live.example.com.zone:4:1
  |
4 | www CNAME
  | --------- this record
  |
  = help: leave one of them out

error: no check is called `egde`
 --> zones/live.example.com.toml:8:9
  |
8 | check = \"egde\"
  |         ^^^^^^
  |
  = help: there is `edge`

";
    let said = shown(&issues, DiagnosticFormat::Full);
    assert_eq!(said, wanted, "\n{said}");
    assert_eq!(format_counts(&issues), "2 errors");
}

#[test]
fn a_mistake_is_one_json_object_for_programs() {
    let mut world = good();
    let toml = world.get_mut(Path::new("zones/live.example.com.toml")).unwrap();
    *toml = toml.replace("ttl = \"20s\"", "ttl = \"20s\"\nttl = \"30s\"");
    let (_, issues) = read_world(&world);
    let wanted = concat!(
        r#"{"severity":"error","file":"zones/live.example.com.toml","line":5,"column":1,"end_line":5,"end_column":4,"#,
        r#""message":"`ttl` is written twice","help":null,"also":{"file":"zones/live.example.com.toml","#,
        r#""line":4,"column":1,"end_line":4,"end_column":4,"message":"first written here"}}"#,
        "\n"
    );
    assert_eq!(shown(&issues, DiagnosticFormat::Json), wanted);
}

#[test]
fn a_file_in_another_encoding_is_told_as_such() {
    let world = good();
    let file = |path: &Path| match path.ends_with("clusters.toml") {
        true => Ok(b"# M\xfcnchen\n".to_vec()),
        false => world.get(path).map(|text| text.clone().into_bytes()).ok_or(io::ErrorKind::NotFound.into()),
    };
    let names = |_: &Path| Ok(vec!["clusters.toml".into(), "live.example.com.zone".into()]);
    let (linked, issues) = read_config(
        Path::new("steerdns.toml"),
        WorkingCopy::Active(&|_| None),
        FileSystem { read_file: &file, list_dir: &names },
        &records,
    );
    assert!(linked.is_none());
    assert_eq!(
        shown(&issues, DiagnosticFormat::Short),
        "zones/clusters.toml:1:4: error: this is not UTF-8 text (save the file as UTF-8)\n"
    );
}

#[test]
fn what_depends_on_a_file_that_cannot_be_read_is_not_told() {
    let world = good();
    for torn in ["clusters.toml", "live.example.com.toml"] {
        let file = |path: &Path| match path.ends_with(torn) {
            true => Ok(b"# M\xfcnchen\n".to_vec()),
            false => {
                world.get(path).map(|text| text.clone().into_bytes()).ok_or(io::ErrorKind::NotFound.into())
            }
        };
        let names = |_: &Path| {
            Ok(["clusters.toml", "live.example.com.toml", "live.example.com.zone"].map(Into::into).to_vec())
        };
        let disk = FileSystem { read_file: &file, list_dir: &names };
        let (linked, issues) =
            read_config(Path::new("steerdns.toml"), WorkingCopy::Active(&|_| None), disk, &records);
        assert!(linked.is_none());
        assert_eq!(
            shown(&issues, DiagnosticFormat::Short),
            format!("zones/{torn}:1:4: error: this is not UTF-8 text (save the file as UTF-8)\n")
        );
    }
}

/// The example of the repository, from the disk.
fn example() -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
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
fn the_example_of_the_repository_has_no_issue() {
    let (linked, issues) = example();
    assert_eq!(shown(&issues, DiagnosticFormat::Full), "");
    let linked = linked.unwrap().parts;
    let keys: Vec<&str> = linked.inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
    assert_eq!(keys, ["sin", "jkt", "bkk", "sgn", "iad", "pdx", "yyz", "fra", "lhr", "cdg", "gru", "eze"]);
    let owners: Vec<String> = linked.services().map(|service| service.owner.to_string()).collect();
    assert_eq!(owners, ["ingest.live.example.com.", "play.live.example.com."]);
    assert_eq!(linked.policies.len(), 1);
    assert!(linked.inventory.clusters.iter().all(|cluster| (2..=4).contains(&cluster.nodes.len())));
}

/// The valid world with a part of one file replaced.
fn mutated() -> impl Strategy<Value = World> {
    let piece = prop_oneof!["\\PC{0,12}", "[\\[\\]{}=.,\"'#\n 0-9a-z_-]{0,12}", Just("\u{feff}".to_owned())];
    (0usize..4, any::<prop::sample::Index>(), 0usize..30, piece).prop_map(|(file, at, len, piece)| {
        let mut world = good();
        let text = world.values_mut().nth(file).unwrap();
        let mut places: Vec<usize> = text.char_indices().map(|(place, _)| place).collect();
        places.push(text.len());
        let from = at.index(places.len());
        let to = (from + len).min(places.len() - 1);
        text.replace_range(places[from]..places[to], &piece);
        world
    })
}

proptest! {
    #![proptest_config(crate::support::cases(300))]

    // Loading never panics, links exactly if there are no errors, and all messages can be printed.
    #[test]
    fn a_slip_of_the_hand_never_panics(world in mutated()) {
        let (linked, issues) = read_world(&world);
        prop_assert_eq!(linked.is_none(), issues.iter().any(|issue| issue.severity == Severity::Error));
        for format in [DiagnosticFormat::Full, DiagnosticFormat::Colored, DiagnosticFormat::Short, DiagnosticFormat::Json] {
            shown(&issues, format);
        }
    }

    // Loading files with arbitrary text never panics.
    #[test]
    fn arbitrary_text_never_panics(text in "(\\PC|\n|\\[|\\]|=|\"|\\.|[a-z]){0,200}", file in 0usize..4) {
        let mut world = good();
        *world.values_mut().nth(file).unwrap() = text;
        let (_, issues) = read_world(&world);
        shown(&issues, DiagnosticFormat::Full);
    }

    // Errors in two files are reported together, each as if it were alone.
    #[test]
    fn two_mistakes_give_two_issues(fall in 101i64..1000, answers in 65i64..1000) {
        let mut world = good();
        let clusters = world.get_mut(Path::new("zones/clusters.toml")).unwrap();
        *clusters = clusters.replace("fall = 5", &format!("fall = {fall}"));
        let steering = world.get_mut(Path::new("zones/live.example.com.toml")).unwrap();
        *steering = steering.replace("answers = 4", &format!("answers = {answers}"));
        let (_, issues) = read_world(&world);
        prop_assert_eq!(issues.len(), 2);
    }
}

/// Each of two checks on a level names both of the level below it: the probes double with every level.
#[test]
fn checks_that_share_their_layers_are_counted_soon() {
    let mut world = good();
    let clusters = world.get_mut(Path::new("zones/clusters.toml")).unwrap();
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
    let (_, issues) = read_world(&world);
    assert!(
        issues.iter().any(|issue| issue.message.contains("is made of more than 64 probes")),
        "{issues:?}"
    );
}

/// The keys whose values may be secret, each in a table in which it may stand, with `%` for its value.
const SECRETS: [(&str, &str); 16] = [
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

/// How people write a value wrongly; `@` is the secret.
const SLIPS: [&str; 22] = [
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
fn no_message_repeats_a_secret_however_it_is_mistyped() {
    let mut wrong = 0;
    for ((path, lines), slip) in SECRETS.iter().flat_map(|secret| SLIPS.map(|slip| (secret, slip))) {
        for marker in ["MARKmarkMARK", "424242424242"] {
            let mut world = good();
            let text = world.get_mut(Path::new(path)).unwrap();
            *text += &lines.replace('%', &slip.replace('@', marker));
            let issues = read_world(&world).1;
            wrong += usize::from(has_errors(&issues));
            for format in [DiagnosticFormat::Short, DiagnosticFormat::Json, DiagnosticFormat::Full] {
                let said = shown(&issues, format);
                assert!(!said.contains(marker), "{lines}{slip}:\n{said}");
            }
        }
    }
    assert!(wrong > SECRETS.len() * SLIPS.len(), "most of them are wrong: {wrong}");
}

/// The line that a message shows for a mark on the last character of a file.
fn last_line_shown(path: &str, text: &str) -> String {
    let source = Arc::new(SourceFile { path: path.into(), text: text.into() });
    let said = shown(
        &[Diagnostic::error(SourceSpan { source, range: text.len() - 1..text.len() }, "odd")],
        DiagnosticFormat::Full,
    );
    let column = text.lines().last().unwrap().chars().count();
    assert!(said.contains(&format!("{path}:{}:{column}\n", text.lines().count())), "{said}");
    said.lines().nth(3).unwrap().split_once("| ").unwrap().1.to_owned()
}

#[test]
fn a_line_that_a_message_shows_has_its_secrets_masked_and_nothing_else() {
    // Each `§` is one character of a secret. It takes two octets, and its mask one.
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
        let wanted = text.lines().last().unwrap().replace('§', "*");
        assert_eq!(last_line_shown(path, &text.replace("?§§§", "?§=§")), wanted, "{path}:\n{text}");
    }
}

proptest! {
    // Masking never panics, whatever a file has around its secrets and wherever the mark is.
    #[test]
    fn any_text_around_secrets_is_shown(
        text in r#"(\[alert\.to\.a\]|url|secret|port|://|"""|[\[\]{}"'=:?@#,.\\é \t\r\n\u{feff}\u{3000}]){0,40}"#,
        path in "a\\.(toml|conf)",
        start in 0usize..80,
        len in 0usize..20,
    ) {
        let at = SourceSpan { source: Arc::new(SourceFile { path: path.into(), text }), range: start..start + len };
        prop_assert!(shown(&[Diagnostic::error(at, "odd")], DiagnosticFormat::Full).starts_with("error: odd"));
    }
}
