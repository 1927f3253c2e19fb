//! The load that a target reports over HTTP: in a header that is always read, or in the body if the check says so.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::time::{Duration, Instant};

use hyper::header::HeaderMap;
use serde_json::Value;

use super::Probe;
use super::body::Reading;
use super::fault::{Fault, one_line};
use crate::base::lock::lock_ignore_poison;
use crate::health::load_source::{LoadMetric, LoadSource, PrometheusSeries};
use crate::health::probe_details::ProbeDetail;

/// The header of Open Request Cost Aggregation (ORCA: xds.data.orca.v3, gRFC A51).
const HEADER: &str = "endpoint-load-metrics";
/// The least time between two readings of a rate: during a doubt, probes follow one another within 200 ms.
const APART_MIN: Duration = Duration::from_millis(500);
/// The least time that a body gets to arrive within the deadline: near targets answer within a millisecond.
const PATIENCE_MIN: Duration = Duration::from_millis(200);

/// After a longer stall of this server, the time of a counter's reading is too uncertain for a rate.
const STALL_MAX: Duration = Duration::from_millis(100);

/// A reading of a counter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    number: f64,
    at: Instant,
}

/// The load in the headers of a response.
pub(super) fn from_headers(headers: &HeaderMap) -> Option<ProbeDetail> {
    noted(orca(headers.get(HEADER)?.to_str().ok()?)?)
}

/// Reads the load in the body of a successful response. The body gets as long again as the probe has taken so far. If the load cannot be
/// read, the target gets a warning and the probe still succeeds.
pub(super) async fn read(
    probe: &Probe<'_>,
    source: &LoadSource,
    body: &mut Reading,
    notes: &mut Vec<ProbeDetail>,
) {
    let load = number(probe, source, body).await.and_then(|number| {
        let number = match source.is_rate {
            false => Some(number),
            true if probe.deadline.stalled() > STALL_MAX => None,
            true => {
                let mut last = lock_ignore_poison(&probe.memory.load);
                rate(&mut last, Sample { number, at: Instant::now() })
            }
        };
        let note = |number: f64| noted(number / source.max).ok_or_else(|| format!("{number} is not a load"));
        number.map(note).transpose()
    });
    notes.push(ProbeDetail::Warning(load.as_ref().err().map(|what| one_line(&format!("no load: {what}")))));
    notes.extend(load.ok().flatten());
}

async fn number(probe: &Probe<'_>, source: &LoadSource, body: &mut Reading) -> Result<f64, String> {
    let patience = probe.deadline.passed().max(PATIENCE_MIN);
    let whole = probe.deadline.wait(probe.deadline.wait_for(patience, body.whole())).await;
    let whole = match whole {
        Some(Some(Ok(whole))) => whole,
        Some(Some(Err(Fault::Target(cause)))) => return Err(cause.to_string()),
        Some(Some(Err(Fault::Local(what) | Fault::Unsent(what)))) => return Err(what.to_string()),
        Some(None) | None => return Err("the body arrived too late".into()),
    };
    figure(&source.metric, whole).ok_or_else(|| "it is not in the body".into())
}

/// The growth per second since the last reading; `None` without a usable one.
fn rate(last: &mut Option<Sample>, now: Sample) -> Option<f64> {
    let Some(before) = *last else {
        *last = Some(now);
        return None;
    };
    let apart = now.at.saturating_duration_since(before.at);
    if apart < APART_MIN {
        return None;
    }
    *last = Some(now);
    // A counter that went back was reset.
    (now.number >= before.number).then(|| (now.number - before.number) / apart.as_secs_f64())
}

fn noted(used: f64) -> Option<ProbeDetail> {
    (used.is_finite() && used >= 0.0).then_some(ProbeDetail::Load { used })
}

fn figure(figure: &LoadMetric, body: &[u8]) -> Option<f64> {
    match figure {
        LoadMetric::Json(pointer) => {
            let numbers = numbers(&serde_json::from_slice(body).ok()?, pointer);
            (!numbers.is_empty()).then(|| numbers.iter().sum::<f64>() / numbers.len() as f64)
        }
        LoadMetric::Prometheus(meant) => {
            let samples = str::from_utf8(body).ok()?.lines().filter_map(PrometheusSeries::parse_sample);
            samples.filter(|(series, _)| meant.matches(series)).map(|(_, number)| number).reduce(|a, b| a + b)
        }
    }
}

/// The numbers at a JSON pointer. A step `*` leads to all elements of an array, or to all members of an object that has none named `*`.
fn numbers(value: &Value, pointer: &str) -> Vec<f64> {
    let Some(steps) = pointer.strip_prefix('/') else { return value.as_f64().into_iter().collect() };
    let (step, rest) = pointer.split_at(1 + steps.find('/').unwrap_or(steps.len()));
    let below: Vec<&Value> = match (value.pointer(step), value) {
        (Some(one), _) => vec![one],
        (None, Value::Array(all)) if step == "/*" => all.iter().collect(),
        (None, Value::Object(all)) if step == "/*" => all.values().collect(),
        (None, _) => Vec::new(),
    };
    below.into_iter().flat_map(|value| numbers(value, rest)).collect()
}

/// The load in an ORCA header: that of the application, else the highest named utilization, else that of the processor. Zero is proto3's
/// default and counts as missing, unless there is nothing else.
fn orca(header: &str) -> Option<f64> {
    let (form, body) = header.trim().split_once(' ')?;
    let [application, named, processor] = match form {
        "JSON" => in_json(&serde_json::from_str(body).ok()?),
        "TEXT" => in_text(body),
        _ => return None,
    };
    let reported = [application, named, processor].into_iter().flatten();
    let reported = reported.filter(|used| used.is_finite() && *used >= 0.0);
    let mut zero = None;
    for used in reported {
        if used > 0.0 {
            return Some(used);
        }
        zero = Some(used);
    }
    zero
}

fn in_json(report: &Value) -> [Option<f64>; 3] {
    // Protocol buffers' JSON allows both spellings.
    let number = |names: [&str; 2]| names.into_iter().find_map(|name| report.get(name)?.as_f64());
    let named = report.get("utilization").and_then(Value::as_object);
    let named = named.and_then(|named| named.values().filter_map(Value::as_f64).reduce(f64::max));
    [
        number(["application_utilization", "applicationUtilization"]),
        named,
        number(["cpu_utilization", "cpuUtilization"]),
    ]
}

fn in_text(report: &str) -> [Option<f64>; 3] {
    let pairs = || report.split(',').filter_map(|pair| pair.split_once('='));
    let pairs =
        || pairs().filter_map(|(name, number)| Some((name.trim(), number.trim().parse::<f64>().ok()?)));
    let number = |wanted: &str| pairs().find(|(name, _)| *name == wanted).map(|(_, number)| number);
    let named = pairs().filter(|(name, _)| name.starts_with("utilization."));
    let named = named.map(|(_, number)| number).reduce(f64::max);
    [number("application_utilization"), named, number("cpu_utilization")]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    #[test]
    fn application_load_outranks_named_load_and_that_the_processors() {
        let cases = [
            (
                r#"JSON {"cpu_utilization":0.3,"application_utilization":0.8,"utilization":{"net":0.9}}"#,
                Some(0.8),
            ),
            (r#"JSON {"cpu_utilization":0.3,"utilization":{"net":0.9,"disk":0.1}}"#, Some(0.9)),
            (
                r#"JSON {"cpuUtilization":0.3,"rps_fractional":900,"named_metrics":{"utilization":7}}"#,
                Some(0.3),
            ),
            (r#"JSON {"application_utilization":0,"cpu_utilization":0.5}"#, Some(0.5)),
            (r#"JSON {"application_utilization":0}"#, Some(0.0)),
            ("TEXT cpu_utilization=0.3, application_utilization=0.8", Some(0.8)),
            ("TEXT cpu_utilization=0.3,utilization.net=0.9,utilization.disk=0.1", Some(0.9)),
            ("TEXT cpu_utilization=1.2", Some(1.2)),
            ("TEXT cpu_utilization=inf", None),
            ("TEXT cpu_utilization=-1", None),
            ("TEXT rps_fractional=5", None),
            ("BIN CgkJ", None),
            ("JSON []", None),
            ("JSON", None),
            ("", None),
        ];
        for (header, used) in cases {
            assert_eq!(orca(header), used, "{header}");
        }
    }

    #[test]
    fn the_load_is_a_json_number_or_the_sum_of_series() {
        let json = LoadMetric::Json("/network/outBps".into());
        assert_eq!(figure(&json, br#"{"network":{"outBps":4500}}"#), Some(4500.0));
        assert_eq!(figure(&json, br#"{"network":{"outBps":"4500"}}"#), None);
        assert_eq!(figure(&json, b"{"), None);
        let out = LoadMetric::Prometheus(PrometheusSeries::parse(r#"out{device="eth0"}"#).unwrap());
        let text = b"# TYPE out counter\nout{device=\"lo\"} 9\nout{device=\"eth0\",q=\"1\"} 4\nout{device=\"eth0\",q=\"2\"} 5\n";
        assert_eq!(figure(&out, text), Some(9.0));
        assert_eq!(figure(&out, b"in 3\n"), None);
    }

    #[test]
    fn a_rate_needs_two_readings_apart_and_no_reset_between() {
        let start = Instant::now();
        let at = |number: f64, ms: u64| Sample { number, at: start + Duration::from_millis(ms) };
        let mut last = None;
        assert_eq!(rate(&mut last, at(1000.0, 0)), None);
        assert_eq!(rate(&mut last, at(1200.0, 200)), None, "too close");
        assert_eq!(rate(&mut last, at(3000.0, 1000)), Some(2000.0));
        assert_eq!(rate(&mut last, at(10.0, 2000)), None, "the counter was reset");
        assert_eq!(rate(&mut last, at(110.0, 3000)), Some(100.0));
    }

    proptest! {
        // Reading never panics.
        #[test]
        fn any_header_is_read(header in "(JSON|TEXT|BIN) \\PC*") {
            let _ = orca(&header);
        }
    }
}
