//! Describes where an HTTP response reports its node's load, and parses Prometheus series.

/// Where the body of a response reports the load.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadSource {
    /// The number to read.
    pub metric: LoadMetric,
    /// The value at full load, above 0. If `is_rate` is set, this is the increase per second. If `None`,
    /// each node has [its own](super::target::ProbeSpec::full_load).
    pub max: Option<f64>,
    /// Whether the number is a counter whose rate of increase is the load; default false.
    pub is_rate: bool,
    /// If the number counts connected clients, its value without any clients, which may include the probe's
    /// own connection. `None` (default) if it measures something else.
    pub client_baseline: Option<u32>,
}

/// The location of the load value in a response body.
#[derive(Clone, Debug, PartialEq)]
pub enum LoadMetric {
    /// The number at a JSON pointer (RFC 6901). A `*` segment matches all elements or members, and yields
    /// their mean, or their sum if they count clients.
    Json(String),
    /// A series in the Prometheus text format. Multiple matching series are summed.
    Prometheus(PrometheusSeries),
    /// The highest of several series, which differ in one label. A node needs only one of them.
    PrometheusAlternatives(Vec<PrometheusSeries>),
}

impl LoadMetric {
    /// Parses a selector, in which one label may list literal alternatives, as in `device=~"eth0|bond0"`.
    pub fn parse_prometheus(text: &str) -> Option<LoadMetric> {
        if let Some(series) = PrometheusSeries::parse(text) {
            return Some(LoadMetric::Prometheus(series));
        }

        let (before, rest) = text.split_once("=~")?;
        let (values, after) = rest.trim_start().strip_prefix('"')?.split_once('"')?;
        if values.contains(['*', '+', '?', '(', '[', '{', '^', '$', '\\']) {
            return None;
        }
        let alternatives =
            values.split('|').map(|value| PrometheusSeries::parse(&format!("{before}=\"{value}\"{after}")));
        Some(LoadMetric::PrometheusAlternatives(alternatives.collect::<Option<_>>()?))
    }

    fn name(&self) -> &str {
        match self {
            LoadMetric::Json(pointer) => pointer,
            LoadMetric::Prometheus(series) => &series.name,
            LoadMetric::PrometheusAlternatives(alternatives) => {
                alternatives.first().map_or("", |series| &series.name)
            }
        }
    }
}

/// A Prometheus series, or a selector for series with this name and at least these labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrometheusSeries {
    pub name: String,
    /// Label names and values.
    pub labels: Vec<(String, String)>,
}

impl LoadSource {
    /// Returns whether the load falls to almost nothing without clients: it is in the unit of the capacities, or the
    /// rate of bytes. An idle node still uses its CPU, and answers probes.
    pub(crate) fn measures_traffic(&self) -> bool {
        let name = self.metric.name().to_ascii_lowercase();
        (self.max.is_none() || self.is_rate)
            && !["cpu", "seconds", "request"].iter().any(|word| name.contains(word))
    }
}

impl PrometheusSeries {
    /// Parses `name` or `name{label="value",…}`. Returns `None` for anything else.
    pub fn parse(text: &str) -> Option<PrometheusSeries> {
        let mut parser = SeriesParser { rest: text.trim() };
        let series = parser.parse_series()?;
        parser.rest.is_empty().then_some(series)
    }

    /// Parses a line of the Prometheus text format into a series and its value. Returns `None` for comments
    /// and malformed lines.
    pub fn parse_sample(line: &str) -> Option<(PrometheusSeries, f64)> {
        let mut parser = SeriesParser { rest: line.trim() };
        let series = parser.parse_series()?;
        // A timestamp may follow the number.
        let number = parser.rest.split_ascii_whitespace().next()?;
        Some((series, number.parse().ok()?))
    }

    /// Returns whether `other` has this series' metric name and all of its labels. It may have additional
    /// labels.
    pub fn matches(&self, other: &PrometheusSeries) -> bool {
        self.name == other.name && self.labels.iter().all(|label| other.labels.contains(label))
    }
}

/// Parses a series at the start of a string.
struct SeriesParser<'t> {
    rest: &'t str,
}

impl SeriesParser<'_> {
    /// Consumes a metric name and optional labels, as in `name{a="b"}`. Returns `None` on a syntax error.
    fn parse_series(&mut self) -> Option<PrometheusSeries> {
        let name = self.parse_identifier(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':')?;
        let mut labels = Vec::new();
        if self.consume_char('{') {
            while !self.consume_char('}') {
                let label = self.parse_identifier(|c| c.is_ascii_alphanumeric() || c == '_')?;
                if !self.consume_char('=') || !self.consume_char('"') {
                    return None;
                }
                labels.push((label, self.parse_quoted()?));
                if !self.consume_char(',') && !self.rest.starts_with('}') {
                    return None;
                }
            }
        }
        Some(PrometheusSeries { name, labels })
    }

    /// Parses an identifier of characters that `is_valid` accepts. It must not be empty or start with a
    /// digit.
    fn parse_identifier(&mut self, is_valid: impl Fn(char) -> bool) -> Option<String> {
        let end = self.rest.find(|c| !is_valid(c)).unwrap_or(self.rest.len());
        let (token, rest) = self.rest.split_at(end);
        self.rest = rest.trim_start();
        let has_valid_start = token.starts_with(|c: char| !c.is_ascii_digit());
        has_valid_start.then(|| token.to_owned())
    }

    /// Consumes `expected` and any whitespace after it. Returns `false` if the input starts with something
    /// else.
    fn consume_char(&mut self, expected: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(expected) else { return false };
        // Whitespace after an opening quote is part of the value.
        self.rest = if expected == '"' { rest } else { rest.trim_start() };
        true
    }

    /// Parses a label value up to the closing quote, unescaping `\\`, `\"` and `\n`.
    fn parse_quoted(&mut self) -> Option<String> {
        let mut text = String::new();
        let mut characters = self.rest.char_indices();
        while let Some((index, character)) = characters.next() {
            match character {
                '"' => {
                    self.rest = self.rest[index + 1..].trim_start();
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

    fn parse_valid_series(text: &str) -> PrometheusSeries {
        PrometheusSeries::parse(text).unwrap()
    }

    #[test]
    fn parses_series_name_and_labels() {
        assert_eq!(parse_valid_series("up"), PrometheusSeries { name: "up".into(), labels: vec![] });
        let labels = vec![("device".into(), "eth0".into()), ("x".into(), "a \"b\"\\c\n".into())];
        let name = "node_network_transmit_bytes_total".to_owned();
        let text = r#"node_network_transmit_bytes_total { device = "eth0", x="a \"b\"\\c\n", }"#;
        assert_eq!(parse_valid_series(text), PrometheusSeries { name, labels });
        for invalid in
            ["", "1a", "a b", "a{", "a{b}", "a{b=1}", "a{b=\"c\"", "a{b=\"c\" d=\"e\"}", "a{=\"c\"}", "a{} 1"]
        {
            assert_eq!(PrometheusSeries::parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn parses_sample_line_into_series_and_value() {
        let line = r#"out{device="eth0",mtu="1500"} 1.5e9 1700000000000"#;
        let (found, number) = PrometheusSeries::parse_sample(line).unwrap();
        assert_eq!(number, 1.5e9);
        assert!(parse_valid_series(r#"out{device="eth0"}"#).matches(&found));
        assert!(parse_valid_series("out").matches(&found));
        assert!(!parse_valid_series(r#"out{device="eth1"}"#).matches(&found));
        assert!(!parse_valid_series(r#"out{speed="1"}"#).matches(&found));
        for line in ["# HELP out Octets.", "", "out", "out ok", "{} 1"] {
            assert_eq!(PrometheusSeries::parse_sample(line), None, "{line}");
        }
    }

    proptest! {
        // Parsing a line never panics.
        #[test]
        fn parsing_any_line_does_not_panic(line in "\\PC*|[a-z]{1,3}[{\"=,\\\\ a1}]{0,30}") {
            let _ = PrometheusSeries::parse_sample(&line);
        }
    }
}
