//! Tests that `import` reads the YAML and JSON that other DNS tools accept, even where YAML 1.2 does not.

use std::sync::Arc;

use steerdns_config::diagnostic::SourceFile;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::foreign::yaml::parse_first_document;

fn parse(text: &str) -> SourceValue {
    parse_first_document(&Arc::new(SourceFile { path: "a.yaml".into(), text: text.into() })).unwrap()
}

#[test]
fn a_quoted_list_item_may_continue_in_the_column_of_its_dash() {
    let record = parse("x:\n  values:\n  - \"aa\n  bb\"\n");

    let values = record.get("x").unwrap().get("values").unwrap().elements();
    assert_eq!(values[0].as_str(), Some("aa bb"));
}

#[test]
fn json_strings_may_contain_unprintable_characters() {
    for value in ["a\u{7f}b", "a\u{80}b", "a\u{9f}b", "a\u{ffff}b"] {
        assert_eq!(parse(&format!("{{\"Value\": \"{value}\"}}")).get_str("Value"), Some(value));
    }
}
