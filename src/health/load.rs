//! Where an HTTP response reports the load of its node.

/// Where the body of a response reports the load.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadSource {
    /// The number to read.
    pub figure: Figure,
    /// The number at full load, above 0; if `rate` is set, its growth per second.
    pub max: f64,
    /// Whether the number is a counter whose growth is the load; default false.
    pub rate: bool,
}

/// A number in a body.
#[derive(Clone, Debug, PartialEq)]
pub enum Figure {
    /// The number at a JSON pointer (RFC 6901). A step `*` stands for all elements or members, and the number is their mean.
    Json(String),
    /// A series in Prometheus' text format; several matching ones are added up.
    Prometheus(Series),
}

/// A series, or a selector of series with this name and at least these labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series {
    /// The metric's name.
    pub name: String,
    /// Names and values of labels.
    pub labels: Vec<(String, String)>,
}

impl Series {
    /// Parses `name` or `name{label="value",…}`; `None` for anything else.
    pub fn parse(text: &str) -> Option<Series> {
        let mut reader = SeriesReader { rest: text.trim() };
        let series = reader.series()?;
        reader.rest.is_empty().then_some(series)
    }

    /// Parses a line of the text format: a series and its number. `None` for comments and malformed lines.
    pub fn sample(line: &str) -> Option<(Series, f64)> {
        let mut reader = SeriesReader { rest: line.trim() };
        let series = reader.series()?;
        // A timestamp may follow the number.
        let number = reader.rest.split_ascii_whitespace().next()?;
        Some((series, number.parse().ok()?))
    }

    /// Whether this selector matches another series.
    pub fn matches(&self, other: &Series) -> bool {
        self.name == other.name && self.labels.iter().all(|label| other.labels.contains(label))
    }
}

/// Parses a series at the start of a text.
struct SeriesReader<'t> {
    rest: &'t str,
}

impl SeriesReader<'_> {
    fn series(&mut self) -> Option<Series> {
        let name = self.identifier(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':')?;
        let mut labels = Vec::new();
        if self.take('{') {
            while !self.take('}') {
                let label = self.identifier(|c| c.is_ascii_alphanumeric() || c == '_')?;
                if !self.take('=') || !self.take('"') {
                    return None;
                }
                labels.push((label, self.quoted()?));
                if !self.take(',') && !self.rest.starts_with('}') {
                    return None;
                }
            }
        }
        Some(Series { name, labels })
    }

    /// An identifier of characters that `fits` accepts: not empty, and without a leading digit.
    fn identifier(&mut self, fits: impl Fn(char) -> bool) -> Option<String> {
        let end = self.rest.find(|c| !fits(c)).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest.trim_start();
        let begins = word.starts_with(|c: char| !c.is_ascii_digit());
        begins.then(|| word.to_owned())
    }

    fn take(&mut self, wanted: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(wanted) else { return false };
        // Space after an opening quote belongs to the value.
        self.rest = if wanted == '"' { rest } else { rest.trim_start() };
        true
    }

    /// The text up to the closing quote, in which `\\`, `\"` and `\n` are single characters.
    fn quoted(&mut self) -> Option<String> {
        let mut text = String::new();
        let mut characters = self.rest.char_indices();
        while let Some((at, character)) = characters.next() {
            match character {
                '"' => {
                    self.rest = self.rest[at + 1..].trim_start();
                    return Some(text);
                }
                '\\' => match characters.next()?.1 {
                    'n' => text.push('\n'),
                    other => text.push(other),
                },
                plain => text.push(plain),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    fn series(text: &str) -> Series {
        Series::parse(text).unwrap()
    }

    #[test]
    fn a_series_is_a_name_and_labels() {
        assert_eq!(series("up"), Series { name: "up".into(), labels: vec![] });
        let labels = vec![("device".into(), "eth0".into()), ("x".into(), "a \"b\"\\c\n".into())];
        let name = "node_network_transmit_bytes_total".to_owned();
        let text = r#"node_network_transmit_bytes_total { device = "eth0", x="a \"b\"\\c\n", }"#;
        assert_eq!(series(text), Series { name, labels });
        for wrong in
            ["", "1a", "a b", "a{", "a{b}", "a{b=1}", "a{b=\"c\"", "a{b=\"c\" d=\"e\"}", "a{=\"c\"}", "a{} 1"]
        {
            assert_eq!(Series::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_line_is_a_series_and_its_number() {
        let line = r#"out{device="eth0",mtu="1500"} 1.5e9 1700000000000"#;
        let (found, number) = Series::sample(line).unwrap();
        assert_eq!(number, 1.5e9);
        assert!(series(r#"out{device="eth0"}"#).matches(&found));
        assert!(series("out").matches(&found));
        assert!(!series(r#"out{device="eth1"}"#).matches(&found));
        assert!(!series(r#"out{speed="1"}"#).matches(&found));
        for none in ["# HELP out Octets.", "", "out", "out ok", "{} 1"] {
            assert_eq!(Series::sample(none), None, "{none}");
        }
    }

    proptest! {
        // Reading a line never panics.
        #[test]
        fn any_line_is_a_sample_or_none(line in "\\PC*|[a-z]{1,3}[{\"=,\\\\ a1}]{0,30}") {
            let _ = Series::sample(&line);
        }
    }
}
