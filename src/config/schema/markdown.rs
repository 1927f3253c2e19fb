//! Generates docs/keys.md, the Markdown reference of all configuration keys.

use std::fmt::Write;

use super::file::{FILES, FileSchema};
use super::key::{KeyPresence, KeySchema, TableSchema, ValueType, format_toml_key};
use crate::text::wording::format_list;

const INTRODUCTION: &str = "\
# Every key of every file

This page is generated from the tables by which the program reads its files (`steerdns schema --words`). `steerdns check` reports errors in
your files, with line and remedy.

**In an editor** a JSON Schema completes, explains and checks keys while you type: `steerdns schema FILE` prints it, and the first line of a
file names it to Even Better TOML, taplo and tombi:

```sh
steerdns schema steerdns.toml >steerdns.schema.json
steerdns schema clusters.toml >zones/clusters.schema.json
steerdns schema live.example.com.toml >zones/zone.schema.json    # the same for all zones
```

```toml
#:schema ./steerdns.schema.json
listen = [\"127.0.0.1:5300\"]
```

Paths are relative to the file that names them. Durations are numbers with the units `d`, `h`, `m`, `s`, `ms`: `\"1m30s\"`. Names of your own, such as
`sin` in `[cluster.sin]`, are one label each: letters, digits, hyphens between.
";

/// The section of the reference that describes one table.
struct ReferenceSection {
    heading: String,
    table: &'static TableSchema,
}

/// Renders the reference documentation for all keys of all configuration files as Markdown.
pub fn render_reference() -> String {
    INTRODUCTION.to_owned() + &render_files(&FILES)
}

/// Renders the Markdown reference documentation for the keys of one kind of configuration file.
pub fn render_file_reference(file: &FileSchema) -> String {
    render_files(std::slice::from_ref(file)).trim_start().to_owned()
}

/// Renders the Markdown reference for the configuration `files`: a heading for each, and tables that describe
/// its keys.
fn render_files(files: &[FileSchema]) -> String {
    let files = files.iter().map(|file| {
        let mut sections = Vec::new();
        collect_table_sections(file.root, "", &mut sections);
        (file, sections)
    });
    let files: Vec<_> = files.collect();
    let mut all_sections: Vec<&ReferenceSection> = Vec::new();
    let mut markdown = String::new();
    for (file, sections) in &files {
        // A table shared by several files is described only under the first.
        let new_sections: Vec<&ReferenceSection> =
            sections.iter().filter(|section| find_section(&all_sections, section.table).is_none()).collect();
        all_sections.extend(&new_sections);
        append_line(&mut markdown, format_args!("\n## `{}`\n\n{}", file.name, file.description));
        render_key_table(&mut markdown, file.root, &all_sections);
        for section in new_sections {
            append_line(&mut markdown, format_args!("\n### `{}`", section.heading));
            render_key_table(&mut markdown, section.table, &all_sections);
        }
    }
    markdown
}

/// Returns the section of the configuration reference that documents the TOML table `table`, comparing
/// schemas by pointer.
fn find_section<'s>(
    sections: &[&'s ReferenceSection],
    table: &'static TableSchema,
) -> Option<&'s ReferenceSection> {
    sections.iter().find(|section| std::ptr::eq(section.table, table)).copied()
}

/// Appends the formatted `args` and a newline to `markdown`.
fn append_line(markdown: &mut String, args: std::fmt::Arguments<'_>) {
    writeln!(markdown, "{args}").expect("a String takes all");
}

/// Appends to `sections` one section of the configuration reference for each TOML table nested under `table`,
/// in key order. `path` is the dotted path of `table`.
fn collect_table_sections(table: &'static TableSchema, path: &str, sections: &mut Vec<ReferenceSection>) {
    for key in table.keys {
        collect_value_sections(&key.value_type, &join_key_path(path, key.name), false, sections);
    }
}

/// Appends to `sections` one section of the configuration reference for each TOML table within the value at
/// the dotted `path`. Tables in a list get a `[[path]]` heading.
fn collect_value_sections(
    value_type: &'static ValueType,
    path: &str,
    is_in_list: bool,
    sections: &mut Vec<ReferenceSection>,
) {
    match value_type {
        ValueType::Table(table) if !sections.iter().any(|section| std::ptr::eq(section.table, *table)) => {
            let heading = if is_in_list { format!("[[{path}]]") } else { format!("[{path}]") };
            sections.push(ReferenceSection { heading, table });
            collect_table_sections(table, path, sections);
        }
        ValueType::Map(name, element) => {
            collect_value_sections(element, &join_key_path(path, name), false, sections)
        }
        ValueType::List(element) | ValueType::NonEmptyList(element) => {
            collect_value_sections(element, path, true, sections)
        }
        ValueType::AnyOf(value_types) => value_types
            .iter()
            .for_each(|value_type| collect_value_sections(value_type, path, is_in_list, sections)),
        _ => {}
    }
}

/// Appends `key` to a dotted TOML path, quoting it if necessary.
fn join_key_path(path: &str, key: &str) -> String {
    let key = format_toml_key(key);
    if path.is_empty() { key } else { format!("{path}.{key}") }
}

/// Appends a Markdown table that documents the keys of the TOML table `table`. Keys that hold nested tables
/// link to their entries in `sections`.
fn render_key_table(markdown: &mut String, table: &'static TableSchema, sections: &[&ReferenceSection]) {
    if let Some(extended) = table.extends.and_then(|extended| find_section(sections, extended)) {
        let (heading, anchor) = (&extended.heading, heading_anchor(&extended.heading));
        append_line(
            markdown,
            format_args!(
                "\nThe keys of [`{heading}`](#{anchor}) may also be written here, instead of a name."
            ),
        );
    }
    append_line(markdown, format_args!("\n| key | value | default | |\n| --- | --- | --- | --- |"));
    for key in table.keys {
        let kinds = format_kinds(table, key);
        let cells = [
            format_type_with_link(&key.value_type, sections),
            format_default(key),
            format!("{kinds}{}", key.description),
        ];
        let [allowed, default, description] = cells.map(|cell| cell.replace('|', "\\|"));
        append_line(markdown, format_args!("| `{}` | {allowed} | {default} | {description} |", key.name));
    }
}

/// Formats a Markdown prefix such as `*http, https:*` that lists the values of the table's `kind` that allow
/// `key`, or those that do not if that list is shorter. Returns an empty string if the key is unrestricted.
fn format_kinds(table: &TableSchema, key: &KeySchema) -> String {
    let keywords = table.keys.iter().find_map(|key| match key.value_type {
        ValueType::Enum(keywords) if key.name == "kind" => Some(keywords),
        _ => None,
    });
    let others: Vec<&str> =
        keywords.unwrap_or_default().iter().filter(|keyword| !key.kinds.contains(keyword)).copied().collect();
    match key.kinds {
        [] => String::new(),
        kinds if kinds.len() <= others.len() => format!("*{}:* ", kinds.join(", ")),
        _ => format!("*not {}:* ", others.join(", ")),
    }
}

/// Formats a key's cell in the "default" column of the configuration reference: its default value, or whether
/// it is required.
fn format_default(key: &KeySchema) -> String {
    match key.presence {
        KeyPresence::Required => "**required**".into(),
        KeyPresence::RequiredUnless(others) => format!("required without {}", format_list(others, "or")),
        KeyPresence::HasDefault(default) => format!("`{}`", key.value_type.format_toml_value(default)),
        KeyPresence::Optional => String::new(),
    }
}

/// Describes a key's allowed values in Markdown for the configuration reference. If they include a TOML
/// table, links to the one of `sections` that documents it.
fn format_type_with_link(value_type: &'static ValueType, sections: &[&ReferenceSection]) -> String {
    match find_nested_table(value_type).and_then(|table| find_section(sections, table)) {
        Some(section) => {
            value_type.describe().replace("table", &format!("[table](#{})", heading_anchor(&section.heading)))
        }
        None => value_type.describe(),
    }
}

/// Returns the first table schema in `value_type`, searching through lists, maps and alternatives.
fn find_nested_table(value_type: &'static ValueType) -> Option<&'static TableSchema> {
    match value_type {
        ValueType::Table(table) => Some(table),
        ValueType::List(element) | ValueType::NonEmptyList(element) | ValueType::Map(_, element) => {
            find_nested_table(element)
        }
        ValueType::AnyOf(value_types) => value_types.iter().find_map(find_nested_table),
        _ => None,
    }
}

/// Returns the anchor that Git hosts and mdBook generate for a heading.
fn heading_anchor(heading: &str) -> String {
    heading.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect::<String>().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_reference_lists_all_keys_and_has_no_dangling_links() {
        for file in &FILES {
            let part = render_file_reference(file);
            assert!(part.starts_with(&format!("## `{}`", file.name)), "{part}");
            assert!(file.root.keys.iter().all(|key| part.contains(&format!("| `{}` |", key.name))));
            for link in part.split("](#").skip(1).map(|rest| rest.split(')').next().unwrap()) {
                let headings = part.lines().filter_map(|line| line.strip_prefix("### "));
                assert!(
                    headings.map(heading_anchor).any(|anchor| anchor == link),
                    "#{link} leads out of {}",
                    file.name
                );
            }
        }
    }
}
