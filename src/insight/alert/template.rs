//! Templates: texts with placeholders such as `{{summary}}`.

use std::fmt;

/// The values of placeholders, by name.
pub type Values<'v> = dyn Fn(&str) -> Option<String> + 'v;

/// A text with placeholders, whose names are valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Hole(String),
}

/// How the values of placeholders are escaped in a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escaping {
    /// For the strings of JSON.
    Json,
    /// For the fields of a form, `application/x-www-form-urlencoded`.
    Form,
}

/// Why a text is not a valid template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wrong {
    /// `{{` without `}}`.
    Open,
    /// An unknown placeholder.
    Unknown(String),
    /// The filled text is not JSON; the parser's message.
    NoJson(String),
    /// The filled text is not a form.
    NoForm,
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wrong::Open => f.write_str("a `{{` has no closing `}}`"),
            // The unknown name is not shown: somebody may have written the secret itself between the braces.
            Wrong::Unknown(_) => f.write_str("there is no such placeholder"),
            Wrong::NoJson(why) => write!(f, "with its placeholders filled in it is not JSON: {why}"),
            Wrong::NoForm => f.write_str("it is not a form: `name=value`, with `&` between the fields"),
        }
    }
}

impl Template {
    /// Parses a template; each placeholder must be one of `names`.
    pub fn parse(text: &str, names: &[&str]) -> Result<Template, Wrong> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, behind)) = rest.split_once("{{") {
            let (name, behind) = behind.split_once("}}").ok_or(Wrong::Open)?;
            let name = name.trim();
            if !names.contains(&name) {
                return Err(Wrong::Unknown(name.to_owned()));
            }
            parts.push(Part::Text(before.to_owned()));
            parts.push(Part::Hole(name.to_owned()));
            rest = behind;
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Template { parts })
    }

    /// Whether the template has this placeholder.
    pub fn has(&self, name: &str) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Hole(hole) if hole == name))
    }

    /// The text with placeholders replaced by their plain values.
    pub fn filled(&self, values: &Values<'_>) -> String {
        let part = |part: &Part| match part {
            Part::Text(text) => text.clone(),
            Part::Hole(name) => values(name).unwrap_or_default(),
        };
        self.parts.iter().map(part).collect()
    }

    /// The text with placeholders replaced by values that are escaped for JSON strings, except those in `raw`, which are JSON themselves.
    pub fn filled_json(&self, values: &Values<'_>, raw: &[(&str, &str)]) -> String {
        self.filled(&|name| {
            let value = values(name)?;
            Some(if raw.iter().any(|(other, _)| *other == name) { value } else { escaped(&value) })
        })
    }

    /// The text with placeholders replaced by values that are escaped for the fields of a form.
    pub fn filled_form(&self, values: &Values<'_>) -> String {
        self.filled(&|name| Some(form_urlencoded::byte_serialize(values(name)?.as_bytes()).collect()))
    }

    /// Checks that each field of a form has a name.
    pub fn check_form(&self) -> Result<(), Wrong> {
        let is_field = |field: &str| field.find('=').is_some_and(|at| at > 0);
        self.filled(&|_| None).split('&').all(is_field).then_some(()).ok_or(Wrong::NoForm)
    }

    /// Checks that the text is JSON whatever its values are. Each placeholder in `raw` has an example value.
    pub fn check_json(&self, raw: &[(&str, &str)]) -> Result<(), Wrong> {
        // The sample values begin with a quote, so that a placeholder outside of a string or after a backslash makes invalid JSON.
        let sample = |name: &str| {
            let raw = raw.iter().find(|(other, _)| *other == name).map(|(_, example)| (*example).to_owned());
            Some(raw.unwrap_or_else(|| format!("\"{name}\"\n")))
        };
        let filled = self.filled_json(&sample, raw);
        let read: Result<serde_json::Value, _> = serde_json::from_str(&filled);
        read.map(|_| ()).map_err(|error| Wrong::NoJson(error.to_string()))
    }
}

/// Escapes a text for a JSON string (RFC 8259 §7).
fn escaped(text: &str) -> String {
    let quoted = serde_json::to_string(text).expect("a string is always JSON");
    quoted[1..quoted.len() - 1].to_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NAMES: [&str; 2] = ["summary", "alerts"];
    const RAW: &[(&str, &str)] = &[("alerts", "[\"a\"]")];

    fn parsed(text: &str) -> Result<Template, Wrong> {
        Template::parse(text, &NAMES)
    }

    #[test]
    fn placeholders_are_replaced_and_everything_else_stays() {
        let template =
            parsed(r#"{"text": "{{summary}}: {{ summary }}", "all": {{alerts}}, "deep": {"a": {}}}"#)
                .unwrap();
        let values = |name: &str| Some(if name == "alerts" { "[]".into() } else { "a \"b\"\n".to_owned() });
        let filled = template.filled_json(&values, RAW);
        assert_eq!(filled, r#"{"text": "a \"b\"\n: a \"b\"\n", "all": [], "deep": {"a": {}}}"#);
        assert!(template.has("alerts") && !template.has("severity"));
        template.check_json(RAW).unwrap();
    }

    #[test]
    fn invalid_templates_and_invalid_json_are_errors() {
        assert_eq!(parsed("{{summary").unwrap_err(), Wrong::Open);
        assert_eq!(parsed("{{sumary}}").unwrap_err(), Wrong::Unknown("sumary".into()));
        for broken in [
            "",
            r#"{"text": {{summary}}}"#,
            r#"{"text": "\{{summary}}"}"#,
            r#"{"text": "{{alerts}}"}"#,
            r#"{"a": 1,}"#,
        ] {
            let wrong = parsed(broken).unwrap().check_json(RAW).unwrap_err();
            assert!(matches!(wrong, Wrong::NoJson(_)), "{broken}");
        }
    }

    proptest! {
        // A checked template yields JSON for all values, and its strings contain exactly those values.
        #[test]
        fn no_value_breaks_the_json(value in any::<String>()) {
            let template = parsed(r#"{"text": "<{{summary}}>"}"#).unwrap();
            template.check_json(&[]).unwrap();
            let filled = template.filled_json(&|_| Some(value.clone()), &[]);
            let read: serde_json::Value = serde_json::from_str(&filled).unwrap();
            prop_assert_eq!(read["text"].as_str().unwrap(), format!("<{value}>"));
        }

        // No value ends its field of a form, or begins another.
        #[test]
        fn no_value_breaks_a_form(value in "[&=+% a]{0,9}|\\PC*") {
            let template = parsed("To=%2B1&Body={{summary}}").unwrap();
            template.check_form().unwrap();
            let filled = template.filled_form(&|_| Some(value.clone()));
            let read: Vec<_> = form_urlencoded::parse(filled.as_bytes()).into_owned().collect();
            prop_assert_eq!(read, [("To".into(), "+1".into()), ("Body".into(), value)]);
        }

        #[test]
        fn reading_never_panics(text in "[{} a-z\"\\\\]{0,40}|\\PC*") {
            let _ = parsed(&text).map(|template| template.check_json(RAW));
        }
    }
}
