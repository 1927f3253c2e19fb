//! Parses a receiver's `body` and `expect`: the payload template and the required response.

use crate::clusters::checks::expect::parse_json_expectations;
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, TableReader};
use crate::text::wording::{closest_match, format_value};
use steerdns_core::base::text::format_list;
use steerdns_core::observability::alert::delivery::receiver::DeliveryCriteria;
use steerdns_core::observability::alert::text::message::{PLACEHOLDERS, RAW_JSON_PLACEHOLDERS, WEBHOOK_BODY};
use steerdns_core::observability::alert::text::template::{BodyEscaping, MessageTemplate, TemplateError};

/// Maximum length of `body`, in bytes. Real templates are far shorter.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// What the `body` of a webhook or a program may contain.
pub(crate) struct BodyTemplateSpec {
    /// The allowed placeholders.
    pub(crate) placeholders: &'static [&'static str],
    /// The placeholders whose value is itself JSON, each with an example.
    pub(crate) raw_json: &'static [(&'static str, &'static str)],
    /// The template that applies if `body` is not set.
    pub(crate) default: &'static str,
    /// The hint for a template that does not render valid JSON.
    pub(crate) quoting_hint: &'static str,
}

/// What the `body` of an alert receiver may contain.
pub(super) const ALERT_BODY: BodyTemplateSpec = BodyTemplateSpec {
    placeholders: &PLACEHOLDERS,
    raw_json: &RAW_JSON_PLACEHOLDERS,
    default: WEBHOOK_BODY,
    quoting_hint: "put quotes around text placeholders, as in `\"{{summary}}\"`; leave `{{alerts}}`, \
                   `{{count}}` and `{{firing}}` unquoted",
};

/// Panics if the template is invalid.
pub(super) fn builtin_template(text: &str) -> MessageTemplate {
    MessageTemplate::parse(text, &PLACEHOLDERS).expect("built-in templates are valid")
}

/// Uses the default of `spec` if `value` is `None`.
pub(super) fn parse_json_body(
    value: Option<&ConfigValue<'_>>,
    spec: &BodyTemplateSpec,
) -> Option<MessageTemplate> {
    let Some(value) = value else {
        return Some(
            MessageTemplate::parse(spec.default, spec.placeholders).expect("default bodies are valid"),
        );
    };
    let parsed = MessageTemplate::parse(parse_body_text(value)?, spec.placeholders);
    let parsed = parsed.and_then(|template| template.validate_json(spec.raw_json).map(|()| template));
    let report = |error: TemplateError| {
        let diagnostic = template_diagnostic(value, &error, spec.placeholders);
        let needs_hint = diagnostic.hint.is_none() && matches!(error, TemplateError::InvalidJson(_));
        value.report(if needs_hint { diagnostic.with_hint(spec.quoting_hint) } else { diagnostic });
    };
    parsed.map_err(report).ok()
}

/// Also returns the escaping for the placeholders. A JSON template stays JSON, as with `curl -d`.
pub(super) fn parse_form_body(
    value: &ConfigValue<'_>,
    spec: &BodyTemplateSpec,
) -> Option<(MessageTemplate, BodyEscaping)> {
    let text = parse_body_text(value)?;
    let parsed = |text| MessageTemplate::parse(text, spec.placeholders);
    if let Some(template) = parsed(text).ok().filter(|template| template.validate_json(spec.raw_json).is_ok())
    {
        return Some((template, BodyEscaping::Json));
    }
    // A form has no line breaks, but a long one may be split across lines in the file.
    let text: String = text.lines().map(str::trim).collect();
    let form = MessageTemplate::parse(&text, spec.placeholders)
        .and_then(|template| template.validate_form().map(|()| template));
    let form =
        form.map_err(|error| value.report(template_diagnostic(value, &error, spec.placeholders))).ok()?;
    if text.split("=+").skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_digit())) {
        let diagnostic = Diagnostic::warning(
            value.span.clone(),
            "`body` contains a `+` before a number, but `+` is decoded as a space in form data",
        );
        value.report(diagnostic.with_hint("encode the plus sign as `%2B`"));
    }
    Some((form, BodyEscaping::Form))
}

/// Unlike other strings, the body may contain line breaks.
fn parse_body_text<'d>(value: &ConfigValue<'d>) -> Option<&'d str> {
    let Some(text) = value.as_str() else {
        value.parse_string();
        return None;
    };
    if text.len() > BODY_BYTES_MAX {
        let message = format!("`body` exceeds the maximum size of {} KiB", BODY_BYTES_MAX / 1024);
        value.report(Diagnostic::error(value.span.clone(), message));
        return None;
    }
    Some(text)
}

pub(super) fn template_diagnostic(
    value: &ConfigValue<'_>,
    error: &TemplateError,
    names: &[&str],
) -> Diagnostic {
    let diagnostic =
        Diagnostic::error(value.span.clone(), format!("invalid `{}`: {error}", format_value(value.key)));
    match error {
        TemplateError::UnknownPlaceholder(name) => match closest_match(name, names.iter().copied()) {
            Some(suggestion) => diagnostic.with_hint(format!("did you mean `{suggestion}`?")),
            None => diagnostic.with_hint(format!("valid placeholders: {}", format_list(names, "and"))),
        },
        TemplateError::InvalidJson(_)
            if value.as_str().is_some_and(|text| text.contains("={{") && !text.contains('"')) =>
        {
            diagnostic.with_hint(
                "to send a form, set `headers = { Content-Type = \"application/x-www-form-urlencoded\" }`",
            )
        }
        TemplateError::InvalidForm => {
            diagnostic.with_hint("for example, `\"To=%2B15550100&Body={{summary}}\"`")
        }
        TemplateError::InvalidJson(_) | TemplateError::Unclosed => diagnostic,
    }
}

/// `status` holds the accepted status code ranges, which the caller has already parsed.
pub(super) fn parse_expected_response(
    mut table: TableReader<'_>,
    status: Vec<(u16, u16)>,
) -> DeliveryCriteria {
    let body = table.take("body").and_then(|value| value.parse_non_empty_string()).map(String::from);
    let json = table.take("json").map(|value| parse_json_expectations(&value)).unwrap_or_default();
    table.finish();
    DeliveryCriteria { status, body, json }
}
