//! A table of a TOML document, whose keys are taken one by one.

use std::borrow::Cow;
use std::time::Duration;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::value::{Value, meaning};
use super::written::{Document, Wholeness, Written};
use crate::files::issue::{At, Issue};
use crate::files::keys::{self, Form, Key, Without};
use crate::files::text::duration;
use crate::files::text::words::{listed, nearest, shown};

/// A key and its value, as the parser has them.
type Entry<'d> = (&'d Spanned<Cow<'d, str>>, &'d Spanned<DeValue<'d>>);

/// A table whose keys are taken one by one.
pub struct Table<'d> {
    document: Document<'d>,
    keys: &'static keys::Table,
    /// The word of `kind`, once that key was read. It decides which other keys are allowed.
    kind: Option<&'static str>,
    /// The name of the table in sentences, such as ``check `ingest` ``; empty for the whole document.
    title: String,
    at: At,
    /// The entries that have not been taken, in the order of the file.
    left: Vec<Entry<'d>>,
    is_empty: bool,
    /// The names of keys that were asked for.
    taken: Vec<&'static str>,
}

impl<'d> Table<'d> {
    /// `None` is a table that is not written: each of its keys has its default.
    pub(super) fn new(
        document: Document<'d>,
        keys: &'static keys::Table,
        table: Option<&'d DeTable<'d>>,
        title: String,
        at: At,
    ) -> Table<'d> {
        let mut left: Vec<Entry<'d>> = table.into_iter().flatten().collect();
        left.sort_by_key(|(key, _)| key.span().start);
        let is_empty = left.is_empty();
        Table { document, keys, kind: None, title, at, left, is_empty, taken: Vec::new() }
    }

    /// Where the table begins: its key, or its braces.
    pub fn at(&self) -> &At {
        &self.at
    }

    /// Whether no key at all is written in the table.
    pub fn is_empty(&self) -> bool {
        self.is_empty
    }

    fn key(&self, name: &str) -> &'static Key {
        let mut keys = self.keys.beside(self.kind);
        keys.find(|key| key.name == name).expect("each key that a reader takes has its line in files/keys/")
    }

    /// The value of a key, which stays to be taken.
    pub fn peek(&self, name: &'static str) -> Option<Value<'d>> {
        let (key, value) = self.left.iter().find(|(key, _)| key.get_ref() == name)?;
        Some(Value::new(self.document, key, value, &self.key(name).form))
    }

    /// The value of a key, where it is written.
    pub fn take(&mut self, name: &'static str) -> Option<Value<'d>> {
        let form = &self.key(name).form;
        self.taken.push(name);
        let place = self.left.iter().position(|(key, _)| key.get_ref() == name)?;
        let (key, value) = self.left.remove(place);
        Some(Value::new(self.document, key, value, form))
    }

    /// The value of a key that must be written.
    pub fn need(&mut self, name: &'static str, issues: &mut Vec<Issue>) -> Option<Value<'d>> {
        let value = self.take(name);
        if value.is_none() {
            self.missing(name, issues);
        }
        value
    }

    /// Reports that a key is missing, unless it may stand in a line that is no TOML.
    pub fn missing(&self, name: &str, issues: &mut Vec<Issue>) {
        if self.document.wholeness == Wholeness::Torn {
            return;
        }
        let what = match &*self.title {
            "" => format!("`{name}` is missing"),
            title => format!("{title} has no `{name}`"),
        };
        let remedy = format!("e.g. `{}`", self.key(name).example());
        issues.push(Issue::error(self.at.clone(), what).remedy(remedy));
    }

    /// The default of a key.
    pub fn usual<T>(&self, name: &str, read: impl Fn(&'static str) -> Option<T>) -> T {
        let usual = match self.key(name).without {
            Without::Same(usual) => read(usual),
            Without::Refused | Without::Other(_) | Without::Nothing => None,
        };
        usual.expect("the line of a key that is read with its default has one of its form")
    }

    /// A string that is not empty, or the default.
    pub fn text(&mut self, name: &'static str, issues: &mut Vec<Issue>) -> Written<&'d str> {
        let written = self.take(name).and_then(|value| Some(value.written(value.filled(issues)?)));
        written.unwrap_or_else(|| Written { value: self.usual(name, Some), at: self.at.clone() })
    }

    /// `true` or `false`, or the default.
    pub fn flag(&mut self, name: &'static str, issues: &mut Vec<Issue>) -> bool {
        let written = self.take(name).and_then(|value| value.flag(issues));
        written.unwrap_or_else(|| self.usual(name, |usual| usual.parse().ok()))
    }

    /// An integer, or the default.
    pub fn whole<T: TryFrom<i64>>(&mut self, name: &'static str, issues: &mut Vec<Issue>) -> T {
        let written = self.take(name).and_then(|value| value.whole(issues));
        written.unwrap_or_else(|| self.usual(name, |usual| usual.parse::<i64>().ok()?.try_into().ok()))
    }

    /// A number, or the default.
    pub fn number(&mut self, name: &'static str, issues: &mut Vec<Issue>) -> f64 {
        let written = self.take(name).and_then(|value| value.number(issues));
        written.unwrap_or_else(|| self.usual(name, |usual| usual.parse().ok()))
    }

    /// A duration, or the default.
    pub fn duration(&mut self, name: &'static str, issues: &mut Vec<Issue>) -> Duration {
        let written = self.take(name).and_then(|value| value.duration(issues));
        written.unwrap_or_else(|| self.usual(name, duration::parse))
    }

    /// What a word stands for, or the default.
    pub fn word<T: Copy>(
        &mut self,
        name: &'static str,
        meanings: &[(&'static str, T)],
        issues: &mut Vec<Issue>,
    ) -> T {
        let written = self.take(name).and_then(|value| value.word(meanings, issues));
        written.unwrap_or_else(|| self.usual(name, |usual| Some(meaning(usual, meanings))))
    }

    /// What the word of `kind` stands for: it decides which other keys may stand here.
    pub fn kind<T: Copy>(&mut self, meanings: &[(&'static str, T)], issues: &mut Vec<Issue>) -> Option<T> {
        let value = self.need("kind", issues)?;
        let meaning = value.word(meanings, issues)?;
        self.kind = meanings.iter().map(|(word, _)| *word).find(|word| value.as_text() == Some(word));
        Some(meaning)
    }

    /// The table of a key, where it is written; `title` is how sentences call it.
    pub fn table(&mut self, name: &'static str, title: &str, issues: &mut Vec<Issue>) -> Option<Table<'d>> {
        self.take(name)?.table(title, issues)
    }

    /// The table `[name]` of steerdns.toml, written or not.
    pub fn section(&mut self, name: &'static str, issues: &mut Vec<Issue>) -> Table<'d> {
        self.table_or_empty(name, format!("`[{name}]`"), issues)
    }

    /// The table of a key, written or not.
    pub fn part(&mut self, name: &'static str, issues: &mut Vec<Issue>) -> Table<'d> {
        self.table_or_empty(name, format!("`{name}`"), issues)
    }

    /// The table of a key. One that is not written has no keys, and so all defaults.
    fn table_or_empty(&mut self, name: &'static str, title: String, issues: &mut Vec<Issue>) -> Table<'d> {
        let written = self.table(name, &title, issues);
        written.unwrap_or_else(|| {
            Table::new(self.document, table_of(&self.key(name).form), None, title, self.at.clone())
        })
    }

    /// Reads each table of `[name.…]`.
    pub fn named<T>(
        &mut self,
        name: &'static str,
        issues: &mut Vec<Issue>,
        read: impl Fn(&Value<'d>, &mut Vec<Issue>) -> Option<T>,
    ) -> Vec<T> {
        let entries = self.take(name).map(|value| value.entries(issues)).unwrap_or_default();
        entries.iter().filter_map(|value| read(value, issues)).collect()
    }

    /// Where this table has a key that belongs to the table `other`: the first one that has not been taken.
    pub fn first_of(&self, other: &keys::Table) -> Option<At> {
        let (key, _) = self.left.iter().find(|(key, _)| other.all().any(|of| *of.name == **key.get_ref()))?;
        Some(self.document.at(key.span()))
    }

    /// Takes all tables that have not been taken: the key of each, and where it is written.
    pub fn strange_tables(&mut self) -> Vec<(&'d str, At)> {
        let (tables, left) =
            std::mem::take(&mut self.left).into_iter().partition(|(_, value)| value.get_ref().is_table());
        self.left = left;
        let tables: Vec<Entry<'d>> = tables;
        tables.into_iter().map(|(key, _)| (&**key.get_ref(), self.document.at(key.span()))).collect()
    }

    /// Reports a key that is written here, but may stand only elsewhere.
    pub fn refuse(&mut self, name: &str, what: &str, remedy: &str, issues: &mut Vec<Issue>) {
        if let Some(place) = self.left.iter().position(|(key, _)| key.get_ref() == name) {
            let (key, _) = self.left.remove(place);
            issues.push(Issue::error(self.document.at(key.span()), what).remedy(remedy));
        }
    }

    /// Ends the reading: reports what has not been taken.
    pub fn finish(self, issues: &mut Vec<Issue>) {
        let has_kinds = self.keys.all().any(|key| key.name == "kind");
        let mut known: Vec<&str> = self.keys.beside(self.kind).map(|key| key.name).collect();
        known.dedup();
        let unread = known.iter().find(|name| !self.taken.contains(name));
        debug_assert!(
            unread.is_none() || has_kinds && self.kind.is_none(),
            "nobody reads {unread:?} of {}",
            self.title
        );
        for (key, _) in &self.left {
            let (name, at) = (&**key.get_ref(), self.document.at(key.span()));
            let kinds = self.keys.all().filter(|key| key.name == name).flat_map(|key| key.kinds);
            let kinds: Vec<&str> = kinds.copied().collect();
            match self.kind {
                // Without a kind it is open which of these may stand here.
                None if !kinds.is_empty() => continue,
                Some(kind) if !kinds.is_empty() => {
                    let noun = self.title.split(' ').next().unwrap_or_default();
                    let what = format!("`{name}` is not a key of a {noun} of kind `{kind}`");
                    let remedy = format!("it is one of kind {}", listed(&kinds, "or"));
                    issues.push(Issue::error(at, what).remedy(remedy));
                    continue;
                }
                _ => {}
            }
            let of = if self.title.is_empty() { String::new() } else { format!(" of {}", self.title) };
            let issue = Issue::error(at, format!("`{}` is not a key{of}", shown(name)));
            issues.push(if !self.title.is_empty() && self.document.root.all().any(|key| key.name == name) {
                issue.remedy("it stands at the beginning of the file, above the first `[table]`")
            } else if let Some(files) = files_with(name).filter(|_| self.title.is_empty()) {
                issue.remedy(format!("it belongs into {files}"))
            } else if let Some(meant) = nearest(name, known.iter().copied()) {
                issue.remedy(format!("there is `{meant}`"))
            } else {
                issue.remedy(format!("there is {}", listed(&known, "and")))
            });
        }
    }
}

/// The files that have a key at their top, as a sentence lists them; `None`: none has.
fn files_with(name: &str) -> Option<String> {
    let files = keys::FILES.iter().filter(|file| file.root.all().any(|key| key.name == name));
    let files: Vec<&str> = files.map(|file| file.name).collect();
    (!files.is_empty()).then(|| listed(&files, "or"))
}

/// The keys that a value of this form may have, if it is a table.
fn table_of(form: &'static Form) -> &'static keys::Table {
    let table = |form: &Form| if let Form::Table(keys) = form { Some(*keys) } else { None };
    form.each().iter().find_map(table).expect("a key that is read as a table is one in files/keys/")
}

impl<'d> Value<'d> {
    /// A table; `title` is how sentences call it.
    pub fn table(&self, title: impl Into<String>, issues: &mut Vec<Issue>) -> Option<Table<'d>> {
        let Some(table) = self.value.as_table() else {
            self.mistyped("a table", None, issues);
            return None;
        };
        // A table under a header is shown by its key there; one in braces, by the braces.
        let inline = self.raw().starts_with('{');
        let at = if inline { self.at.clone() } else { self.key_at.clone() };
        Some(Table::new(self.document, table_of(self.form), Some(table), title.into(), at))
    }

    /// A table under a name that the operator gives; `noun` is what that names.
    pub fn named(&self, noun: &str, issues: &mut Vec<Issue>) -> Option<Table<'d>> {
        self.table(format!("{noun} `{}`", shown(self.key)), issues)
    }

    /// An empty table in place of this value: each of its keys has its default.
    pub fn unwritten(&self) -> Table<'d> {
        Table::new(self.document, table_of(self.form), None, String::new(), self.at.clone())
    }

    /// The entries of a table whose keys are names that the operator gives, in the order of the file.
    pub fn entries(&self, issues: &mut Vec<Issue>) -> Vec<Value<'d>> {
        let element = self.among(|form| match form {
            Form::Named(_, element) => Some(*element),
            _ => None,
        });
        let Some(table) = self.value.as_table() else {
            self.mistyped("a table", None, issues);
            return Vec::new();
        };
        let value = |(key, value): Entry<'d>| Value::new(self.document, key, value, element);
        let mut entries: Vec<Value<'d>> = table.iter().map(value).collect();
        entries.sort_by_key(|entry| entry.key_at.span.start);
        entries
    }
}
