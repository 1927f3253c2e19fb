//! Converts imported health checks, adjusting their timing so that failures are detected within one TTL.

use std::time::Duration;

use super::format_truncated_list;
use super::lower::{sanitize_key, unique_key};
use super::model::{ImportedProbe, ImportedService, ImportedSite};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::text::duration::format_duration;
use steerdns_config::validate::derived_timing::with_default_timing;
use steerdns_core::health::check::{CheckKind, HealthCheck};
use steerdns_core::health::detection_bound::DetectionBound;
use steerdns_core::health::quorum::MAX_VOTE_PROPAGATION;

/// Interval, timeout and `fall` (the number of failures that mark a node down).
pub(super) type ProbeTiming = (Duration, Duration, u32);

/// A check as it appears in the generated file.
pub(super) struct OutputCheck {
    pub(super) key: String,
    /// The comment above the check.
    pub(super) comment: String,
    pub(super) body: OutputCheckBody,
}

/// What a check does: probe nodes, or combine other checks.
pub(super) enum OutputCheckBody {
    Probe(Box<HealthCheck>, TimingKeys),
    /// A check of kind `all`, which combines the checks with these keys.
    All(Vec<String>),
}

/// The timing keys that are written for a check. steerdns derives the others from the TTL.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum TimingKeys {
    All,
    Timeout,
    None,
}

/// The checks of all imported services.
pub(super) struct OutputChecks {
    /// Each imported check, with the check generated for it.
    probes: Vec<(HealthCheck, OutputCheck)>,
    combined: Vec<OutputCheck>,
    /// The check for sites that have none in the source.
    default_check: HealthCheck,
}

impl OutputChecks {
    /// Sites without a check get a TCP check on `default_port`.
    pub(super) fn from_services(
        services: &[&ImportedService],
        default_port: u16,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> OutputChecks {
        let default_check = HealthCheck::new(&format!("tcp-{default_port}"), CheckKind::Tcp, default_port);
        let mut checks = OutputChecks { probes: Vec::new(), combined: Vec::new(), default_check };

        let is_unchecked =
            |service: &&ImportedService| service.sites.iter().any(|site| site.probes.is_empty());
        let unchecked: Vec<&ImportedService> = services.iter().copied().filter(is_unchecked).collect();
        if let Some(first) = unchecked.first() {
            let names = format_truncated_list(unchecked.iter().map(|service| &service.owner));
            let verb = if unchecked.len() == 1 { "has" } else { "have" };
            let message = format!("{names} {verb} addresses without a health check");
            let warning = Diagnostic::warning(first.span.clone(), message).with_hint(format!(
                "addresses that have no health check are imported with a TCP check on port {default_port}; \
                 edit the TCP check in zones/clusters.toml, or import again with `--port`"
            ));
            diagnostics
                .push(unchecked.iter().fold(warning, |warning, service| warning.affecting(&service.owner)));
        }

        let mut unique_probes: Vec<(ImportedProbe, u32)> = Vec::new();
        for service in services {
            let service_probes =
                service.sites.iter().flat_map(|site| checks.probes_or_default(site, service));
            for probe in service_probes {
                match unique_probes.iter_mut().find(|(other, _)| other.check == probe.check) {
                    Some((_, ttl_secs)) => *ttl_secs = service.ttl_secs.min(*ttl_secs),
                    None => unique_probes.push((probe, service.ttl_secs)),
                }
            }
        }
        for (probe, ttl_secs) in unique_probes {
            let output =
                checks.convert_probe(&probe, Duration::from_secs(ttl_secs.max(1).into()), diagnostics);
            checks.probes.push((probe.check, output));
        }

        for site in services.iter().flat_map(|service| &service.sites).filter(|site| site.probes.len() > 1) {
            let member_keys = checks.member_keys(site);
            if !checks
                .combined
                .iter()
                .any(|check| matches!(&check.body, OutputCheckBody::All(members) if *members == member_keys))
            {
                let key = unique_key(&sanitize_key(&member_keys.join("-and-"), "all"), |key| {
                    checks.is_key_taken(key)
                });
                let comment = "Passes only if all of these checks pass.".into();
                checks.combined.push(OutputCheck { key, comment, body: OutputCheckBody::All(member_keys) });
            }
        }
        checks
    }

    fn probes_or_default(&self, site: &ImportedSite, service: &ImportedService) -> Vec<ImportedProbe> {
        if !site.probes.is_empty() {
            return site.probes.clone();
        }
        vec![ImportedProbe {
            check: self.default_check.clone(),
            span: service.span.clone(),
            detection_time: Duration::ZERO,
        }]
    }

    fn is_key_taken(&self, key: &str) -> bool {
        self.probes.iter().map(|(_, check)| check).chain(&self.combined).any(|check| check.key == key)
    }

    /// Warns if the timing differs from the source's.
    fn convert_probe(
        &self,
        probe: &ImportedProbe,
        ttl: Duration,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> OutputCheck {
        let key = unique_key(&sanitize_key(&probe.check.key, "check"), |key| self.is_key_taken(key));
        let (check, timing_keys) = choose_timing(probe, ttl);
        let source_timeout = probe.check.timeout;
        let is_changed = timing_keys != TimingKeys::All || check.timeout < source_timeout;
        if is_changed && !probe.detection_time.is_zero() {
            let slow_time =
                if probe.detection_time > ttl { probe.detection_time } else { detection_time(&probe.check) };
            let message = if slow_time > ttl {
                format!(
                    "health check `{key}` can take up to {} to detect a failure, which is longer than the TTL \
                     of {}",
                    format_duration(slow_time),
                    format_duration(ttl)
                )
            } else {
                format!("the timing of health check `{key}` is out of range")
            };
            let hint = if check.timeout < source_timeout {
                format!(
                    "the timeout is shortened from {} to {}, so slower nodes are removed from rotation; to keep \
                     them, set the check's `timeout` and the service's `detect_within`",
                    format_duration(source_timeout),
                    format_duration(check.timeout)
                )
            } else {
                "the health check keeps its timeout, and its other timing is derived from the TTL".into()
            };
            diagnostics.push(Diagnostic::warning(probe.span.clone(), message).with_hint(hint));
        }

        let comment = match timing_keys {
            TimingKeys::All => format!(
                "Detects an unresponsive node within {} (previously {}).",
                format_duration(detection_time(&check)),
                format_duration(probe.detection_time)
            ),
            TimingKeys::Timeout | TimingKeys::None => "Omitted timing keys are derived from the TTL.".into(),
        };
        OutputCheck { key, comment, body: OutputCheckBody::Probe(check.into(), timing_keys) }
    }

    /// Returns the service's `detect_within`, with a warning, if its TTL is too short for one of its checks.
    pub(super) fn choose_detect_within(
        &self,
        service: &ImportedService,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<Duration> {
        let keys: Vec<String> = service.sites.iter().flat_map(|site| self.member_keys(site)).collect();
        let times = self.probes.iter().filter_map(|(_, output)| match &output.body {
            OutputCheckBody::Probe(check, _) if keys.contains(&output.key) => Some(detection_time(check)),
            _ => None,
        });
        let slowest = times.max()?;
        if slowest <= Duration::from_secs(service.ttl_secs.into()) {
            return None;
        }

        // Allowing for votes keeps the configuration valid when the server joins a fleet.
        let limit = Duration::from_secs_f64((slowest + MAX_VOTE_PROPAGATION).as_secs_f64().ceil());
        let message = format!(
            "`{}` has a TTL of {}s, which is too short to detect a failure reliably",
            service.owner, service.ttl_secs
        );
        let hint = format!("the service is imported with `detect_within = \"{}\"`", format_duration(limit));
        diagnostics.push(Diagnostic::warning(service.span.clone(), message).with_hint(hint));
        Some(limit)
    }

    /// Returns the keys of the site's individual checks, as opposed to the check that combines them.
    fn member_keys(&self, site: &ImportedSite) -> Vec<String> {
        let default = [&self.default_check];
        let checks: Vec<&HealthCheck> = site.probes.iter().map(|probe| &probe.check).collect();
        let checks = if checks.is_empty() { &default[..] } else { &checks };
        let output =
            checks.iter().filter_map(|wanted| self.probes.iter().find(|(check, _)| check == *wanted));
        output.map(|(_, output)| output.key.clone()).collect()
    }

    /// If the site has several checks, this is the one that requires all of them to pass.
    pub(super) fn key_for_site(&self, site: &ImportedSite) -> String {
        let mut keys = self.member_keys(site);
        let combined = self
            .combined
            .iter()
            .find(|check| matches!(&check.body, OutputCheckBody::All(members) if *members == keys));
        combined.map_or_else(|| keys.swap_remove(0), |check| check.key.clone())
    }

    /// Returns the checks that probe nodes first, then the composite ones.
    pub(super) fn into_list(self) -> Vec<OutputCheck> {
        self.probes.into_iter().map(|(_, check)| check).chain(self.combined).collect()
    }
}

/// Keeps the source's timing if both the source and steerdns detect an unresponsive node within `ttl` with it.
/// Otherwise keeps at least the timeout if it fits, because the timeout decides which nodes are healthy.
fn choose_timing(probe: &ImportedProbe, ttl: Duration) -> (HealthCheck, TimingKeys) {
    let derived = with_default_timing(&probe.check, ttl);
    if probe.detection_time.is_zero() {
        return (derived, TimingKeys::None);
    }

    let mut source = probe.check.clone();
    source.interval = source.interval.clamp(Duration::from_millis(100), Duration::from_secs(3600));
    source.timeout = source.timeout.clamp(Duration::from_millis(50), Duration::from_secs(60));
    source.fall = source.fall.clamp(1, 100);
    source.rise = source.rise.clamp(1, 100);
    if probe.detection_time.max(detection_time(&source)) <= ttl {
        return (source, TimingKeys::All);
    }

    let with_timeout = HealthCheck { timeout: source.timeout, ..derived.clone() };
    if source.timeout <= derived.timeout || detection_time(&with_timeout) <= ttl {
        (with_timeout, TimingKeys::Timeout)
    } else {
        (derived, TimingKeys::None)
    }
}

fn detection_time(check: &HealthCheck) -> Duration {
    DetectionBound::worst_case(check).total()
}

/// `fall` is also used as `rise`.
pub(super) fn build_check(
    key: &str,
    kind: CheckKind,
    port: u16,
    (interval, timeout, fall): ProbeTiming,
) -> HealthCheck {
    HealthCheck { interval, timeout, fall, rise: fall, ..HealthCheck::new(key, kind, port) }
}
