//! The process and its machine: the limit of open files, and the `process_*` metrics that every exporter has.

use super::probing::PROBES;
use crate::base::metrics::Exposition;
use crate::files::server::ServerConfig;

/// Open files beside those of probes and connections: sockets, logs, the state file.
const FILES_BESIDE: u64 = 64;

/// Raises the soft limit of open files to what probes and connections may hold, as far as the system lets us.
pub(super) fn raise_open_files(server: &ServerConfig) {
    let encrypted = server.https.as_ref().map_or(0, |https| https.value.max_connections);
    let wanted = PROBES as u64 + u64::from(server.tcp.max_connections) + u64::from(encrypted) + FILES_BESIDE;
    match rlimit::increase_nofile_limit(wanted) {
        Ok(limit) if limit < wanted => tracing::warn!(
            limit,
            wanted,
            "at most {limit} files may be open, {wanted} are wanted: when much fails at once, probes may not be made \
             (raise `ulimit -n`, or LimitNOFILE of the service)"
        ),
        Ok(_) => {}
        Err(error) => tracing::warn!("the limit of open files is not known: {error}"),
    }
}

/// Writes the `process_*` metrics. A value that the system does not tell is left out.
#[cfg(target_os = "linux")]
#[allow(clippy::disallowed_methods, reason = "a shell: /proc is read here")]
pub(super) fn write(text: &mut Exposition) {
    use nix::sys::resource::{UsageWho, getrusage};
    use nix::sys::time::TimeValLike;

    use crate::base::metrics::MetricKind;

    if let Ok(used) = getrusage(UsageWho::RUSAGE_SELF) {
        let seconds = (used.user_time() + used.system_time()).num_microseconds() as f64 / 1e6;
        let help = "Processor time used.";
        text.family("process_cpu_seconds_total", MetricKind::Counter, help).add_sample(&[], seconds);
    }
    // proc(5): the second number of statm is the resident set, in pages.
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    if let Some(pages) = statm.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()) {
        let octets = pages * rustix::param::page_size() as u64;
        text.family("process_resident_memory_bytes", MetricKind::Gauge, "Memory in use.")
            .add_sample(&[], octets);
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        let help = "Open files: connections, probes and sockets each are one.";
        text.family("process_open_fds", MetricKind::Gauge, help).add_sample(&[], open.count());
    }
    if let Ok((most, _)) = rlimit::Resource::NOFILE.get()
        && most != rlimit::INFINITY
    {
        text.family("process_max_fds", MetricKind::Gauge, "Files that may be open.").add_sample(&[], most);
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn write(_text: &mut Exposition) {}
