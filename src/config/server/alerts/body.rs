//! Parses a receiver's `body` and `expect`: the payload template and the required response.

use crate::clusters::checks::expect::parse_json_expectations;
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, TableReader};
use crate::text::wording::{closest_match, format_list, format_value};
use steerdns_core::observability::alert::message::{PLACEHOLDERS, RAW_JSON_PLACEHOLDERS, WEBHOOK_BODY};
use steerdns_core::observability::alert::receiver::DeliveryCriteria;
use steerdns_core::observability::alert::template::{BodyEscaping, MessageTemplate, TemplateError};

/// Maximum length of `body`, in bytes. Real templates are far shorter.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// Parses a built-in template for the body of an alert webhook request, such as Slack's. Panics if it is
/// invalid.
pub(super) fn builtin_template(text: &str) -> MessageTemplate {
    MessageTemplate::parse(text, &PLACEHOLDERS).expect("built-in templates are valid")
}

/// Parses an alert webhook's `body` setting as a JSON template with placeholders. Returns the default body if
/// `value` is `None`.
pub(super) fn parse_json_body(
    value: Option<&ConfigValue<'_>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<MessageTemplate> {
    let Some(value) = value else { return Some(builtin_template(WEBHOOK_BODY)) };
    let parsed = MessageTemplate::parse(parse_body_text(value, diagnostics)?, &PLACEHOLDERS);
    let parsed =
        parsed.and_then(|template| template.validate_json(&RAW_JSON_PLACEHOLDERS).map(|()| template));
    parsed.map_err(|error| diagnostics.push(template_diagnostic(value, &error, &PLACEHOLDERS))).ok()
}

/// Parses `body` for a receiver with the form content type. A JSON template stays JSON, as with `curl -d`.
pub(super) fn parse_form_body(
    value: &ConfigValue<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<(MessageTemplate, BodyEscaping)> {
    let text = parse_body_text(value, diagnostics)?;
    let parsed = |text| MessageTemplate::parse(text, &PLACEHOLDERS);
    if let Some(template) =
        parsed(text).ok().filter(|template| template.validate_json(&RAW_JSON_PLACEHOLDERS).is_ok())
    {
        return Some((template, BodyEscaping::Json));
    }
    // A form has no line breaks, but a long one may be split across lines in the file.
    let text: String = text.lines().map(str::trim).collect();
    let form = MessageTemplate::parse(&text, &PLACEHOLDERS)
        .and_then(|template| template.validate_form().map(|()| template));
    let form =
        form.map_err(|error| diagnostics.push(template_diagnostic(value, &error, &PLACEHOLDERS))).ok()?;
    if text.split("=+").skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_digit())) {
        let diagnostic = Diagnostic::warning(
            value.span.clone(),
            "`body` contains a `+` before a number; in form data, `+` is decoded as a space",
        );
        diagnostics.push(diagnostic.with_hint("encode the plus sign as `%2B`"));
    }
    Some((form, BodyEscaping::Form))
}

/// Returns the text of an alert webhook's `body` setting, or reports that it is not a string or is too long.
/// Unlike other strings, it may contain line breaks.
fn parse_body_text<'d>(value: &ConfigValue<'d>, diagnostics: &mut Vec<Diagnostic>) -> Option<&'d str> {
    let Some(text) = value.as_str() else {
        value.parse_string(diagnostics);
        return None;
    };
    if text.len() > BODY_BYTES_MAX {
        let message = format!("`body` exceeds the maximum size of {} KiB", BODY_BYTES_MAX / 1024);
        diagnostics.push(Diagnostic::error(value.span.clone(), message));
        return None;
    }
    Some(text)
}

/// Builds the diagnostic for an invalid template in `value`. `names` lists the allowed placeholders.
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
        TemplateError::InvalidJson(_) => diagnostic.with_hint(
            "put quotes around text placeholders, as in `\"{{summary}}\"`; leave `{{alerts}}`, \
             `{{count}}` and `{{firing}}` unquoted",
        ),
        TemplateError::InvalidForm => {
            diagnostic.with_hint("for example, `\"To=%2B15550100&Body={{summary}}\"`")
        }
        TemplateError::Unclosed => diagnostic,
    }
}

/// Parses an alert receiver's `expect` table, which says what HTTP response counts as a successful delivery.
/// `status` holds the accepted status code ranges, which the caller has already parsed.
pub(super) fn parse_expected_response(
    mut table: TableReader<'_>,
    status: Vec<(u16, u16)>,
    diagnostics: &mut Vec<Diagnostic>,
) -> DeliveryCriteria {
    let body =
        table.take("body").and_then(|value| value.parse_non_empty_string(diagnostics)).map(String::from);
    let json =
        table.take("json").map(|value| parse_json_expectations(&value, diagnostics)).unwrap_or_default();
    table.finish(diagnostics);
    DeliveryCriteria { status, body, json }
}
