//! Parses a JSON list of target groups without storing the parts that steerdns ignores. A complete tree would
//! need up to 200 times the size of the text.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::MAX_TARGETS;
use crate::diagnostic::SourceSpan;
use crate::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_core::topology::node_list::{NAME_LABEL, WEIGHT_LABEL};

/// The maximum number of stored values. A target in a group of its own needs six.
const MAX_VALUES: usize = 8 * MAX_TARGETS;
/// The depth of a group's `targets` and `labels`. The document has depth 0.
const LABELS_DEPTH: usize = 2;

/// Returns the document without other programs' labels, and without the contents of any list or object that
/// should be a string. Omits keys whose value is `null`.
pub(super) fn parse_json(text: &str, span: &SourceSpan) -> Result<SourceValue, String> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let count = Cell::new(0);
    let parsed = ValueSeed { depth: 0, count: &count, span }.deserialize(&mut deserializer);
    parsed.and_then(|document| deserializer.end().map(|()| document)).map_err(|error| {
        match count.get() > MAX_VALUES {
            true => format!("the list has more than {MAX_TARGETS} targets or target groups"),
            false => format!("invalid JSON: {error}"),
        }
    })
}

#[derive(Clone, Copy)]
struct ValueSeed<'p> {
    depth: usize,
    /// The number of values that have been stored.
    count: &'p Cell<usize>,
    span: &'p SourceSpan,
}

impl ValueSeed<'_> {
    fn child(self) -> Self {
        ValueSeed { depth: self.depth + 1, ..self }
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = SourceValue;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<SourceValue, D::Error> {
        self.count.set(self.count.get() + 1);
        if self.count.get() > MAX_VALUES {
            return Err(D::Error::custom("too many values"));
        }
        Ok(SourceValue::new(self.span.clone(), deserializer.deserialize_any(self)?))
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = SourceContent;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<SourceContent, E> {
        Ok(SourceContent::Null)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<SourceContent, E> {
        Ok(SourceContent::Scalar(text.into()))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<SourceContent, E> {
        Ok(SourceContent::Scalar(value.to_string()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<SourceContent, E> {
        Ok(SourceContent::Scalar(value.to_string()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<SourceContent, E> {
        Ok(SourceContent::Scalar(value.to_string()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<SourceContent, E> {
        Ok(SourceContent::Scalar(value.to_string()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<SourceContent, A::Error> {
        let mut items = Vec::new();
        if self.depth > LABELS_DEPTH {
            IgnoredAny.visit_seq(seq)?;
        } else {
            while let Some(item) = seq.next_element_seed(self.child())? {
                items.push(item);
            }
        }
        Ok(SourceContent::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<SourceContent, A::Error> {
        let mut values = BTreeMap::new();
        while let Some(key) = map.next_key::<String>()? {
            let is_own_label =
                self.depth == LABELS_DEPTH && [NAME_LABEL, WEIGHT_LABEL].contains(&key.as_str());
            if self.depth < LABELS_DEPTH || is_own_label {
                values.insert(key, map.next_value_seed(self.child())?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        values.retain(|_, value| !matches!(value.content, SourceContent::Null));
        let entries =
            values.into_iter().map(|(key, value)| SourceEntry { key, key_span: self.span.clone(), value });
        Ok(SourceContent::Table(entries.collect()))
    }
}
