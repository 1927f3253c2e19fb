//! Converts a TOML value to a Rust type, validating it against the schema of its key.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use toml::Spanned;
use toml::de::DeValue;

use super::paths::resolve_relative_path;
use super::spanned::{DocumentContext, SpannedValue};
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceSpan};
use crate::schema::ValueType;
use crate::text::duration;
use crate::text::wording::{closest_match, format_value, invalid_key_reason, redact_url_secrets};
use steerdns_core::base::text::format_list;

/// A TOML value with its key, spans and expected type.
#[derive(Clone)]
pub(crate) struct ConfigValue<'d> {
    /// The key. A list element has the key of its list.
    pub key: &'d str,
    /// The span of the key. For a list element, the span of the element.
    pub key_span: SourceSpan,
    /// The span of the value.
    pub span: SourceSpan,
    /// The type that the schema requires.
    pub(super) value_type: &'static ValueType,
    pub(super) document: DocumentContext<'d>,
    pub(super) value: &'d DeValue<'d>,
}

/// A number with no range limit.
const ANY_NUMBER: ValueType = ValueType::Number(f64::MIN, f64::MAX, &[]);
/// Panic message for a parser that disagrees with the schema about a key's type.
const SCHEMA_MISMATCH: &str = "a key must be parsed as the type that config/schema/ defines for it";

impl<'d> ConfigValue<'d> {
    pub(super) fn new(
        document: DocumentContext<'d>,
        key: &'d Spanned<Cow<'d, str>>,
        value: &'d Spanned<DeValue<'d>>,
        value_type: &'static ValueType,
    ) -> ConfigValue<'d> {
        let key_span = document.source_span(key.span());
        let span = document.source_span(value.span());
        ConfigValue { key: key.get_ref(), key_span, span, value_type, document, value: value.get_ref() }
    }

    /// Applies `select` to each type that the schema allows, and returns the first `Some`. Panics if there is
    /// none.
    pub(super) fn select_type<T>(&self, select: impl Fn(&'static ValueType) -> Option<T>) -> T {
        self.value_type.alternatives().iter().find_map(select).expect(SCHEMA_MISMATCH)
    }

    pub(crate) fn diagnostics(&self) -> &'d DiagnosticSink {
        self.document.diagnostics
    }

    pub(crate) fn report(&self, diagnostic: Diagnostic) {
        self.diagnostics().push(diagnostic);
    }

    /// Reports that the value has the wrong TOML type. `expected` describes the right one.
    pub(super) fn report_type_mismatch(&self, expected: &str, hint: Option<String>) {
        let actual = match self.value {
            DeValue::String(_) => "a string",
            DeValue::Integer(_) => "an integer",
            DeValue::Float(_) => "a floating-point number",
            DeValue::Boolean(_) => "a boolean",
            DeValue::Datetime(_) => "a date",
            DeValue::Array(_) => "a list",
            DeValue::Table(_) => "a table",
        };
        let diagnostic = Diagnostic::error(
            self.span.clone(),
            format!("`{}` must be {expected}, but is {actual}", format_value(self.key)),
        );
        self.report(Diagnostic { hint, ..diagnostic });
    }

    /// Returns whether the schema marks this value, or part of it, as a possible secret.
    pub(crate) fn may_contain_secret(&self) -> bool {
        self.value_type.may_contain_secret()
    }

    /// Formats the value for a message: a string without its quotes, anything else as in the file. Secrets
    /// are redacted, because messages reach logs, the dashboard and chats.
    pub(crate) fn format_redacted(&self) -> String {
        match self.value {
            _ if self.may_contain_secret() => "…".into(),
            DeValue::String(text) => format_value(&redact_url_secrets(text)),
            _ => self.redacted_source(),
        }
    }

    /// Builds the error "`key` must be `expected`", which includes the actual value unless it is a secret.
    pub(crate) fn invalid_value_error(&self, expected: &str) -> Diagnostic {
        let actual = if self.may_contain_secret() {
            String::new()
        } else {
            format!(", but is `{}`", self.format_redacted())
        };
        Diagnostic::error(
            self.span.clone(),
            format!("`{}` must be {expected}{actual}", format_value(self.key)),
        )
    }

    pub(crate) fn with_span<T>(&self, value: T) -> SpannedValue<T> {
        SpannedValue { value, span: self.span.clone() }
    }

    /// Returns the value if it is a string, without reporting an error otherwise.
    pub(crate) fn as_str(&self) -> Option<&'d str> {
        self.value.as_str()
    }

    /// Returns the value if it is an integer, without reporting an error otherwise.
    pub(crate) fn as_integer(&self) -> Option<i64> {
        let integer = self.value.as_integer()?;
        i64::from_str_radix(integer.as_str(), integer.radix()).ok()
    }

    pub(crate) fn is_list(&self) -> bool {
        self.value.is_array()
    }

    pub(crate) fn is_bool(&self) -> bool {
        self.value.is_bool()
    }

    pub(crate) fn is_number(&self) -> bool {
        self.value.is_integer() || self.value.is_float()
    }

    pub(crate) fn is_number_list(&self) -> bool {
        let first = self.value.get(0).map(|element| element.get_ref());
        first.is_some_and(|first| first.is_integer() || first.is_float())
    }

    pub(crate) fn has_key(&self, name: &str) -> bool {
        self.value.get(name).is_some()
    }

    pub(crate) fn is_table(&self) -> bool {
        self.value.is_table()
    }

    /// Returns the number of keys in this table, or 0 if the value is not a table.
    pub(crate) fn entry_count(&self) -> usize {
        self.value.as_table().map_or(0, |table| table.len())
    }

    /// Parses a string that has no control characters.
    pub(crate) fn parse_string(&self) -> Option<&'d str> {
        let Some(text) = self.as_str() else {
            let hint = (self.value.is_integer() || self.value.is_float())
                .then(|| format!("use `{} = \"{}\"`", self.key, self.format_redacted()));
            self.report_type_mismatch("a string", hint);
            return None;
        };
        if text.chars().any(char::is_control) {
            self.report(self.invalid_value_error("a string without control characters"));
            return None;
        }
        Some(text)
    }

    /// Parses a non-empty string that has no control characters.
    pub(crate) fn parse_non_empty_string(&self) -> Option<&'d str> {
        let text = self.parse_string()?;
        if text.is_empty() {
            self.report(Diagnostic::error(
                self.span.clone(),
                format!("`{}` must not be empty", format_value(self.key)),
            ));
            return None;
        }
        Some(text)
    }

    /// Parses an integer within the schema's range.
    pub(crate) fn parse_integer<T: TryFrom<i64>>(&self) -> Option<T> {
        let (min, max) = self.select_type(|value_type| match value_type {
            ValueType::Integer(min, max) => Some((*min, *max)),
            _ => None,
        });
        let expected = format!("an integer from {min} to {max}");
        if !self.value.is_integer() {
            let digits = self.as_str().filter(|text| text.parse::<i64>().is_ok());
            let hint = digits.map(|digits| format!("use `{} = {digits}`, without quotes", self.key));
            self.report_type_mismatch(&expected, hint);
            return None;
        }
        let in_range = self.as_integer().filter(|integer| (min..=max).contains(integer));
        if in_range.is_none() {
            self.report(self.invalid_value_error(&expected));
        }
        in_range.and_then(|integer| integer.try_into().ok())
    }

    /// Parses a finite number within the schema's range.
    pub(crate) fn parse_number(&self) -> Option<f64> {
        let value_type =
            self.select_type(|value_type| matches!(value_type, ValueType::Number(..)).then_some(value_type));
        let ValueType::Number(min, max, excluded) = value_type else { return None };

        let number = match self.value {
            DeValue::Integer(_) => self.as_integer().map(|integer| integer as f64),
            DeValue::Float(float) => float.as_str().parse().ok(),
            _ => {
                let digits = self.as_str().filter(|text| text.parse::<f64>().is_ok());
                let hint = digits.map(|digits| format!("use `{digits}`, without quotes"));
                self.report_type_mismatch("a number", hint);
                return None;
            }
        };
        let Some(number) = number.filter(|number: &f64| number.is_finite()) else {
            self.report(self.invalid_value_error("a finite number"));
            return None;
        };

        let is_in_range = (*min..=*max).contains(&number) && !excluded.contains(&number);
        if !is_in_range {
            let range = value_type.describe();
            let diagnostic = self.invalid_value_error(&if excluded.contains(min) || excluded.contains(max) {
                range
            } else {
                format!("a number from {range}")
            });
            let is_percent = *max == 1.0 && (2.0..=100.0).contains(&number);
            let hint = is_percent.then(|| format!("for {number}%, use `{}`", number / 100.0));
            self.report(Diagnostic { hint, ..diagnostic });
        }
        is_in_range.then_some(number)
    }

    pub(crate) fn parse_bool(&self) -> Option<bool> {
        let boolean = self.value.as_bool();
        if boolean.is_none() {
            let keyword = self.as_str().filter(|text| ["true", "false"].contains(text));
            let hint = keyword.map(|keyword| format!("use `{} = {keyword}`, without quotes", self.key));
            self.report_type_mismatch("`true` or `false`", hint);
        }
        boolean
    }

    /// Parses a duration within the schema's range.
    pub(crate) fn parse_duration(&self) -> Option<Duration> {
        let (min, max) = self.select_type(|value_type| match value_type {
            ValueType::Duration(min, max) => Some((*min, *max)),
            _ => None,
        });

        let Some(text) = self.as_str() else {
            let hint = (self.value.is_integer() || self.value.is_float()).then(|| {
                format!(
                    "use a quoted string with a unit, as in `{} = \"{}s\"`",
                    self.key,
                    self.format_redacted()
                )
            });
            self.report_type_mismatch("a duration string", hint);
            return None;
        };

        let Some(parsed) = duration::parse_duration(text) else {
            let is_digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            let hint = if is_digits {
                format!("add a unit, such as `\"{text}s\"` or `\"{text}ms\"`")
            } else {
                "use the units d, h, m, s and ms, as in `\"1m30s\"` or `\"2.5s\"`; fractions of a \
                 millisecond are not allowed"
                    .into()
            };
            self.report(self.invalid_value_error(&format!("a duration from {min} to {max}")).with_hint(hint));
            return None;
        };

        let [min_duration, max_duration] =
            [min, max].map(|end| duration::parse_duration(end).expect(SCHEMA_MISMATCH));
        let is_in_range = (min_duration..=max_duration).contains(&parsed);
        if !is_in_range {
            self.report(self.invalid_value_error(&format!("a duration from {min} to {max}")));
        }
        is_in_range.then_some(parsed)
    }

    /// Parses one of the keywords that the schema allows, and maps it through `variants`.
    pub(crate) fn parse_enum<T: Copy>(&self, variants: &[(&'static str, T)]) -> Option<T> {
        let keywords = self.select_type(|value_type| match value_type {
            ValueType::Enum(keywords) => Some(*keywords),
            _ => None,
        });
        let Some(text) = self.as_str() else {
            self.report_type_mismatch(&format_list(keywords, "or"), None);
            return None;
        };
        if !keywords.contains(&text) {
            let suggestion = closest_match(text, keywords.iter().copied());
            let hint = suggestion.map(|suggestion| format!("did you mean `{suggestion}`?"));
            self.report(Diagnostic { hint, ..self.invalid_value_error(&format_list(keywords, "or")) });
            return None;
        }
        Some(lookup_variant(text, variants))
    }

    /// Returns the elements of a list. Reports an empty list if the schema requires elements.
    pub(crate) fn parse_list(&self) -> Vec<ConfigValue<'d>> {
        let (value_type, example, is_non_empty) = self.select_type(|value_type| match value_type {
            ValueType::List(element) => Some((*element, element.example(), false)),
            ValueType::NonEmptyList(element) => Some((*element, element.example(), true)),
            ValueType::Coordinates => Some((&ANY_NUMBER, "1.35, 103.82".into(), false)),
            _ => None,
        });

        let Some(elements) = self.value.as_array() else {
            let is_element_type = matches!(self.value, DeValue::String(_)) == example.starts_with('"');
            let suggested_element =
                if is_element_type && !self.is_table() { self.redacted_source() } else { example };
            self.report_type_mismatch("a list", Some(format!("use `{} = [{suggested_element}]`", self.key)));
            // Treat a single value of the right type as the only element, so that its own errors are reported
            // in the same run.
            return if is_element_type && !self.is_table() {
                vec![ConfigValue { value_type, ..self.clone() }]
            } else {
                Vec::new()
            };
        };

        if is_non_empty && elements.is_empty() {
            self.report(Diagnostic::error(
                self.span.clone(),
                format!("`{}` must not be an empty list", format_value(self.key)),
            ));
        }

        let element = |element: &'d Spanned<DeValue<'d>>| {
            let span = self.document.source_span(element.span());
            ConfigValue { key_span: span.clone(), span, value_type, value: element.get_ref(), ..self.clone() }
        };
        elements.iter().map(element).collect()
    }

    /// Reports an error unless the key is a single label of letters, digits and hyphens. `noun` is what it
    /// names, such as "cluster".
    pub(crate) fn parse_key_as_label(&self, noun: &str) -> SpannedValue<Arc<str>> {
        if let Some(problem) = invalid_key_reason(self.key) {
            let message = format!("{noun} name `{}` {problem}", format_value(self.key));
            self.report(Diagnostic::error(self.key_span.clone(), message).with_hint(LABEL_HINT));
        }
        SpannedValue { value: self.key.into(), span: self.key_span.clone() }
    }

    /// Parses a string, and reports an error unless it is a single DNS label of letters, digits and hyphens.
    pub(crate) fn parse_label(&self) -> Option<SpannedValue<Arc<str>>> {
        let text = self.parse_string()?;
        if let Some(problem) = invalid_key_reason(text) {
            let message = format!("`{}` value `{}` {problem}", format_value(self.key), format_value(text));
            self.report(Diagnostic::error(self.span.clone(), message).with_hint(LABEL_HINT));
        }
        Some(self.with_span(text.into()))
    }

    /// Parses the name of something defined elsewhere, such as a check or a cluster.
    pub(crate) fn parse_reference(&self) -> Option<SpannedValue<Arc<str>>> {
        self.parse_non_empty_string().map(|text| self.with_span(text.into()))
    }

    /// Parses a path, and resolves it relative to the document's directory.
    pub(crate) fn parse_path(&self) -> Option<SpannedValue<PathBuf>> {
        let text = self.parse_non_empty_string()?;
        Some(self.with_span(resolve_relative_path(&self.document.source.path, text)))
    }

    /// Returns the value's source text, with URL queries removed and secrets replaced by `"…"`.
    pub(super) fn redacted_source(&self) -> String {
        let raw = self.document.source.text.get(self.span.range.clone()).unwrap_or_default();
        if self.may_contain_secret() { "\"…\"".into() } else { format_value(&redact_url_secrets(raw)) }
    }
}

/// Panics if `variants` lacks `keyword`.
pub(super) fn lookup_variant<T: Copy>(keyword: &str, variants: &[(&'static str, T)]) -> T {
    variants.iter().find(|(known, _)| *known == keyword).expect(SCHEMA_MISMATCH).1
}

const LABEL_HINT: &str =
    "use a single DNS label: letters, digits and hyphens, with no leading or trailing hyphen";
