//! The checks of a source, with intervals, timeouts and thresholds that keep the one-TTL promise.

use std::time::Duration;

use super::draft::{Probe, Service, Site};
use super::settle::{distinct, label};
use crate::files::issue::Issue;
use crate::files::text::duration::shown;
use crate::health::check::{CheckKind, HealthCheck, HoldDown};
use crate::health::detection_bound::DetectionBound;

/// Interval, timeout, and `fall`, the number of failures that turn a verdict.
pub(super) type Pace = (Duration, Duration, u32);

/// Paces for checks that cannot see a silent death within the TTL: the first one that can is written, or else the last.
const PACES: [Pace; 4] = [pace(1000, 2500, 5), pace(1000, 1000, 4), pace(500, 500, 2), pace(200, 250, 2)];

const fn pace(interval_ms: u64, timeout_ms: u64, fall: u32) -> Pace {
    (Duration::from_millis(interval_ms), Duration::from_millis(timeout_ms), fall)
}

/// A check as it will be written.
pub(super) struct SettledCheck {
    pub(super) key: String,
    /// The comment above the check.
    pub(super) about: String,
    pub(super) what: What,
}

/// What a check does.
pub(super) enum What {
    Probe(Box<HealthCheck>),
    /// A check of kind `all`, made of the checks with these keys.
    All(Vec<String>),
}

/// All checks of all services.
pub(super) struct Checks {
    /// The source's check, and what is written for it.
    probes: Vec<(HealthCheck, SettledCheck)>,
    together: Vec<SettledCheck>,
    /// The check for sites that the source does not probe.
    otherwise: HealthCheck,
}

impl Checks {
    /// The checks of these services; `port` is probed where the source probes nothing.
    pub(super) fn of(services: &[&Service], port: u16, remarks: &mut Vec<Issue>) -> Checks {
        let otherwise = check(&format!("tcp-{port}"), CheckKind::Tcp, port, PACES[0]);
        let mut checks = Checks { probes: Vec::new(), together: Vec::new(), otherwise };
        let bare = services.iter().find(|service| service.sites.iter().any(|site| site.probes.is_empty()));
        if let Some(service) = bare {
            let what = format!("nothing probes the addresses of `{}`", service.owner);
            remarks.push(Issue::warning(service.at.clone(), what).remedy(format!(
                "here they, and others like them, are probed by a TCP connection to port {port}: say in zones/clusters.toml what \
                 they serve, or import again with `--port`"
            )));
        }
        let mut found: Vec<(Probe, u32)> = Vec::new();
        for service in services {
            let own = service.sites.iter().flat_map(|site| checks.probes_of(site, service));
            for probe in own {
                match found.iter_mut().find(|(other, _)| other.check == probe.check) {
                    Some((_, ttl_s)) => *ttl_s = service.ttl_s.min(*ttl_s),
                    None => found.push((probe, service.ttl_s)),
                }
            }
        }
        for (probe, ttl_s) in found {
            let settled = checks.settle(&probe, Duration::from_secs(ttl_s.max(1).into()), remarks);
            checks.probes.push((probe.check, settled));
        }
        for site in services.iter().flat_map(|service| &service.sites).filter(|site| site.probes.len() > 1) {
            let of = checks.keys(site);
            if !checks.together.iter().any(|check| matches!(&check.what, What::All(others) if *others == of))
            {
                let key = distinct(&label(&of.join("-and-"), "all"), |key| checks.is_taken(key));
                let about = "All of them must succeed.".into();
                checks.together.push(SettledCheck { key, about, what: What::All(of) });
            }
        }
        checks
    }

    fn probes_of(&self, site: &Site, service: &Service) -> Vec<Probe> {
        if !site.probes.is_empty() {
            return site.probes.clone();
        }
        vec![Probe { check: self.otherwise.clone(), at: service.at.clone(), unseen: Duration::ZERO }]
    }

    fn is_taken(&self, key: &str) -> bool {
        self.probes.iter().map(|(_, check)| check).chain(&self.together).any(|check| check.key == key)
    }

    /// Keeps the source's interval, timeout and thresholds if both the source and steerdns see a silent death within
    /// `ttl` by them; else takes faster ones.
    fn settle(&self, probe: &Probe, ttl: Duration, remarks: &mut Vec<Issue>) -> SettledCheck {
        let key = distinct(&label(&probe.check.key, "check"), |key| self.is_taken(key));
        let mut check = HealthCheck { key: key.as_str().into(), ..probe.check.clone() };
        check.interval = check.interval.clamp(Duration::from_millis(100), Duration::from_secs(3600));
        check.timeout = check.timeout.clamp(Duration::from_millis(50), Duration::from_secs(60));
        check.fall = check.fall.clamp(1, 100);
        check.rise = check.rise.clamp(1, 100);
        let is_kept = |check: &HealthCheck| DetectionBound::worst_case(check).total() <= ttl;
        if probe.unseen > ttl || !is_kept(&check) {
            let faster = PACES.into_iter().map(|pace| paced(&check, pace));
            check = faster.clone().find(is_kept).or_else(|| faster.clone().next_back()).unwrap_or(check);
        }
        let now = shown(DetectionBound::worst_case(&check).total());
        let about = match probe.unseen {
            Duration::ZERO => format!("A silent death is seen within {now}."),
            unseen => format!("A silent death is seen within {now}; it was {} before.", shown(unseen)),
        };
        if probe.unseen > ttl {
            let what = format!(
                "check `{key}` lets a death go unseen for {}, longer than the TTL of {} that answers have",
                shown(probe.unseen),
                shown(ttl)
            );
            remarks.push(
                Issue::warning(probe.at.clone(), what).remedy(format!(
                    "here it probes every {}, and sees it within {now}",
                    shown(check.interval)
                )),
            );
        }
        SettledCheck { key, about, what: What::Probe(check.into()) }
    }

    fn keys(&self, site: &Site) -> Vec<String> {
        let bare = [&self.otherwise];
        let own: Vec<&HealthCheck> = site.probes.iter().map(|probe| &probe.check).collect();
        let own = if own.is_empty() { &bare[..] } else { &own };
        let settled = own.iter().filter_map(|own| self.probes.iter().find(|(check, _)| check == *own));
        settled.map(|(_, settled)| settled.key.clone()).collect()
    }

    /// The key of the check that judges a site.
    pub(super) fn key(&self, site: &Site) -> String {
        let mut keys = self.keys(site);
        let together = self.together.iter().find(|check| matches!(&check.what, What::All(of) if *of == keys));
        together.map_or_else(|| keys.swap_remove(0), |check| check.key.clone())
    }

    /// All checks: first those that probe, then those that combine others.
    pub(super) fn settled(self) -> Vec<SettledCheck> {
        self.probes.into_iter().map(|(_, check)| check).chain(self.together).collect()
    }
}

fn paced(check: &HealthCheck, (interval, timeout, fall): Pace) -> HealthCheck {
    HealthCheck {
        interval: interval.min(check.interval),
        timeout: timeout.min(check.timeout),
        fall: fall.min(check.fall),
        ..check.clone()
    }
}

/// A check with this pace, and with a `rise` that equals its `fall`.
pub(super) fn check(key: &str, kind: CheckKind, port: u16, (interval, timeout, fall): Pace) -> HealthCheck {
    HealthCheck {
        key: key.into(),
        kind,
        port,
        interval,
        timeout,
        fall,
        rise: fall,
        hold_down: HoldDown::default(),
        proxy_protocol: None,
        secrets: Default::default(),
    }
}
