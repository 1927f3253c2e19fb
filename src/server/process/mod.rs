//! Process-level concerns: threads, privileges, the clock check, the status line, the open file limit, and
//! the standard Prometheus `process_*` metrics.

pub(crate) mod clock_check;
pub(crate) mod file_budget;
pub(crate) mod kubernetes;
pub mod memory;
pub mod privileges;
pub(crate) mod status_line;
pub(crate) mod threads;

use crate::error::StartError;
use steerdns_core::base::metrics::Exposition;

pub(crate) fn write_process_metrics(metrics: &mut Exposition) {
    use nix::sys::resource::{UsageWho, getrusage};
    use nix::sys::time::TimeValLike;

    use steerdns_core::base::metrics::MetricKind;

    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let seconds = (usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6;
        let help = "Total user and system CPU time spent in seconds.";
        metrics.family("process_cpu_seconds_total", MetricKind::Counter, help).add_sample(&[], seconds);
    }
    // proc(5): the second number of statm is the resident set, in pages.
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    if let Some(pages) = statm.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()) {
        let bytes = pages * rustix::param::page_size() as u64;
        metrics
            .family("process_resident_memory_bytes", MetricKind::Gauge, "Resident memory size in bytes.")
            .add_sample(&[], bytes);
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        let help = "Number of open file descriptors, including connections, probes and sockets.";
        metrics.family("process_open_fds", MetricKind::Gauge, help).add_sample(&[], open.count());
    }
    if let Ok((max_fds, _)) = rlimit::Resource::NOFILE.get()
        && max_fds != rlimit::INFINITY
    {
        metrics
            .family("process_max_fds", MetricKind::Gauge, "Maximum number of open file descriptors.")
            .add_sample(&[], max_fds);
    }
}

pub(crate) fn random_u64() -> Result<u64, StartError> {
    getrandom::u64().map_err(|error| StartError(format!("cannot get random numbers from the OS: {error}")))
}
