//! `body` and `expect` of a receiver: what it is sent, and what it must answer.

use crate::files::clusters::checks::expect::json;
use crate::files::document::{Table, Value};
use crate::files::issue::Issue;
use crate::files::text::words::{listed, nearest, shown};
use crate::insight::alert::message::{PLACEHOLDERS, RAW_JSON_PLACEHOLDERS, WEBHOOK_BODY};
use crate::insight::alert::receiver::DeliveryCriteria;
use crate::insight::alert::template::{BodyEscaping, MessageTemplate, TemplateError};

/// The longest `body`, in octets. Those that operators write are far shorter.
const BODY_OCTETS_MAX: usize = 64 * 1024;

/// A body that steerdns brings along.
pub(super) fn preset(text: &str) -> MessageTemplate {
    MessageTemplate::parse(text, &PLACEHOLDERS).expect("a test parses every preset")
}

/// The template in `body`, which must be JSON, or the default.
pub(super) fn json_body(value: Option<&Value<'_>>, issues: &mut Vec<Issue>) -> Option<MessageTemplate> {
    let Some(value) = value else { return Some(preset(WEBHOOK_BODY)) };
    let parsed = MessageTemplate::parse(text(value, issues)?, &PLACEHOLDERS);
    let parsed =
        parsed.and_then(|template| template.validate_json(&RAW_JSON_PLACEHOLDERS).map(|()| template));
    parsed.map_err(|wrong| issues.push(wrong_template(value, &wrong, &PLACEHOLDERS))).ok()
}

/// The template in `body` beside the content type of forms. JSON stays JSON there, as `curl -d` sends it.
pub(super) fn form_body(
    value: &Value<'_>,
    issues: &mut Vec<Issue>,
) -> Option<(MessageTemplate, BodyEscaping)> {
    let text = text(value, issues)?;
    let parsed = |text| MessageTemplate::parse(text, &PLACEHOLDERS);
    if let Some(template) =
        parsed(text).ok().filter(|template| template.validate_json(&RAW_JSON_PLACEHOLDERS).is_ok())
    {
        return Some((template, BodyEscaping::Json));
    }
    // A form has no line breaks, but a long one is written on several lines.
    let text: String = text.lines().map(str::trim).collect();
    let form = MessageTemplate::parse(&text, &PLACEHOLDERS)
        .and_then(|template| template.validate_form().map(|()| template));
    let form = form.map_err(|wrong| issues.push(wrong_template(value, &wrong, &PLACEHOLDERS))).ok()?;
    if text.split("=+").skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_digit())) {
        let issue = Issue::warning(value.at.clone(), "`body`: in a form, the `+` before a number is a blank");
        issues.push(issue.remedy("write it `%2B`"));
    }
    Some((form, BodyEscaping::Form))
}

/// The text of `body`. Unlike other strings, it may have line breaks.
fn text<'d>(value: &Value<'d>, issues: &mut Vec<Issue>) -> Option<&'d str> {
    let Some(text) = value.as_text() else {
        value.text(issues);
        return None;
    };
    if text.len() > BODY_OCTETS_MAX {
        let what = format!("`body` is longer than {} KiB", BODY_OCTETS_MAX / 1024);
        issues.push(Issue::error(value.at.clone(), what));
        return None;
    }
    Some(text)
}

/// The error for a template in `value`, whose placeholders may be `names`.
pub(super) fn wrong_template(value: &Value<'_>, wrong: &TemplateError, names: &[&str]) -> Issue {
    let issue = Issue::error(value.at.clone(), format!("`{}`: {wrong}", shown(value.key)));
    match wrong {
        TemplateError::UnknownPlaceholder(name) => match nearest(name, names.iter().copied()) {
            Some(near) => issue.remedy(format!("there is `{near}`")),
            None => issue.remedy(format!("there is {}", listed(names, "and"))),
        },
        TemplateError::InvalidJson(_) if value.as_text().is_some_and(|text| text.contains("={{") && !text.contains('"')) => {
            issue.remedy("a form needs `headers = { Content-Type = \"application/x-www-form-urlencoded\" }`")
        }
        TemplateError::InvalidJson(_) => issue.remedy(
            "texts stand between quotes, `\"{{summary}}\"`; `{{alerts}}`, `{{count}}` and `{{firing}}` do not",
        ),
        TemplateError::InvalidForm => issue.remedy("e.g. `\"To=%2B15550100&Body={{summary}}\"`"),
        TemplateError::Unclosed => issue,
    }
}

/// `expect`, whose `status` the caller has read.
pub(super) fn expect(
    mut table: Table<'_>,
    status: Vec<(u16, u16)>,
    issues: &mut Vec<Issue>,
) -> DeliveryCriteria {
    let body = table.take("body").and_then(|value| value.filled(issues)).map(String::from);
    let json = table.take("json").map(|value| json(&value, issues)).unwrap_or_default();
    table.finish(issues);
    DeliveryCriteria { status, body, json }
}
