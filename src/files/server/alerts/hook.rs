//! Receivers of HTTP requests: URL, headers and authentication.

use std::net::{IpAddr, Ipv6Addr};

use super::body::{expect, form_body, json_body, preset, wrong_template};
use super::robot::robot;
use super::written::{Content, Url, Word, WrittenWay};
use crate::files::clusters::checks::expect::{range, statuses};
use crate::files::document::{Table, Value};
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::insight::alert::message::{PAGERDUTY_BODY, SLACK_BODY, TOKEN_PLACEHOLDER};
use crate::insight::alert::template::{BodyEscaping, MessageTemplate};

/// The content type with which placeholders are escaped for a form.
const FORM: &str = "application/x-www-form-urlencoded";

pub(super) fn hook(
    table: &mut Table<'_>,
    word: Word,
    token_file: Option<&Value<'_>>,
    issues: &mut Vec<Issue>,
) -> Option<WrittenWay> {
    let value = if word == Word::PagerDuty { table.take("url") } else { table.need("url", issues) };
    let url = match value {
        Some(value) => value.filled(issues).and_then(|text| url_of(text, &value, issues)),
        None if word == Word::PagerDuty => Some(table.usual("url", |url| parts(url).ok())),
        None => None,
    };
    let mut headers = table.take("headers").map(|value| headers(&value, issues)).unwrap_or_default();
    let has_authorization = headers.iter().any(|(name, _)| name == "authorization");
    let user = (word == Word::Webhook).then(|| table.take("user")).flatten();
    let user = user.and_then(|value| basic_user(&value, has_authorization, issues));
    let expect = table.table("expect", "`expect`", issues).map(|mut table| {
        let status = table.take("status").map(|value| statuses(&value, issues));
        let status = status.unwrap_or_else(|| table.usual("status", |usual| Some(vec![range(usual)?])));
        expect(table, status, issues)
    });
    let content = content(table, word, &headers, issues);
    let (url, content) = (url?, content?);
    if !url.is_tls && !is_here(&url.host) {
        if let Some(file) = token_file {
            let issue = Issue::error(file.key_at.clone(), "a token is not sent without TLS");
            issues.push(issue.remedy("write `https://` in `url`, or leave `token_file` out"));
        } else if let Content::Robot(_, Some(file)) = &content {
            // A robot's signature covers only a timestamp, so an eavesdropper could post any text with it for an hour.
            let issue = Issue::error(file.at.clone(), "a signature is not sent without TLS");
            issues.push(issue.remedy("write `https://` in `url`"));
        }
    }
    let body = if let Content::Body(body, _) = &content { Some(body) } else { None };
    let templates = body.into_iter().chain(headers.iter().map(|(_, value)| value)).chain([&url.path]);
    let is_used =
        templates.into_iter().any(|template| template.has_placeholder(TOKEN_PLACEHOLDER)) || user.is_some();
    match token_file {
        None if is_used => table.missing("token_file", issues),
        Some(file) if !is_used && matches!(content, Content::Robot(..)) => {
            let issue = Issue::error(file.key_at.clone(), "the token is used nowhere");
            issues.push(issue.remedy("write `{{token}}` in its place in `url`"));
        }
        Some(file) if !is_used && has_authorization => {
            let issue = Issue::error(file.key_at.clone(), "the token is used nowhere");
            issues.push(issue.remedy("write `{{token}}` in a header, in the body or in the URL"));
        }
        Some(_) if !is_used => {
            headers.push(("authorization".into(), text_with_token("Bearer {{token}}")));
        }
        _ => {}
    }
    Some(WrittenWay::Hook { url, headers, user, expect, content })
}

/// What the requests to a kind of receiver contain.
fn content(
    table: &mut Table<'_>,
    word: Word,
    headers: &[(String, MessageTemplate)],
    issues: &mut Vec<Issue>,
) -> Option<Content> {
    let is_form = |(name, value): &(String, MessageTemplate)| {
        let value = value.render(&|_| None);
        name == "content-type"
            && value.split(';').next().is_some_and(|own| own.trim().eq_ignore_ascii_case(FORM))
    };
    let (body, escaping) = match word {
        Word::Webhook => match table.take("body") {
            Some(value) if headers.iter().any(is_form) => form_body(&value, issues)?,
            value => (json_body(value.as_ref(), issues)?, BodyEscaping::Json),
        },
        Word::Slack => (preset(SLACK_BODY), BodyEscaping::Json),
        Word::PagerDuty => (preset(PAGERDUTY_BODY), BodyEscaping::Json),
        Word::Robot(messenger) => {
            let (robot, secret_file) = robot(table, messenger, issues);
            return Some(Content::Robot(robot, secret_file));
        }
        Word::Alertmanager | Word::Exec | Word::Email => return Some(Content::Alerts),
    };
    Some(Content::Body(body, escaping))
}

/// The user of Basic authentication (RFC 7617 §2).
fn basic_user(value: &Value<'_>, has_authorization: bool, issues: &mut Vec<Issue>) -> Option<String> {
    let user = value.filled(issues)?;
    if user.contains(':') {
        // Not shown: the password may follow the colon.
        issues.push(
            Issue::error(value.at.clone(), "`user` has a colon")
                .remedy("the password stands in `token_file`"),
        );
    } else if has_authorization {
        let issue = Issue::error(
            value.key_at.clone(),
            "`user` makes the header `Authorization`, which `headers` has, too",
        );
        issues.push(issue.remedy("leave one of them out"));
    }
    Some(user.to_owned())
}

fn text_with_token(text: &str) -> MessageTemplate {
    MessageTemplate::parse(text, &[TOKEN_PLACEHOLDER]).expect("`{{token}}` is a known placeholder")
}

/// A URL: `http://host:port/path`, `https://[v6]/`.
fn url_of(text: &str, value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Url> {
    match parts(text) {
        Ok(url) => Some(url),
        Err(why) => {
            // The error does not quote the URL, which may contain a secret.
            let issue = Issue::error(value.at.clone(), format!("`url` is no URL of http or https: {why}"));
            issues.push(issue.remedy("e.g. `\"https://hooks.example.com/services\"`"));
            None
        }
    }
}

/// A URL taken apart, or what is wrong with it.
fn parts(text: &str) -> Result<Url, String> {
    let (is_tls, rest) = match text.split_once("://") {
        Some(("http", rest)) => (false, rest),
        Some(("https", rest)) => (true, rest),
        _ => return Err("it begins with `http://` or `https://`".into()),
    };
    // The path is a template, since it may contain the secret as `{{token}}`.
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(end);
    if authority.contains('@') {
        return Err("secrets do not stand in it: use `token_file`".into());
    }
    let (host, port) = host_port(authority)?;
    if !path.bytes().all(|octet| octet.is_ascii_graphic() && octet != b'#') {
        return Err("its path has spaces, `#` or letters beyond ASCII".into());
    }
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let path = MessageTemplate::parse(&path, &[TOKEN_PLACEHOLDER]).map_err(|wrong| wrong.to_string())?;
    Ok(Url { is_tls, host, port: port.unwrap_or(if is_tls { 443 } else { 80 }), path })
}

/// Whether a host is this machine. Secrets may go there without TLS, since no network carries them.
pub(super) fn is_here(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Splits `host`, `host:port` or `[v6]:port` into the host, without brackets, and the port, if there is one.
pub(super) fn host_port(text: &str) -> Result<(String, Option<u16>), String> {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) if rest.is_empty() || rest.starts_with(':') => (host, rest.strip_prefix(':')),
        _ => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let name = |octet: u8| octet.is_ascii_alphanumeric() || b"-._".contains(&octet);
    let is_host = match text.starts_with('[') {
        true => host.parse::<Ipv6Addr>().is_ok(),
        false => !host.is_empty() && host.bytes().all(name),
    };
    if !is_host {
        return Err("it names no host".into());
    }
    let port = port.map(|port| {
        port.parse::<u16>().ok().filter(|port| *port > 0).ok_or("its port is not a number from 1 to 65535")
    });
    Ok((host.to_owned(), port.transpose()?))
}

/// Request headers; their values may hold `{{token}}`.
fn headers(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<(String, MessageTemplate)> {
    let mut headers: Vec<(String, MessageTemplate)> = Vec::new();
    for entry in value.entries(issues) {
        let token = |octet: u8| octet.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&octet);
        let name = entry.key.to_ascii_lowercase();
        // RFC 9110 §5.1.
        if name.is_empty() || !name.bytes().all(token) {
            // Not shown: whoever writes a whole header as the key writes its secret, too.
            let what = "a key of `headers` is not the name of a header";
            issues.push(Issue::error(entry.key_at.clone(), what));
        } else if ["host", "content-length", "connection", "transfer-encoding"].contains(&&*name) {
            let what = format!("`{}` is written by steerdns itself", shown(entry.key));
            issues.push(Issue::error(entry.key_at.clone(), what).remedy("leave it out"));
        } else if headers.iter().any(|(other, _)| *other == name) {
            let what = format!("the header `{}` stands here twice", shown(entry.key));
            issues.push(Issue::error(entry.key_at.clone(), what));
        } else if let Some(text) = entry.text(issues) {
            if !text.is_ascii() {
                issues.push(entry.unfit("of ASCII alone"));
                continue;
            }
            match MessageTemplate::parse(text, &[TOKEN_PLACEHOLDER]) {
                Ok(template) => headers.push((name, template)),
                Err(wrong) => issues.push(wrong_template(&entry, &wrong, &[TOKEN_PLACEHOLDER])),
            }
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::insight::alert::message::{RAW_JSON_PLACEHOLDERS, WEBHOOK_BODY};

    #[test]
    fn a_url_is_taken_apart() {
        let url = |text: &str| {
            let url = parts(text).unwrap();
            (url.is_tls, url.host, url.port, url.path.render(&|_| Some("secret".into())))
        };
        assert_eq!(url("http://127.0.0.1:9093"), (false, "127.0.0.1".into(), 9093, "/".into()));
        assert_eq!(url("https://a.example/b?c=d"), (true, "a.example".into(), 443, "/b?c=d".into()));
        assert_eq!(url("http://[::1]:80/x"), (false, "::1".into(), 80, "/x".into()));
        assert_eq!(url("https://a/{{token}}").3, "/secret");
        for wrong in [
            "a.example",
            "ftp://a",
            "http://",
            "http://u:p@a",
            "http://a:0",
            "http://a:x",
            "http://a/ b",
            "http://[x]/",
        ] {
            assert!(parts(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_is_sent_unless_told_otherwise_is_json() {
        for body in [WEBHOOK_BODY, SLACK_BODY, PAGERDUTY_BODY] {
            preset(body).validate_json(&RAW_JSON_PLACEHOLDERS).unwrap();
        }
    }
}
