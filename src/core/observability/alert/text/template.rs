//! Text templates with placeholders such as `{{summary}}`.

/// Looks up the value of a placeholder by name.
pub type PlaceholderLookup<'v> = dyn Fn(&str) -> Option<String> + 'v;

/// A parsed template whose placeholder names have been validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageTemplate {
    parts: Vec<TemplatePart>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum TemplatePart {
    Text(String),
    Placeholder(String),
}

/// How placeholder values are escaped in a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyEscaping {
    /// For JSON strings.
    Json,
    /// For form fields (`application/x-www-form-urlencoded`).
    Form,
}

#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum TemplateError {
    /// `{{` without `}}`.
    #[display("`{{{{` has no closing `}}}}`")]
    Unclosed,
    /// The message omits the name, because someone may have put the secret itself between the braces.
    #[display("unknown placeholder")]
    UnknownPlaceholder(String),
    /// The rendered text is not valid JSON. Contains the parser's message.
    #[display("the rendered template is not valid JSON ({_0})")]
    InvalidJson(String),
    #[display("expected form fields (`name=value`) separated by `&`")]
    InvalidForm,
}

impl MessageTemplate {
    /// Parses a template; each placeholder must be one of `names`.
    pub fn parse(text: &str, names: &[&str]) -> Result<MessageTemplate, TemplateError> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("{{") {
            let (name, after) = after.split_once("}}").ok_or(TemplateError::Unclosed)?;
            let name = name.trim();
            if !names.contains(&name) {
                return Err(TemplateError::UnknownPlaceholder(name.to_owned()));
            }
            parts.push(TemplatePart::Text(before.to_owned()));
            parts.push(TemplatePart::Placeholder(name.to_owned()));
            rest = after;
        }
        parts.push(TemplatePart::Text(rest.to_owned()));
        Ok(MessageTemplate { parts })
    }

    pub fn has_placeholder(&self, name: &str) -> bool {
        self.parts
            .iter()
            .any(|part| matches!(part, TemplatePart::Placeholder(placeholder) if placeholder == name))
    }

    /// Replaces the placeholders with their values, without escaping.
    pub fn render(&self, values: &PlaceholderLookup<'_>) -> String {
        let part = |part: &TemplatePart| match part {
            TemplatePart::Text(text) => text.clone(),
            TemplatePart::Placeholder(name) => values(name).unwrap_or_default(),
        };
        self.parts.iter().map(part).collect()
    }

    /// Replaces the placeholders with values escaped for JSON strings. The placeholders named in `raw` are
    /// JSON themselves and are not escaped.
    pub fn render_json(&self, values: &PlaceholderLookup<'_>, raw: &[(&str, &str)]) -> String {
        self.render(&|name| {
            let value = values(name)?;
            Some(if raw.iter().any(|(other, _)| *other == name) { value } else { escape_json(&value) })
        })
    }

    pub fn render_form(&self, values: &PlaceholderLookup<'_>) -> String {
        self.render(&|name| Some(form_urlencoded::byte_serialize(values(name)?.as_bytes()).collect()))
    }

    /// Checks that this alert message template is a form body: `name=value` fields separated by `&`, each
    /// with a name.
    pub fn validate_form(&self) -> Result<(), TemplateError> {
        let is_field = |field: &str| field.find('=').is_some_and(|pos| pos > 0);
        self.render(&|_| None).split('&').all(is_field).then_some(()).ok_or(TemplateError::InvalidForm)
    }

    /// Checks that the template renders valid JSON for any values. `raw` lists the placeholders whose value
    /// is JSON, each with an example.
    pub fn validate_json(&self, raw: &[(&str, &str)]) -> Result<(), TemplateError> {
        // The sample values start with a quote, so that a placeholder outside a string or after a backslash
        // produces invalid JSON.
        let sample = |name: &str| {
            let raw = raw.iter().find(|(other, _)| *other == name).map(|(_, example)| (*example).to_owned());
            Some(raw.unwrap_or_else(|| format!("\"{name}\"\n")))
        };
        let rendered = self.render_json(&sample, raw);
        let parsed: Result<serde_json::Value, _> = serde_json::from_str(&rendered);
        parsed.map(|_| ()).map_err(|error| TemplateError::InvalidJson(error.to_string()))
    }
}

/// Escapes text for use inside a JSON string (RFC 8259 §7).
fn escape_json(text: &str) -> String {
    let quoted = serde_json::to_string(text).expect("serializing a string cannot fail");
    quoted[1..quoted.len() - 1].to_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PLACEHOLDERS: [&str; 2] = ["summary", "alerts"];
    const RAW_JSON_PLACEHOLDERS: &[(&str, &str)] = &[("alerts", "[\"a\"]")];

    fn parse_template(text: &str) -> Result<MessageTemplate, TemplateError> {
        MessageTemplate::parse(text, &PLACEHOLDERS)
    }

    #[test]
    fn placeholders_are_replaced_and_everything_else_stays() {
        let template =
            parse_template(r#"{"text": "{{summary}}: {{ summary }}", "all": {{alerts}}, "deep": {"a": {}}}"#)
                .unwrap();
        let values = |name: &str| Some(if name == "alerts" { "[]".into() } else { "a \"b\"\n".to_owned() });
        let rendered = template.render_json(&values, RAW_JSON_PLACEHOLDERS);
        assert_eq!(rendered, r#"{"text": "a \"b\"\n: a \"b\"\n", "all": [], "deep": {"a": {}}}"#);
        assert!(template.has_placeholder("alerts") && !template.has_placeholder("severity"));
        template.validate_json(RAW_JSON_PLACEHOLDERS).unwrap();
    }

    #[test]
    fn invalid_templates_and_invalid_json_are_errors() {
        assert_eq!(parse_template("{{summary").unwrap_err(), TemplateError::Unclosed);
        assert_eq!(
            parse_template("{{sumary}}").unwrap_err(),
            TemplateError::UnknownPlaceholder("sumary".into())
        );
        for broken in [
            "",
            r#"{"text": {{summary}}}"#,
            r#"{"text": "\{{summary}}"}"#,
            r#"{"text": "{{alerts}}"}"#,
            r#"{"a": 1,}"#,
        ] {
            let error = parse_template(broken).unwrap().validate_json(RAW_JSON_PLACEHOLDERS).unwrap_err();
            assert!(matches!(error, TemplateError::InvalidJson(_)), "{broken}");
        }
    }

    proptest! {
        // A validated template renders valid JSON for all values, and its strings contain exactly those
        // values.
        #[test]
        fn no_value_breaks_the_json(value in any::<String>()) {
            let template = parse_template(r#"{"text": "<{{summary}}>"}"#).unwrap();
            template.validate_json(&[]).unwrap();
            let rendered = template.render_json(&|_| Some(value.clone()), &[]);
            let parsed: serde_json::Value = serde_json::from_str(&rendered).unwrap();
            prop_assert_eq!(parsed["text"].as_str().unwrap(), format!("<{value}>"));
        }

        // No value can end its form field or start another.
        #[test]
        fn no_value_breaks_a_form(value in "[&=+% a]{0,9}|\\PC*") {
            let template = parse_template("To=%2B1&Body={{summary}}").unwrap();
            template.validate_form().unwrap();
            let rendered = template.render_form(&|_| Some(value.clone()));
            let parsed: Vec<_> = form_urlencoded::parse(rendered.as_bytes()).into_owned().collect();
            prop_assert_eq!(parsed, [("To".into(), "+1".into()), ("Body".into(), value)]);
        }

        #[test]
        fn parsing_never_panics(text in "[{} a-z\"\\\\]{0,40}|\\PC*") {
            let _ = parse_template(&text).map(|template| template.validate_json(RAW_JSON_PLACEHOLDERS));
        }
    }
}
