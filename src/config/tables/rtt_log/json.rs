//! Reads log lines that are JSON objects.

use std::borrow::Cow;

use serde_json::{Map, Value};

/// A log line that is a JSON object.
pub(super) type JsonLogObject = Map<String, Value>;

/// The keys under which Docker, journald and Google Cloud Logging store another program's log line.
const WRAPPER_KEYS: [&str; 3] = ["log", "MESSAGE", "textPayload"];
/// The keys under which log shippers store a line, but which other programs use for their own messages.
const MESSAGE_KEYS: [&str; 3] = ["message", "msg", "line"];

/// Parses the JSON object at the end of a log line, ignoring any syslog prefix.
pub(super) fn parse_object(line: &str) -> Option<JsonLogObject> {
    if !line.ends_with('}') {
        return None;
    }
    serde_json::from_str(&line[line.find('{')?..]).ok()
}

/// Returns the access log line that a log shipper may have wrapped in the JSON `object`. The flag is true for
/// a key that always holds such a line, such as `log`, and false for a generic one, such as `message`.
pub(super) fn find_wrapped_line(object: &JsonLogObject) -> Option<(&str, bool)> {
    let find = |keys: [&str; 3]| keys.into_iter().find_map(|key| object.get(key).and_then(Value::as_str));
    find(WRAPPER_KEYS).map(|line| (line, true)).or_else(|| find(MESSAGE_KEYS).map(|line| (line, false)))
}

/// Returns the names and values of a JSON object's members, as if they were a log's columns. A nested member
/// is named by its path, such as `request.remote_ip`.
pub(super) fn flatten(object: &JsonLogObject) -> (Vec<Cow<'_, str>>, Vec<Cow<'_, str>>) {
    let mut names = Vec::new();
    let mut values = Vec::new();
    let mut pending = vec![(String::new(), object)];
    while let Some((prefix, members)) = pending.pop() {
        for (key, value) in members {
            values.push(match value {
                Value::Object(nested) => {
                    pending.push((format!("{prefix}{key}."), nested));
                    continue;
                }
                Value::Array(_) | Value::Bool(_) => continue,
                Value::String(text) => Cow::Borrowed(text.as_str()),
                Value::Number(number) => Cow::Owned(number.to_string()),
                Value::Null => Cow::Borrowed(""),
            });
            names.push(match prefix.is_empty() {
                true => Cow::Borrowed(key.as_str()),
                false => Cow::Owned(format!("{prefix}{key}")),
            });
        }
    }
    (names, values)
}
