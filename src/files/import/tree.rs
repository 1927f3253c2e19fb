//! What peers' configurations are made of, whatever their syntax: texts, lists and tables, each with its place.

use serde_json::Value as Json;

use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;

/// The most levels of lists and tables within one another: nobody writes more by hand.
pub(super) const DEPTH_MAX: usize = 64;

/// A value, and where it stands.
#[derive(Clone, Debug)]
pub(super) struct Value {
    pub(super) at: At,
    pub(super) form: Form,
}

/// The content of a value. Numbers and flags are texts, too: only the key tells what a text means.
#[derive(Clone, Debug)]
pub(super) enum Form {
    /// Nothing stands there, as behind `key:` of YAML.
    Nothing,
    Text(String),
    List(Vec<Value>),
    Table(Vec<Entry>),
}

/// A key with its value.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) key_at: At,
    pub(super) value: Value,
}

impl Value {
    /// The text; `None`: it is a list, a table, or nothing.
    pub(super) fn text(&self) -> Option<&str> {
        match &self.form {
            Form::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The entries of a table; any other value has none.
    pub(super) fn entries(&self) -> &[Entry] {
        match &self.form {
            Form::Table(entries) => entries,
            _ => &[],
        }
    }

    /// The elements of a list. A text or a table counts as a list of one element.
    pub(super) fn elements(&self) -> &[Value] {
        match &self.form {
            Form::List(elements) => elements,
            Form::Nothing => &[],
            _ => std::slice::from_ref(self),
        }
    }

    /// The texts of a list, or the one text.
    pub(super) fn texts(&self) -> Vec<&str> {
        self.elements().iter().filter_map(Value::text).collect()
    }

    /// The value of a key in a table.
    pub(super) fn get(&self, key: &str) -> Option<&Value> {
        self.entries().iter().find(|entry| entry.key == key).map(|entry| &entry.value)
    }

    /// The text of a key.
    pub(super) fn text_of(&self, key: &str) -> Option<&str> {
        self.get(key)?.text()
    }

    /// The number of a key.
    pub(super) fn number_of<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.get(key)?.number()
    }

    /// The number. JSON has one kind of them, so `60.0` and `6e1` are whole numbers, too.
    pub(super) fn number<T: std::str::FromStr>(&self) -> Option<T> {
        let text = self.text()?.trim();
        text.parse().ok().or_else(|| text.parse::<f64>().ok()?.to_string().parse().ok())
    }

    /// Remarks on each text under one of these keys, at any depth, that is no whole number: its reader takes the default instead.
    pub(super) fn doubt_numbers(&self, keys: &[&str], remarks: &mut Vec<Issue>) {
        if let Form::List(elements) = &self.form {
            elements.iter().for_each(|element| element.doubt_numbers(keys, remarks));
        }
        for Entry { key, value, .. } in self.entries() {
            if value.text().is_some() && keys.contains(&key.as_str()) && value.number::<u32>().is_none() {
                let what = format!("`{key}` is {}, which is no whole number", value.called());
                remarks.push(value.remark(what, "the default is taken: correct it, and import again"));
            }
            value.doubt_numbers(keys, remarks);
        }
    }

    /// A value of JSON, all of whose parts stand `at` one place. Keys whose value is `null` are left out.
    pub(super) fn of_json(json: &Json, at: &At) -> Value {
        let entry = |(key, value): (&String, &Json)| Entry {
            key: key.clone(),
            key_at: at.clone(),
            value: Value::of_json(value, at),
        };
        let form = match json {
            Json::Null => Form::Nothing,
            Json::String(text) => Form::Text(text.clone()),
            Json::Array(list) => Form::List(list.iter().map(|json| Value::of_json(json, at)).collect()),
            Json::Object(table) => {
                Form::Table(table.iter().filter(|(_, value)| !value.is_null()).map(entry).collect())
            }
            other => Form::Text(other.to_string()),
        };
        Value { at: at.clone(), form }
    }

    /// Removes the keys whose value is nothing, at any depth: SDKs write `null` where the command line writes no key.
    pub(super) fn drop_nothing(&mut self) {
        match &mut self.form {
            Form::List(elements) => elements.iter_mut().for_each(Value::drop_nothing),
            Form::Table(entries) => {
                entries.retain(|entry| !matches!(entry.value.form, Form::Nothing));
                entries.iter_mut().for_each(|entry| entry.value.drop_nothing());
            }
            _ => {}
        }
    }

    /// Whether the value of a key is `true`, `on` or `yes`, in upper or lower case.
    pub(super) fn flag_of(&self, key: &str) -> bool {
        let is_on = |text: &str| ["true", "on", "yes"].iter().any(|on| text.eq_ignore_ascii_case(on));
        self.text_of(key).is_some_and(is_on)
    }

    /// A remark on this value: what of it is not carried over as it was, and what to do.
    pub(super) fn remark(&self, what: impl Into<String>, remedy: impl Into<String>) -> Issue {
        Issue::warning(self.at.clone(), what).remedy(remedy)
    }

    /// How a sentence names the value: its text, or what it is.
    pub(super) fn called(&self) -> String {
        match &self.form {
            Form::Nothing => "nothing".into(),
            Form::Text(text) => format!("`{}`", shown(text)),
            Form::List(_) => "a list".into(),
            Form::Table(_) => "a table".into(),
        }
    }
}
