//! End-to-end tests of a running server, using the real binary and real sockets: startup, reloads, reporting
//! and shutdown.
#![cfg(unix)]

mod acme;
mod alerting;
mod api;
mod audit_coverage;
mod backups;
mod commits;
mod crash_recovery;
mod delegation;
mod disk_errors;
mod dnssec;
mod dnstap_reader;
mod drain_wait;
mod drills;
mod dynamic_guard;
mod dynamic_update;
mod emptied_files;
mod eviction;
mod expectations;
mod failback;
#[cfg(target_os = "linux")]
mod file_limit;
mod file_watcher;
#[cfg(target_os = "linux")]
mod geo_memory;
mod git_sync;
pub(crate) mod handover;
mod incident_report;
mod incremental_reload;
// Only Linux has more than one IPv4 loopback address by default.
#[cfg(target_os = "linux")]
mod inventory;
mod last_good;
mod listen_addresses;
mod live_predictions;
mod map_cache;
mod overrides;
mod permissions;
mod probe_footprint;
#[cfg(target_os = "linux")]
mod proxy_protocol;
mod query_log;
mod query_loop;
mod readiness;
mod receivers;
mod redaction;
mod rejected_updates;
mod reload;
mod restarts;
mod reworded_replies;
mod segment_mismatch;
mod series;
mod startup;
mod status;
mod systemd;
mod third_party_files;
mod unlocated_clients;
