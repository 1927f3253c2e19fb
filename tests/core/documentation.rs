//! Tests the pages in docs/: files and commands that they show are valid, links and named tests exist, and each alert and each known
//! difference is documented.

use crate::support::missing;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use clap::Parser;
use clap::error::ErrorKind;
use steerdns::cli;
use steerdns::dns::wire::name::Name;
use steerdns::files::clusters;
use steerdns::files::diagnostic::{Severity, SourceFile};
use steerdns::files::expect;
use steerdns::files::schema::{self, FILES, FileSchema};
use steerdns::files::server;
use steerdns::files::zone_config;
use steerdns::insight::alert::condition::{AlertKind, AlertSeverity as Severe};

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// All files of tests.
fn sources() -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("tests")];
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    found
}

/// The words between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The last column of a page's tables of tests: file, and test if one is named.
fn named(page: &str) -> Vec<(String, Option<String>)> {
    let text = read(page);
    let tables = text.split("\n## ").filter(|part| part.contains(" test |") || part.contains(" tests |"));
    let rows = tables.flat_map(str::lines).filter(|line| line.starts_with("| "));
    let cells = rows.filter_map(|row| row.trim_end_matches([' ', '|']).rsplit('|').next());
    let split = |name: &str| match name.split_once("::") {
        Some((file, test)) => (file.to_owned(), Some(test.to_owned())),
        None => (name.to_owned(), None),
    };
    cells.flat_map(quoted).map(split).collect()
}

#[test]
fn tests_that_are_named_exist() {
    let sources = sources();
    for (page, least) in [("docs/conformance.md", 20), ("docs/limits.md", 20), ("docs/security.md", 9)] {
        let named = named(page);
        assert!(named.len() >= least, "{page}: {named:?}");
        for (file, test) in named {
            let mut files = sources.iter().filter(|path| path.file_stem().is_some_and(|stem| *stem == *file));
            let holds = |path: &PathBuf| {
                let text = fs::read_to_string(path).unwrap();
                test.as_ref().is_none_or(|test| text.contains(&format!("fn {test}()")))
            };
            assert!(files.any(holds), "{page}: there is no `{file}::{}`", test.as_deref().unwrap_or("*"));
        }
    }
}

#[test]
fn every_file_of_rules_is_told_of() {
    let page = read("docs/conformance.md") + &read("docs/limits.md");
    for path in sources().iter().filter(|path| path.parent().unwrap().ends_with("conformance")) {
        let module = path.file_stem().unwrap().to_str().unwrap();
        assert!(page.contains(&format!("`{module}")), "{module}");
    }
}

#[test]
fn every_reason_for_a_difference_is_told() {
    let page = read("docs/conformance.md");
    let mut told = 0;
    for file in ["tests/peers/differential/licences.rs", "tests/peers/differential/faults.rs"] {
        let source = read(file);
        for name in
            source.lines().filter_map(|line| line.trim().strip_prefix("name: \"")?.strip_suffix("\","))
        {
            assert!(page.contains(&format!("| {name} |")), "{file}: {name}");
            told += 1;
        }
    }
    assert!(told > 20, "{told}");
}

/// All pages with their paths below docs/; SUMMARY.md lists them.
fn pages() -> Vec<(String, String)> {
    let mut names = Vec::new();
    for directory in ["", "zh/"] {
        let entries =
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(directory)).unwrap();
        names.extend(entries.map(|entry| format!("{directory}{}", entry.unwrap().file_name().display())));
    }
    names.retain(|name| name.ends_with(".md"));
    names.sort();
    names.into_iter().map(|name| (name.clone(), read(&format!("docs/{name}")))).collect()
}

/// All pages, and the READMEs.
fn pages_and_readmes() -> Vec<(String, String)> {
    let readmes = ["README.md", "README.zh-CN.md"].map(|name| (format!("../{name}"), read(name)));
    pages().into_iter().chain(readmes).collect()
}

/// A fenced code block: language, line and text.
struct Block<'p> {
    kind: &'p str,
    line: usize,
    text: String,
}

/// The code blocks of a page, and the prose between them.
fn blocks(page: &str) -> (Vec<Block<'_>>, String) {
    let (mut blocks, mut prose): (Vec<Block<'_>>, _) = (Vec::new(), String::new());
    let mut is_open = false;
    for (line, text) in (1..).zip(page.lines()) {
        match (text.trim_start().strip_prefix("```"), blocks.last_mut()) {
            (Some(kind), _) if !is_open => {
                blocks.push(Block { kind, line, text: String::new() });
                is_open = true;
            }
            (Some(_), _) => is_open = false,
            (None, Some(block)) if is_open => block.text += &format!("{text}\n"),
            (None, _) => prose += &format!("{text}\n"),
        }
    }
    assert!(!is_open, "a block has no end");
    (blocks, prose)
}

/// The files in a block of TOML: a line `# steerdns.toml` begins one; otherwise its keys show which file it is.
fn shown_files(text: &str) -> Vec<(String, String)> {
    let mut files = vec![(String::new(), String::new())];
    for line in text.lines() {
        let name = line.strip_prefix("# ").filter(|name| name.ends_with(".toml") && !name.contains(' '));
        match name {
            Some(name) => files.push((name.to_owned(), String::new())),
            None => files.last_mut().unwrap().1 += &format!("{line}\n"),
        }
    }
    files.retain(|(_, text)| !text.trim().is_empty());
    files
}

/// The kind of the file that has these keys at its root.
fn kind_by_keys(text: &str) -> Option<&'static FileSchema> {
    let line = text.lines().find(|line| !line.is_empty() && !line.starts_with('#'))?;
    let key = line.trim_start_matches('[').split(['.', ']', ' ', '=']).next()?;
    FILES.iter().find(|file| file.root.all_keys().any(|known| known.name == key))
}

/// Whether an error only concerns missing parts: pages show excerpts.
fn is_missing(mistake: &str) -> bool {
    mistake.contains(" is missing") || mistake.contains(" has no `")
}

/// The errors of a file, from its own parser.
fn mistakes(file: &FileSchema, text: &str) -> Vec<String> {
    let source = Arc::new(SourceFile { path: file.name.into(), text: text.into() });
    let origin = Name::parse("live.example.com.", None).unwrap();
    let mut issues = Vec::new();
    match file.name {
        "steerdns.toml" => drop(server::parse_server_config(&source, &mut issues)),
        "zones/clusters.toml" => drop(clusters::parse_clusters_config(&source, &mut issues)),
        "zones/<origin>.expect.toml" => drop(expect::parse_expectations(&source, &origin, &mut issues)),
        _ => drop(zone_config::parse_zone_config(&source, &origin, &mut issues)),
    }
    let errors = issues.into_iter().filter(|issue| issue.severity == Severity::Error);
    errors.map(|issue| issue.message).collect()
}

/// All files shown in pages: location, kind and text.
fn shown() -> Vec<(String, &'static FileSchema, String)> {
    let mut all = Vec::new();
    for (name, page) in pages() {
        for block in blocks(&page).0.iter().filter(|block| block.kind == "toml") {
            for (file, text) in shown_files(&block.text) {
                let base = file.rsplit('/').next().unwrap_or_default();
                let kind = if file.is_empty() {
                    kind_by_keys(&text)
                } else {
                    Some(schema::schema_for_file_name(base))
                };
                let kind =
                    kind.unwrap_or_else(|| panic!("docs/{name}:{}: of which file is this?", block.line));
                all.push((format!("docs/{name}:{}", block.line), kind, text));
            }
        }
    }
    all
}

#[test]
fn what_pages_show_of_files_is_read_without_a_mistake() {
    let shown = shown();
    assert!(shown.len() > 20, "{}", shown.len());
    for (place, kind, text) in shown {
        let mistakes = mistakes(kind, &text);
        assert!(mistakes.iter().all(|mistake| is_missing(mistake)), "{place}: {mistakes:?}\n{text}");
    }
}

#[test]
fn the_page_of_all_keys_is_that_of_this_program() {
    assert!(
        schema::render_reference() == read("docs/keys.md"),
        "renew it: cargo run -- schema --words >docs/keys.md"
    );
}

/// Validates files against the schemas with taplo, as editors do; `None`: no errors.
fn refused_by_editors(taplo: &Path, files: &[(&'static FileSchema, String)]) -> Option<String> {
    let home = tempfile::tempdir().unwrap();
    for (number, file) in FILES.iter().enumerate() {
        fs::write(home.path().join(format!("{number}.json")), schema::file_json_schema(file).to_string())
            .unwrap();
    }
    for (number, (file, text)) in files.iter().enumerate() {
        let kind = FILES.iter().position(|other| other.name == file.name).unwrap();
        let path = home.path().join(format!("shown-{number}.toml"));
        fs::write(path, format!("#:schema ./{kind}.json\n{text}")).unwrap();
    }
    let run = Command::new(taplo).args(["lint", "*.toml"]).current_dir(home.path()).output().unwrap();
    let said = String::from_utf8_lossy(&run.stderr).into_owned();
    assert!(said.contains(&format!("total={}", files.len())), "not all were looked at: {said}");
    (!run.status.success()).then_some(said)
}

#[test]
fn editors_take_by_the_schemas_what_the_program_takes() {
    let taplo = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/peers/python/bin/taplo");
    if !taplo.is_file() {
        missing("taplo");
        return;
    }
    let listen = "listen = [\"127.0.0.1:53\"]\n";
    let examples = [
        "steerdns.toml",
        "zones/clusters.toml",
        "zones/live.example.com.toml",
        "zones/live.example.com.expect.toml",
    ];
    let examples = examples.iter().zip(&FILES).map(|(path, file)| (file, read(path)));
    let shown = shown().into_iter().map(|(_, file, text)| {
        let lacks_listen = file.name == "steerdns.toml" && !text.contains("\nlisten = [");
        (file, if lacks_listen { format!("{listen}{text}") } else { text })
    });
    let good: Vec<_> = examples.chain(shown).filter(|(file, text)| mistakes(file, text).is_empty()).collect();
    assert!(good.len() > 20, "{}", good.len());
    assert_eq!(refused_by_editors(&taplo, &good), None);
    let [server, clusters, zone, _] = &FILES;
    let bad = [
        (server, format!("{listen}lisen = 1"), "'lisen' was unexpected"),
        (server, format!("{listen}udp = {{ threads = 2000 }}"), "2000 is greater than the maximum of 1024"),
        (clusters, "[check.a]\nkind = \"rtmp\"\npath = \"/of-http\"".into(), "\"rtmp\" is not one of"),
        (zone, "[service.play]\nttl = 20".into(), "20 is not of type \"string\""),
    ];
    for (file, text, why) in bad {
        let said = refused_by_editors(&taplo, &[(file, text)]).unwrap_or_default();
        assert!(said.contains(why), "{why}: {said}");
    }
}

/// Splits a command like a shell, up to a comment, pipe or redirection; `None` for other programs.
fn words(line: &str) -> Option<Vec<String>> {
    let line = line.trim().trim_start_matches("$ ").trim_start_matches("sudo ");
    let rest = line.strip_prefix("steerdns ")?;
    let mut words = vec!["steerdns".to_owned()];
    let mut quote = None;
    let mut word: Option<String> = None;
    for c in rest.chars() {
        match (c, quote) {
            (c, Some(open)) if c == open => quote = None,
            (c, Some(_)) => word.get_or_insert_default().push(c),
            ('"' | '\'', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            ('#' | '>' | '|' | '&' | ';' | '<', None) => break,
            (' ', None) => words.extend(word.take()),
            (c, None) => word.get_or_insert_default().push(c),
        }
    }
    // `2>serve.log`
    words.extend(word.filter(|word| word != "2"));
    Some(words)
}

#[test]
fn commands_that_pages_show_are_understood() {
    let mut understood = 0;
    let mut wrong = Vec::new();
    for (name, page) in pages_and_readmes() {
        let page = page.replace(" \\\n", " ");
        let (blocks, prose) = blocks(&page);
        let shells = blocks.iter().filter(|block| ["sh", "console", ""].contains(&block.kind));
        let whole = shells.flat_map(|block| block.text.lines()).map(|line| (line.to_owned(), true));
        // Prose may name a command without its arguments.
        let named = prose.replace('\n', " ");
        let named =
            quoted(&named).map(|command| (command.replace(['[', ']'], ""), false)).collect::<Vec<_>>();
        for (line, is_whole) in whole.chain(named) {
            let Some(words) = words(&line) else { continue };
            match cli::CommandLine::try_parse_from(&words).map_err(|error| error.kind()) {
                Err(ErrorKind::MissingRequiredArgument | ErrorKind::MissingSubcommand) if !is_whole => {}
                Err(ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) => {}
                Err(kind) => wrong.push(format!("docs/{name}: `{line}`: {kind}")),
                Ok(_) => understood += 1,
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(understood > 50, "{understood}");
}

/// The anchors of a page's headings, as GitHub and mdBook generate them.
fn anchors(page: &str) -> Vec<String> {
    let prose = blocks(page).1;
    let headings =
        prose.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    headings.map(anchor).collect()
}

#[test]
fn links_between_pages_lead_somewhere() {
    let mut wrong = Vec::new();
    for (name, page) in &pages_and_readmes() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name);
        let prose = blocks(page).1;
        for link in prose.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            if file.contains("://") {
                continue;
            }
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let has_anchor = |page: String| anchors(&page).iter().any(|known| known == anchor);
            let is_there = if anchor.is_empty() {
                target.exists()
            } else {
                fs::read_to_string(target).is_ok_and(has_anchor)
            };
            if !is_there {
                wrong.push(format!("docs/{name}: {link}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_book_has_every_page_once() {
    let summary = read("docs/SUMMARY.md");
    for (name, _) in pages().iter().filter(|(name, _)| name != "SUMMARY.md") {
        assert_eq!(summary.matches(&format!("({name})")).count(), 1, "docs/SUMMARY.md: {name}");
    }
}

#[test]
fn every_alert_has_its_page_in_the_runbook() {
    let parts = ["- **It means** ", "- **See** ", "- **Do**", "- **It ends** "];
    has_every_alert("docs", |name| format!("`{name}`"), parts, "| all others |");
}

#[test]
fn every_alert_has_its_page_in_the_chinese_runbook() {
    let cell = |name: &str| format!("[`{name}`](runbook.md#{})", name.to_lowercase());
    has_every_alert(
        "docs/zh",
        cell,
        ["- **含义**", "- **排查**", "- **处理**", "- **恢复**"],
        "| 其余告警 |",
    );
}

/// Tests alerts.md and runbook.md of a directory. `cell` is an alert's first cell in the former; in the latter, each alert has all `parts`,
/// and the row of those that wake people ends with `others`.
fn has_every_alert(directory: &str, cell: fn(&str) -> String, parts: [&str; 4], others: &str) {
    let runbook = read(&format!("{directory}/runbook.md"));
    let alerts = read(&format!("{directory}/alerts.md"));
    for kind in AlertKind::ALL {
        let name = kind.name();
        let row = format!("| {} | {} |", cell(name), kind.severity().name());
        assert!(alerts.contains(&row), "{directory}/alerts.md: {name}");
        let told = runbook.split("\n### ").find_map(|part| part.strip_prefix(&format!("{name}\n")));
        let told =
            told.unwrap_or_else(|| panic!("{directory}/runbook.md does not say what to do about {name}"));
        for part in parts {
            assert_eq!(told.matches(part).count(), 1, "{directory}/runbook.md, {name}: {part}");
        }
        let rings = runbook.lines().find(|line| line.ends_with(others)).unwrap();
        let is_critical = kind.severity() == Severe::Critical;
        assert_eq!(
            rings.contains(&format!("[{name}]")),
            is_critical,
            "{directory}/runbook.md: who rings for {name}?"
        );
    }
    let sections = runbook.lines().filter(|line| line.starts_with("### ")).count();
    assert_eq!(sections, AlertKind::ALL.len(), "{directory}/runbook.md has an alert that does not exist");
}
