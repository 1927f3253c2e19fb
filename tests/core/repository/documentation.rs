//! Tests the pages in docs/: example files and commands are valid, link targets and referenced tests exist,
//! and every alert and known difference from other servers is documented.

use crate::config::short_ttl::{FLEET, init_files};
use crate::support::generated_page::assert_page_is_current;
use crate::support::read_repo_file;
use crate::support::report_missing;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use clap::Parser;
use clap::error::ErrorKind;
use steerdns::cli;
use steerdns_config::clusters;
use steerdns_config::diagnostic::{Severity, SourceFile};
use steerdns_config::expect;
use steerdns_config::schema::{self, FILES, FileSchema};
use steerdns_config::server;
use steerdns_config::zone_config;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::observability::alert::condition::AlertKind;

/// The page that maps RFCs, limits and security properties to their tests.
const TEST_INDEX: &str = "tests/README.md";

/// Returns the paths of all Rust files under tests/.
fn test_source_files() -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut pending = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("tests")];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                pending.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    found
}

/// Returns the spans of `text` that are enclosed in backticks.
fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the entries in the last column of a page's test tables: the file, and the test if one is named.
fn referenced_tests(page: &str) -> Vec<(String, Option<String>)> {
    let text = read_repo_file(page);
    let tables = text.split("\n## ").filter(|part| part.contains(" Test |") || part.contains(" Tests |"));
    let rows = tables.flat_map(str::lines).filter(|line| line.starts_with("| "));
    let cells = rows.filter_map(|row| row.trim_end_matches([' ', '|']).rsplit('|').next());
    let split = |name: &str| match name.split_once("::") {
        Some((file, test)) => (file.to_owned(), Some(test.to_owned())),
        None => (name.to_owned(), None),
    };
    cells.flat_map(code_spans).map(split).collect()
}

#[test]
fn referenced_tests_exist() {
    let sources = test_source_files();
    let references = referenced_tests(TEST_INDEX);
    assert!(references.len() >= 49, "{references:?}");
    for (file, test) in references {
        let mut files = sources.iter().filter(|path| path.file_stem().is_some_and(|stem| *stem == *file));
        let has_test = |path: &PathBuf| {
            let text = fs::read_to_string(path).unwrap();
            test.as_ref().is_none_or(|test| text.contains(&format!("fn {test}()")))
        };
        assert!(files.any(has_test), "{TEST_INDEX}: `{file}::{}` not found", test.as_deref().unwrap_or("*"));
    }
}

#[test]
fn every_conformance_module_is_documented() {
    let page = read_repo_file(TEST_INDEX);
    for path in test_source_files().iter().filter(|path| path.parent().unwrap().ends_with("conformance")) {
        let module = path.file_stem().unwrap().to_str().unwrap();
        assert!(page.contains(&format!("`{module}")), "{module}");
    }
}

#[test]
fn every_known_difference_is_documented() {
    let page = read_repo_file(TEST_INDEX);
    let mut documented = 0;
    for file in
        ["tests/peers/dns/differential/allowed_differences.rs", "tests/peers/dns/differential/peer_bugs.rs"]
    {
        let source = read_repo_file(file);
        for name in
            source.lines().filter_map(|line| line.trim().strip_prefix("name: \"")?.strip_suffix("\","))
        {
            assert!(page.contains(&format!("| {name} |")), "{file}: {name}");
            documented += 1;
        }
    }
    assert!(documented > 20, "{documented}");
}

/// Returns the path, relative to docs/, and text of every page.
pub(super) fn read_pages() -> Vec<(String, String)> {
    let mut names = Vec::new();
    for directory in ["", "zh/"] {
        let entries =
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(directory)).unwrap();
        names.extend(entries.map(|entry| format!("{directory}{}", entry.unwrap().file_name().display())));
    }
    names.retain(|name| name.ends_with(".md"));
    names.sort();
    names.into_iter().map(|name| (name.clone(), read_repo_file(&format!("docs/{name}")))).collect()
}

/// Returns the path and text of every page and README, and of the changelog.
fn read_pages_and_readmes() -> Vec<(String, String)> {
    let packaged = ["anycast", "ci", "drill", "kubernetes", "player", "reference"];
    let packaged = packaged.map(|directory| format!("packaging/{directory}/README.md"));
    let others = ["README.md", "README.zh-CN.md", "CHANGELOG.md", "benches/README.md"].map(String::from);
    let readmes =
        packaged.into_iter().chain(others).map(|name| (format!("../{name}"), read_repo_file(&name)));
    read_pages().into_iter().chain(readmes).collect()
}

/// A fenced code block.
pub(super) struct CodeBlock<'p> {
    pub(super) language: &'p str,
    line: usize,
    pub(super) text: String,
}

/// Splits a page into its code blocks and the prose between them.
pub(super) fn split_code_blocks(page: &str) -> (Vec<CodeBlock<'_>>, String) {
    let (mut blocks, mut prose): (Vec<CodeBlock<'_>>, _) = (Vec::new(), String::new());
    let mut is_open = false;
    for (line, text) in (1..).zip(page.lines()) {
        match (text.trim_start().strip_prefix("```"), blocks.last_mut()) {
            (Some(language), _) if !is_open => {
                blocks.push(CodeBlock { language, line, text: String::new() });
                is_open = true;
            }
            (Some(_), _) => is_open = false,
            // A block in a list item is indented.
            (None, Some(block)) if is_open => block.text += &format!("{}\n", text.trim_start()),
            (None, _) => prose += &format!("{text}\n"),
        }
    }
    assert!(!is_open, "a code block is not closed");
    (blocks, prose)
}

/// Splits a TOML code block into file names and contents. A line such as `# steerdns.toml` starts a file.
/// Text before the first such line gets an empty name.
pub(super) fn split_toml_files(text: &str) -> Vec<(String, String)> {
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

/// Infers the kind of configuration file from the first top-level key in `text`.
fn infer_file_kind(text: &str) -> Option<&'static FileSchema> {
    let line = text.lines().find(|line| !line.is_empty() && !line.starts_with('#'))?;
    let key = line.trim_start_matches('[').split(['.', ']', ' ', '=']).next()?;
    FILES.iter().find(|file| file.root.all_keys().any(|known| known.name == key))
}

/// Returns whether an error is only about a missing part. Those are expected, because pages show excerpts.
fn is_missing_part_error(message: &str) -> bool {
    ["missing required key", " is missing", " has no `"].iter().any(|phrase| message.contains(phrase))
}

/// Parses `text` as the given kind of file and returns the error messages.
fn config_errors(file: &FileSchema, text: &str) -> Vec<String> {
    let source = Arc::new(SourceFile { path: file.name.into(), text: text.into() });
    let origin = Name::parse("live.example.com.", None).unwrap();
    let mut diagnostics = Vec::new();
    match file.name {
        "steerdns.toml" => drop(server::parse_server_config(&source, &mut diagnostics)),
        "zones/clusters.toml" => drop(clusters::parse_clusters_config(&source, &mut diagnostics)),
        "zones/<origin>.expect.toml" => drop(expect::parse_expectations(&source, &origin, &mut diagnostics)),
        _ => drop(zone_config::parse_zone_config(&source, &origin, &mut diagnostics)),
    }
    let errors = diagnostics.into_iter().filter(|diagnostic| diagnostic.severity == Severity::Error);
    errors.map(|diagnostic| diagnostic.message).collect()
}

/// Returns the location, kind and text of every configuration snippet in the pages.
fn config_snippets() -> Vec<(String, &'static FileSchema, String)> {
    let mut all = Vec::new();
    for (name, page) in read_pages() {
        for block in split_code_blocks(&page).0.iter().filter(|block| block.language == "toml") {
            for (file, text) in split_toml_files(&block.text) {
                let base = file.rsplit('/').next().unwrap_or_default();
                let kind = if file.is_empty() {
                    infer_file_kind(&text)
                } else {
                    Some(schema::schema_for_file_name(base))
                };
                let kind = kind.unwrap_or_else(|| {
                    panic!("docs/{name}:{}: cannot tell which file this snippet belongs to", block.line)
                });
                all.push((format!("docs/{name}:{}", block.line), kind, text));
            }
        }
    }
    all
}

#[test]
fn config_snippets_parse_without_errors() {
    let snippets = config_snippets();
    assert!(snippets.len() > 20, "{}", snippets.len());
    for (location, kind, text) in snippets {
        let errors = config_errors(kind, &text);
        assert!(
            errors.iter().all(|message| is_missing_part_error(message)),
            "{location}: {errors:?}\n{text}"
        );
    }
}

/// Returns the tables of a TOML snippet, each with its header, such as `check.web`.
pub(super) fn split_tables(text: &str) -> Vec<(&str, &str)> {
    let starts = text.match_indices('[').map(|(start, _)| start);
    let starts: Vec<usize> = starts.filter(|start| *start == 0 || text[..*start].ends_with('\n')).collect();
    let ends = starts.iter().copied().skip(1).chain([text.len()]);
    let tables = starts.iter().zip(ends).map(|(start, end)| &text[*start..end]);
    tables.map(|table| (table[1..].split(']').next().unwrap(), table)).collect()
}

/// Each check of each example is selected for a service from `steerdns init`. That service also gets the keys
/// of the example's own service, or else those of the last example on the page that has one.
#[test]
fn health_check_examples_are_accepted_on_top_of_the_files_from_init() {
    let mut accepted_count = 0;
    for (name, page) in read_pages() {
        let (blocks, _) = split_code_blocks(&page);
        let blocks: Vec<_> = blocks.iter().filter(|block| block.language == "toml").collect();
        let mut service_keys = String::new();
        if name == "media-servers.md" {
            // This page gives the key once, in its introduction.
            service_keys += code_spans(&page).find(|span| span.starts_with("detect_within")).unwrap();
        }
        for (index, block) in blocks.iter().enumerate().filter(|(_, block)| block.text.contains("[check.")) {
            let mut tables = split_tables(&block.text);
            if let Some((_, service)) = tables.iter().find(|(header, _)| header.starts_with("service.")) {
                let keys = service.lines().skip(1).filter(|line| !line.starts_with("check ="));
                service_keys = keys.collect::<Vec<_>>().join("\n");
            } else if let Some(next) = blocks.get(index + 1)
                && !next.text.contains("[check.")
                && let Some(limit) = next.text.lines().find(|line| line.starts_with("detect_within"))
            {
                // The service is in a file of its own.
                service_keys = limit.to_owned();
            }
            // The members of a composite check may be in the next example.
            if block.text.contains("\nof = ")
                && let Some(next) = blocks.get(index + 1)
            {
                tables.extend(split_tables(&next.text));
            }
            tables.retain(|(header, _)| header.starts_with("check."));
            let checks: String = tables.iter().map(|(_, table)| *table).collect();
            let mut files = init_files("http");
            // A load without `max` needs a capacity.
            let clusters = files.0.get_mut(Path::new("zones/clusters.toml")).unwrap();
            *clusters = clusters.replace("\nplace = ", "\ncapacity_per_node = 1000\nplace = ");
            files.append("zones/clusters.toml", &checks);
            files.append("steerdns.toml", FLEET);
            for path in checks.split('"').filter(|text| text.starts_with("/etc/steerdns/")) {
                files.insert(path, "0123456789abcdef");
            }
            for (header, _) in &tables {
                let check = header.trim_start_matches("check.");
                let service = format!("[service.play]\ncheck = \"{check}\"\n{service_keys}");
                files.insert("zones/live.example.com.toml", &service);
                assert_eq!(files.load().err(), None, "docs/{name}:{}: {check}", block.line);
                accepted_count += 1;
            }
        }
    }
    assert!(accepted_count >= 30, "{accepted_count}");
}

#[test]
fn key_reference_page_is_up_to_date() {
    assert_page_is_current("docs/configuration.md", &schema::render_reference());
}

/// Validates `files` against the JSON schemas with taplo, as editors do. Returns taplo's error output, or
/// `None` if all are valid.
fn schema_errors(taplo: &Path, files: &[(&'static FileSchema, String)]) -> Option<String> {
    let dir = tempfile::tempdir().unwrap();
    for (index, file) in FILES.iter().enumerate() {
        fs::write(dir.path().join(format!("{index}.json")), schema::file_json_schema(file).to_string())
            .unwrap();
    }
    for (index, (file, text)) in files.iter().enumerate() {
        let kind = FILES.iter().position(|other| other.name == file.name).unwrap();
        let path = dir.path().join(format!("shown-{index}.toml"));
        fs::write(path, format!("#:schema ./{kind}.json\n{text}")).unwrap();
    }
    let run = Command::new(taplo).args(["lint", "*.toml"]).current_dir(dir.path()).output().unwrap();
    let stderr = String::from_utf8_lossy(&run.stderr).into_owned();
    assert!(stderr.contains(&format!("total={}", files.len())), "not all were looked at: {stderr}");
    (!run.status.success()).then_some(stderr)
}

#[test]
fn schemas_accept_what_the_program_accepts() {
    let taplo = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/peers/python/bin/taplo");
    if !taplo.is_file() {
        report_missing("taplo");
        return;
    }
    let listen = "listen = [\"127.0.0.1:53\"]\n";
    let examples = [
        "steerdns.toml",
        "zones/clusters.toml",
        "zones/live.example.com.toml",
        "zones/live.example.com.expect.toml",
    ];
    let examples = examples.iter().zip(&FILES).map(|(path, file)| (file, read_repo_file(path)));
    let snippets = config_snippets().into_iter().map(|(_, file, text)| {
        let lacks_listen = file.name == "steerdns.toml" && !text.contains("\nlisten = [");
        (file, if lacks_listen { format!("{listen}{text}") } else { text })
    });
    let valid: Vec<_> =
        examples.chain(snippets).filter(|(file, text)| config_errors(file, text).is_empty()).collect();
    assert!(valid.len() > 20, "{}", valid.len());
    assert_eq!(schema_errors(&taplo, &valid), None);
    let [server, clusters, zone, _] = &FILES;
    let invalid = [
        (server, format!("{listen}lisen = 1"), "'lisen' was unexpected"),
        (server, format!("{listen}udp = {{ threads = 2000 }}"), "2000 is greater than the maximum of 1024"),
        (clusters, "[check.a]\nkind = \"rtmp\"\npath = \"/of-http\"".into(), "\"rtmp\" is not one of"),
        (zone, "[service.play]\nttl = 20".into(), "20 is not of type \"string\""),
    ];
    for (file, text, expected) in invalid {
        let stderr = schema_errors(&taplo, &[(file, text)]).unwrap_or_default();
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
}

/// Splits a `steerdns` command line as a shell would, up to a comment, pipe or redirection. Returns `None`
/// for other programs.
fn split_command_line(line: &str) -> Option<Vec<String>> {
    let line = line.trim().trim_start_matches("$ ").trim_start_matches("sudo ");
    let rest = line.strip_prefix("steerdns ")?;
    let mut args = vec!["steerdns".to_owned()];
    let mut quote = None;
    let mut arg: Option<String> = None;
    for c in rest.chars() {
        match (c, quote) {
            (c, Some(pending)) if c == pending => quote = None,
            (c, Some(_)) => arg.get_or_insert_default().push(c),
            ('"' | '\'', None) => {
                quote = Some(c);
                arg.get_or_insert_default();
            }
            ('#' | '>' | '|' | '&' | ';' | '<', None) => break,
            (' ', None) => args.extend(arg.take()),
            (c, None) => arg.get_or_insert_default().push(c),
        }
    }
    // Drop the `2` of a redirection such as `2>serve.log`.
    args.extend(arg.filter(|arg| arg != "2"));
    Some(args)
}

#[test]
fn documented_commands_parse() {
    let mut parsed_count = 0;
    let mut failures = Vec::new();
    for (name, page) in read_pages_and_readmes() {
        let page = page.replace(" \\\n", " ");
        let (blocks, prose) = split_code_blocks(&page);
        let shells = blocks.iter().filter(|block| ["sh", "console", ""].contains(&block.language));
        let full_commands = shells.flat_map(|block| block.text.lines()).map(|line| (line.to_owned(), true));
        // Prose may name a command without its arguments.
        let inline_commands = prose.replace('\n', " ");
        let inline_commands = code_spans(&inline_commands)
            .map(|command| (command.replace(['[', ']'], ""), false))
            .collect::<Vec<_>>();
        for (line, is_complete) in full_commands.chain(inline_commands) {
            let Some(args) = split_command_line(&line) else { continue };
            match cli::CommandLine::try_parse_from(&args).map_err(|error| error.kind()) {
                Err(ErrorKind::MissingRequiredArgument | ErrorKind::MissingSubcommand) if !is_complete => {}
                Err(ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) => {}
                Err(kind) => failures.push(format!("docs/{name}: `{line}`: {kind}")),
                Ok(_) => parsed_count += 1,
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(parsed_count > 50, "{parsed_count}");
}

/// Returns the anchors of a page's headings, as GitHub and mdBook generate them.
fn heading_anchors(page: &str) -> Vec<String> {
    let prose = split_code_blocks(page).1;
    let headings =
        prose.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let chars = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        chars.collect::<String>().to_lowercase().replace(' ', "-")
    };
    headings.map(anchor).collect()
}

#[test]
fn links_between_pages_resolve() {
    let mut failures = Vec::new();
    for (name, page) in &read_pages_and_readmes() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name);
        let prose = split_code_blocks(page).1;
        for link in prose.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            if file.contains("://") {
                continue;
            }
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let has_anchor = |page: String| heading_anchors(&page).iter().any(|known| known == anchor);
            let exists = if anchor.is_empty() {
                target.exists()
            } else {
                fs::read_to_string(target).is_ok_and(has_anchor)
            };
            if !exists {
                failures.push(format!("docs/{name}: {link}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn summary_lists_every_page_once() {
    let summary = read_repo_file("docs/SUMMARY.md");
    for (name, _) in read_pages().iter().filter(|(name, _)| name != "SUMMARY.md") {
        assert_eq!(summary.matches(&format!("({name})")).count(), 1, "docs/SUMMARY.md: {name}");
    }
}

#[test]
fn every_alert_has_a_runbook_section() {
    let items = ["- **Meaning:** ", "- **Diagnosis:** ", "- **Action:** "];
    assert_alerts_documented("docs/runbook.md", "Severity: ", items);
}

#[test]
fn both_runbooks_describe_the_resolution_of_the_same_alerts() {
    let alerts_with = |path: &str, item: &str| -> Vec<String> {
        let runbook = read_repo_file(path);
        let sections = runbook.split("\n### ").filter(|section| section.contains(item));
        sections.map(|section| section.lines().next().unwrap().to_owned()).collect()
    };
    let english = alerts_with("docs/runbook.md", "- **Resolution:** ");
    assert!(!english.is_empty());
    assert_eq!(english, alerts_with("docs/zh/runbook.md", "- **恢复**"));
}

#[test]
fn alerts_that_should_page_are_the_critical_ones() {
    let critical = AlertKind::ALL.into_iter().filter(|kind| kind.severity().name() == "critical");
    let critical: BTreeSet<&str> = critical.map(|kind| kind.name()).collect();
    for (path, heading) in
        [("docs/production.md", "# Critical alerts\n"), ("docs/zh/alerts.md", "# 需要呼叫值班人员的告警\n")]
    {
        let page = read_repo_file(path);
        let section = page.split_once(heading).unwrap().1.split("\n#").next().unwrap();
        let rows = section.lines().filter(|line| line.starts_with("| ["));
        assert_eq!(rows.flat_map(code_spans).collect::<BTreeSet<_>>(), critical, "{path}");
    }
}

#[test]
fn every_alert_has_a_chinese_runbook_section() {
    let items = ["- **含义**", "- **排查**", "- **处理**"];
    assert_alerts_documented("docs/zh/runbook.md", "级别：", items);
}

/// Asserts that the runbook at `path` has one section for each alert, which starts with `severity_prefix` and
/// the alert's severity, and has each of `items`. Notifications link to these sections.
fn assert_alerts_documented(path: &str, severity_prefix: &str, items: [&str; 3]) {
    let runbook = read_repo_file(path);
    for kind in AlertKind::ALL {
        let name = kind.name();
        let section = runbook.split("\n### ").find_map(|part| part.strip_prefix(&format!("{name}\n")));
        let section = section.unwrap_or_else(|| panic!("{path} has no section for {name}"));
        let severity = format!("{severity_prefix}{}", kind.severity().name());
        assert!(section.trim_start().starts_with(&severity), "{path}, {name}: expected `{severity}`");
        // An alert with several causes has the items once for each.
        let cause_count = section.matches(items[0]).count().max(1);
        for item in items {
            assert_eq!(section.matches(item).count(), cause_count, "{path}, {name}: {item}");
        }
    }
    let sections = runbook.lines().filter(|line| line.starts_with("### ")).count();
    assert_eq!(sections, AlertKind::ALL.len(), "{path} has a section for an alert that does not exist");
}
