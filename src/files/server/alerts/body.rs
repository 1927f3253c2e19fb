//! `body` and `expect` of a receiver: what it is sent, and what it must answer.

use crate::files::clusters::checks::expect::json;
use crate::files::document::{Table, Value};
use crate::files::issue::Issue;
use crate::files::text::words::{listed, nearest, shown};
use crate::insight::alert::message::{NAMES, RAW, WEBHOOK};
use crate::insight::alert::receiver::Acceptance;
use crate::insight::alert::template::{Escaping, Template, Wrong};

/// The longest `body`, in octets. Those that operators write are far shorter.
const BODY_OCTETS_MAX: usize = 64 * 1024;

/// A body that steerdns brings along.
pub(super) fn preset(text: &str) -> Template {
    Template::parse(text, &NAMES).expect("a test parses every preset")
}

/// The template in `body`, which must be JSON, or the default.
pub(super) fn json_body(value: Option<&Value<'_>>, issues: &mut Vec<Issue>) -> Option<Template> {
    let Some(value) = value else { return Some(preset(WEBHOOK)) };
    let parsed = Template::parse(text(value, issues)?, &NAMES);
    let parsed = parsed.and_then(|template| template.check_json(&RAW).map(|()| template));
    parsed.map_err(|wrong| issues.push(wrong_template(value, &wrong, &NAMES))).ok()
}

/// The template in `body` beside the content type of forms. JSON stays JSON there, as `curl -d` sends it.
pub(super) fn form_body(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<(Template, Escaping)> {
    let text = text(value, issues)?;
    let parsed = |text| Template::parse(text, &NAMES);
    if let Some(template) = parsed(text).ok().filter(|template| template.check_json(&RAW).is_ok()) {
        return Some((template, Escaping::Json));
    }
    // A form has no line breaks, but a long one is written on several lines.
    let text: String = text.lines().map(str::trim).collect();
    let form = Template::parse(&text, &NAMES).and_then(|template| template.check_form().map(|()| template));
    let form = form.map_err(|wrong| issues.push(wrong_template(value, &wrong, &NAMES))).ok()?;
    if text.split("=+").skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_digit())) {
        let issue = Issue::warning(value.at.clone(), "`body`: in a form, the `+` before a number is a blank");
        issues.push(issue.remedy("write it `%2B`"));
    }
    Some((form, Escaping::Form))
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
pub(super) fn wrong_template(value: &Value<'_>, wrong: &Wrong, names: &[&str]) -> Issue {
    let issue = Issue::error(value.at.clone(), format!("`{}`: {wrong}", shown(value.key)));
    match wrong {
        Wrong::Unknown(name) => match nearest(name, names.iter().copied()) {
            Some(near) => issue.remedy(format!("there is `{near}`")),
            None => issue.remedy(format!("there is {}", listed(names, "and"))),
        },
        Wrong::NoJson(_) if value.as_text().is_some_and(|text| text.contains("={{") && !text.contains('"')) => {
            issue.remedy("a form needs `headers = { Content-Type = \"application/x-www-form-urlencoded\" }`")
        }
        Wrong::NoJson(_) => issue.remedy(
            "texts stand between quotes, `\"{{summary}}\"`; `{{alerts}}`, `{{count}}` and `{{firing}}` do not",
        ),
        Wrong::NoForm => issue.remedy("e.g. `\"To=%2B15550100&Body={{summary}}\"`"),
        Wrong::Open => issue,
    }
}

/// `expect`, whose `status` the caller has read.
pub(super) fn expect(mut table: Table<'_>, status: Vec<(u16, u16)>, issues: &mut Vec<Issue>) -> Acceptance {
    let body = table.take("body").and_then(|value| value.filled(issues)).map(String::from);
    let json = table.take("json").map(|value| json(&value, issues)).unwrap_or_default();
    table.finish(issues);
    Acceptance { status, body, json }
}
