//! Finds the numbers that a [`LoadMetric`] selects in a JSON or Prometheus page.
//!
//! An empty collection, such as the streams of an idle node, reads as 0. A missing one is an error.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde_json::Value;

use steerdns_core::health::counter_rate::SeriesValues;
use steerdns_core::health::load_source::{LoadMetric, PrometheusSeries};

pub(super) struct SelectedNumbers {
    pub(super) total: f64,
    /// For each alternative, its Prometheus series, or the mean of the JSON numbers. It is empty if the node lacks it.
    pub(super) alternatives: Vec<SeriesValues>,
}

/// The error is the cause, for operators.
pub(super) fn select_numbers(metric: &LoadMetric, body: &[u8]) -> Result<SelectedNumbers, String> {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start_matches('\u{feff}');
    match metric {
        LoadMetric::Json(pointer) => select_from_json(pointer, text),
        LoadMetric::Prometheus(selector) => select_alternatives(std::slice::from_ref(selector), text),
        LoadMetric::PrometheusAlternatives(selectors) => select_alternatives(selectors, text),
    }
}

fn select_alternatives(selectors: &[PrometheusSeries], text: &str) -> Result<SelectedNumbers, String> {
    let results: Vec<_> = selectors.iter().map(|selector| select_series(selector, text)).collect();
    let Some(total) = results.iter().flatten().map(|series| series.values().sum()).reduce(f64::max) else {
        let mut errors: Vec<String> = results.into_iter().filter_map(Result::err).collect();
        errors.dedup();
        return Err(errors.join("; "));
    };
    Ok(SelectedNumbers { total, alternatives: results.into_iter().map(Result::unwrap_or_default).collect() })
}

/// Skips the matches of a `*` that have no number, unless none has one.
fn select_from_json(pointer: &str, text: &str) -> Result<SelectedNumbers, String> {
    let document = serde_json::from_str(text).map_err(|_| "the response body is not valid JSON")?;
    let mut matches = match_pointer(&document, pointer);
    // Next to plain numbers, a string in the same object is something else, such as a version.
    if pointer.ends_with("/*") && matches.iter().flatten().any(|value| value.is_number()) {
        matches.retain(|value| value.is_some_and(Value::is_number));
    }

    let numbers: Vec<f64> = matches.iter().flatten().copied().filter_map(parse_number).collect();
    if numbers.is_empty() && !matches.is_empty() {
        return Err(match matches.iter().flatten().next() {
            Some(Value::Array(_)) => format!("`{pointer}` is an array, not a number"),
            Some(Value::Object(_)) => format!("`{pointer}` is an object, not a number"),
            Some(value) => format!("`{pointer}` is {:.40}, not a number", value.to_string()),
            None => format!("`{pointer}` matches nothing in the response body"),
        });
    }

    // An empty `sum` would be -0.0.
    let total = numbers.iter().fold(0.0, |sum, number| sum + number);
    let mean = total / numbers.len().max(1) as f64;
    // The mean of more or fewer numbers is another series.
    Ok(SelectedNumbers { total, alternatives: vec![[(numbers.len() as u64, mean)].into()] })
}

/// Returns the values at a JSON pointer, with `None` for each missing key. A `*` segment matches all elements of an
/// array, or all members of an object that has no member named `*`.
fn match_pointer<'v>(value: &'v Value, pointer: &str) -> Vec<Option<&'v Value>> {
    let Some(steps) = pointer.strip_prefix('/') else { return vec![Some(value)] };
    let (step, rest) = pointer.split_at(1 + steps.find('/').unwrap_or(steps.len()));
    let children: Vec<&Value> = match (value.pointer(step), value) {
        (Some(child), _) => vec![child],
        (None, Value::Array(items)) if step == "/*" => items.iter().collect(),
        (None, Value::Object(items)) if step == "/*" => items.values().collect(),
        (None, _) => return vec![None],
    };
    children.into_iter().flat_map(|value| match_pointer(value, rest)).collect()
}

fn parse_number(value: &Value) -> Option<f64> {
    match value {
        Value::String(text) => text.trim().parse().ok().filter(|number: &f64| number.is_finite()),
        _ => value.as_f64(),
    }
}

fn select_series(selector: &PrometheusSeries, text: &str) -> Result<SeriesValues, String> {
    let name = &selector.name;
    let mut values = SeriesValues::new();
    for (mut series, value) in sample_lines(name, text).filter_map(PrometheusSeries::parse_sample) {
        if selector.matches(&series) {
            series.labels.sort();
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&series.labels);
            *values.entry(hash).or_default() += value;
        }
    }
    if !values.is_empty() {
        return Ok(values);
    }

    if let Some(line) = sample_lines(name, text).find(|line| PrometheusSeries::parse_sample(line).is_none()) {
        return Err(format!("the value in `{line:.80}` is not a number"));
    }
    if sample_lines(name, text).next().is_some() {
        let labels: Vec<_> =
            selector.labels.iter().map(|(label, value)| format!("{label}={value:?}")).collect();
        return Err(format!("no series of `{name}` has the labels {{{}}}", labels.join(",")));
    }
    if !is_declared(name, text) {
        return Err(format!("`{name}` matches nothing in the response body"));
    }
    Ok([(0, 0.0)].into())
}

/// Parsing every line of a large page would hold up other probes.
fn sample_lines<'t>(name: &str, text: &'t str) -> impl Iterator<Item = &'t str> {
    let lines = text.lines().map(str::trim_start);
    lines.filter(move |line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ', '\t'])))
}

/// Returns whether a `# TYPE` line says that series called `name` can exist. OpenMetrics declares a counter without
/// the `_total` that its series have.
fn is_declared(name: &str, text: &str) -> bool {
    let family = name.trim_suffix("_total");
    let mut types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.trim().split_once(' '));
    match types.find(|(declared, kind)| *declared == name || (*declared, *kind) == (family, "counter")) {
        Some((declared, "counter")) => sample_lines(declared, text)
            .chain(sample_lines(&format!("{declared}_total"), text))
            .next()
            .is_none(),
        Some((_, kind)) => matches!(kind, "gauge" | "untyped" | "unknown"),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_reads(metric: &LoadMetric, body: &str, expected: Result<&str, &str>) {
        match (select_numbers(metric, body.as_bytes()).map(|numbers| numbers.total), expected) {
            (Ok(total), Ok(expected)) => assert_eq!(total.to_string(), expected, "{body}"),
            (Err(cause), Err(expected)) => assert!(cause.contains(expected), "{body}: {cause}"),
            (result, _) => panic!("{body}: {result:?}"),
        }
    }

    #[test]
    fn json_page_yields_its_numbers_or_the_cause() {
        for (body, expected) in [
            (r#"{"s":[{"n":3},{"n":"4.5"},{}]}"#, Ok("7.5")),
            ("\u{feff}{\"s\":[{\"n\":3}]}", Ok("3")),
            (r#"{"s":[]}"#, Ok("0")),
            (r#"{"s":{}}"#, Ok("0")),
            ("{}", Err("`/s/*/n` matches nothing")),
            (r#"{"s":[{"renamed":3}]}"#, Err("matches nothing")),
            (r#"{"s":[{"n":"12 MB"}]}"#, Err("is \"12 MB\", not a number")),
            (r#"{"s":[{"n":"NaN"}]}"#, Err("not a number")),
            (r#"{"s":[{"n":""}]}"#, Err("not a number")),
            (r#"{"s":[{"n":null}]}"#, Err("is null")),
            (r#"{"s":[{"n":[]}]}"#, Err("is an array")),
            ("{", Err("not valid JSON")),
        ] {
            assert_reads(&LoadMetric::Json("/s/*/n".into()), body, expected);
        }
        assert_reads(&LoadMetric::Json("/*".into()), r#"{"hls":40,"rtmp":10,"pid":"4711"}"#, Ok("50"));
        assert_reads(&LoadMetric::Json("/*".into()), r#"{"hls":"40","rtmp":"10"}"#, Ok("50"));
    }

    #[test]
    fn prometheus_page_yields_its_numbers_or_the_cause() {
        let labeled = r#"out{d="a"}"#;
        for (selector, body, expected) in [
            (labeled, "out{d=\"lo\"} 9\nout{d=\"a\",q=\"1\"} 4\nout{d=\"a\",q=\"2\"} 5\n", Ok("9")),
            (labeled, "# TYPE out gauge\r\noutput 3\r\n", Ok("0")),
            (labeled, "# TYPE out gauge\nout{d=\"lo\"} 9\n", Err("has the labels {d=\"a\"}")),
            ("out", "# TYPE out counter\n", Ok("0")),
            ("out_total", "# TYPE out counter\n# EOF\n", Ok("0")),
            ("out_total", "# TYPE out counter\nout 3\n", Err("matches nothing")),
            ("out", "# TYPE out counter\nout_total 3\n", Err("matches nothing")),
            ("out", "# TYPE out histogram\nout_sum 3\n", Err("matches nothing")),
            ("out", "# TYPE output gauge\n", Err("`out` matches nothing")),
            ("out", "# TYPE out gauge\nout n/a\n", Err("`out n/a` is not a number")),
        ] {
            assert_reads(&LoadMetric::Prometheus(PrometheusSeries::parse(selector).unwrap()), body, expected);
        }
    }

    #[test]
    fn highest_alternative_counts_and_others_may_be_missing() {
        let metric = LoadMetric::parse_prometheus(r#"out{device=~"eth0|bond0"}"#).unwrap();
        assert_reads(
            &metric,
            "out{device=\"eth0\"} 3\nout{device=\"bond0\"} 5\nout{device=\"lo\"} 9",
            Ok("5"),
        );
        assert_reads(&metric, "out{device=\"eth0\"} 3", Ok("3"));
        assert_reads(&metric, "out{device=\"eno1\"} 3", Err("bond0"));
        assert_eq!(LoadMetric::parse_prometheus(r#"out{device=~"eth.*"}"#), None);
    }

    #[test]
    fn series_is_identified_by_its_labels_in_any_order() {
        let selector = PrometheusSeries::parse("out").unwrap();
        let series = select_series(&selector, "out{a=\"1\",b=\"2\"} 4\nout{a=\"2\"} 5\noutput 6").unwrap();
        assert_eq!(series.len(), 2);
        assert_eq!(Ok(series), select_series(&selector, "out{a=\"2\"} 5\n out{b=\"2\",a=\"1\"} 4"));
    }
}
