//! Divides the open file limit among its users, so that none of them can take the descriptors of another.
//!
//! Listening sockets, files, and admin and fleet connections get a fixed reserve. Probes, TCP connections and
//! TLS connections share the rest. Each enforces its own share, and a listener at its share closes its
//! longest-idle connection to admit a new one.

use crate::process::threads::{tls_thread_count, udp_thread_count};
use steerdns_config::server::ServerConfig;
use steerdns_io::admin::http;
use steerdns_io::fleet::mesh::MAX_CONCURRENT_HANDSHAKES;
use steerdns_io::probe::runner::DEFAULT_MAX_IN_FLIGHT;

/// Descriptors reserved on every server: for state and configuration files, logs, Git, notifications, the
/// control socket and its clients, and the event loops of the background threads.
const BASE_RESERVE: usize = 128;
/// Descriptors of a thread that serves connections or an XDP queue, not counting its listening sockets.
const PER_THREAD_RESERVE: usize = 4;
/// Descriptors of a listening socket: one for its listener, one in the server's socket pool, and a temporary
/// one while the socket is passed to systemd or to the process that replaces this one.
const PER_SOCKET_RESERVE: usize = 3;
/// Descriptors of a TCP listener, which also accepts a connection before it closes another to make room.
const PER_TCP_LISTENER_RESERVE: usize = PER_SOCKET_RESERVE + 1;
/// Descriptors are reserved for at least this many fleet members, because `peers` need not list them all.
const MIN_FLEET_MEMBERS: usize = 16;
/// The soft limit is raised to this multiple of the calculated need. The margin is for probes that use
/// several descriptors, such as `exec` checks.
const LIMIT_MARGIN: usize = 2;

/// How many file descriptors each of their main users may have open at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileBudget {
    /// The maximum number of concurrent probes.
    pub(crate) probes: usize,
    /// The maximum number of plain DNS connections over TCP.
    pub(crate) tcp_connections: usize,
    /// The maximum number of HTTPS and DNS over TLS connections together.
    pub(crate) tls_connections: usize,
}

impl FileBudget {
    /// Raises the soft limit on open files as far as `config` needs and the OS allows, and divides it. Every
    /// call with the same listeners returns the same budget.
    pub(crate) fn acquire(config: &ServerConfig) -> FileBudget {
        let wanted = FileBudget::from_config(config);
        let reserve = count_reserved_files(config);
        raise_file_limit(wanted.total() + reserve)
            .map_or(wanted, |limit| wanted.shrink_to_fit(limit, reserve))
    }

    /// Returns the descriptors that probes and connections may use if the open file limit is high enough.
    fn from_config(config: &ServerConfig) -> FileBudget {
        let https = config.https.as_ref().map(|https| &https.value);
        // QUIC connections share one socket.
        let tls = https.filter(|https| !https.listen.is_empty() || !https.dot.is_empty());
        FileBudget {
            probes: DEFAULT_MAX_IN_FLIGHT,
            tcp_connections: config.tcp.max_connections as usize,
            tls_connections: tls.map_or(0, |https| https.max_connections as usize),
        }
    }

    fn total(self) -> usize {
        self.probes + self.tcp_connections + self.tls_connections
    }

    /// Reduces this budget so that it fits into an open file `limit` together with `reserve` other
    /// descriptors. Probes can claim two thirds of what is available, because a skipped probe delays
    /// failover, whereas a connection limit only closes idle connections sooner. TCP and TLS can each claim
    /// half of the rest. What one user does not need goes to the others.
    fn shrink_to_fit(self, limit: usize, reserve: usize) -> FileBudget {
        // The reserve is a worst case, so a very low limit still leaves a share for probes and connections.
        let available = limit.saturating_sub(reserve).max(limit / 4);
        let wanted_connections = self.tcp_connections + self.tls_connections;
        let (connections, probes) = divide(available, available / 3, wanted_connections, self.probes);
        let (tcp, tls) = divide(connections, connections / 2, self.tcp_connections, self.tls_connections);
        FileBudget {
            probes: probes.max(1),
            tcp_connections: tcp.max(1),
            tls_connections: tls.max(self.tls_connections.min(1)),
        }
    }
}

/// Raises the process's soft limit on open files for `config`. Logs a warning with the reduced limits on
/// probes and connections if the OS does not allow enough, and returns those limits.
pub(crate) fn raise_open_file_limit(config: &ServerConfig) -> FileBudget {
    let full = FileBudget::from_config(config);
    let reserve = count_reserved_files(config);
    let wanted = full.total() + reserve;
    let budget = FileBudget::acquire(config);
    match raise_file_limit(wanted) {
        Ok(limit) if limit < wanted => {
            let FileBudget { probes, tcp_connections, tls_connections } = budget;
            tracing::warn!(
                limit,
                wanted,
                probes,
                tcp_connections,
                tls_connections,
                "the open file limit is {limit}, below the recommended {wanted}, so concurrent probes are \
                 limited to {probes}, TCP connections to {tcp_connections} and TLS connections to \
                 {tls_connections}; raise `ulimit -n` or the service's LimitNOFILE"
            );
        }
        Ok(_) => {}
        Err(error) => tracing::warn!("failed to read or raise the open file limit: {error}"),
    }
    budget
}

/// Raises the soft limit on open files to `needed` plus a margin, or as far as the hard limit allows. Never
/// lowers it. Returns the resulting limit.
fn raise_file_limit(needed: usize) -> std::io::Result<usize> {
    let limit = rlimit::increase_nofile_limit((needed * LIMIT_MARGIN) as u64)?;
    Ok(usize::try_from(limit).unwrap_or(usize::MAX))
}

/// Returns how many file descriptors a server with `config` needs for everything except probes and DNS or
/// HTTPS connections.
fn count_reserved_files(config: &ServerConfig) -> usize {
    let per_address = udp_thread_count(config) * PER_SOCKET_RESERVE + PER_TCP_LISTENER_RESERVE;
    let plain = config.listen.len() * per_address + PER_THREAD_RESERVE;
    // An interface has about one receive queue per core, and there is one TLS thread per core.
    let xdp = config.udp.xdp.as_ref().map_or(0, |_| tls_thread_count() * PER_THREAD_RESERVE);
    let encrypted = config.https.as_ref().map_or(0, |https| {
        let listeners = https.value.listen.len() + https.value.dot.len();
        tls_thread_count() * (listeners * PER_TCP_LISTENER_RESERVE + PER_THREAD_RESERVE)
            + https.value.doq.len() * PER_SOCKET_RESERVE
    });
    let admin = config.admin.as_ref().map_or(0, |_| http::MAX_CONNECTIONS + PER_TCP_LISTENER_RESERVE);
    // Two members may briefly have a connection in each direction.
    let fleet = config.fleet.as_ref().map_or(0, |fleet| {
        let members = fleet.value.peers.len().max(MIN_FLEET_MEMBERS);
        MAX_CONCURRENT_HANDSHAKES + PER_TCP_LISTENER_RESERVE + 2 * members
    });
    BASE_RESERVE + plain + xdp + encrypted + admin + fleet
}

/// Divides a budget of `total` file descriptors between two uses that request `first` and `second`, and
/// returns what each gets. The first is guaranteed `first_share`, and the second the rest. Either gets more
/// if the other requests less, and neither gets more than it requests.
fn divide(total: usize, first_share: usize, first: usize, second: usize) -> (usize, usize) {
    let first = first.min(first_share.max(total.saturating_sub(second)));
    (first, second.min(total - first))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the shares of probes, TCP and TLS under `limit`, of which 200 descriptors are reserved.
    fn shares(limit: usize, tcp_connections: usize, tls_connections: usize) -> [usize; 3] {
        let budget = FileBudget { probes: 4096, tcp_connections, tls_connections }.shrink_to_fit(limit, 200);
        [budget.probes, budget.tcp_connections, budget.tls_connections]
    }

    #[test]
    fn sufficient_limit_changes_nothing() {
        for limit in [200 + 4096 + 1024 + 4096, usize::MAX] {
            assert_eq!(shares(limit, 1024, 4096), [4096, 1024, 4096]);
        }
    }

    #[test]
    fn low_limit_is_divided_and_unused_shares_are_passed_on() {
        assert_eq!(shares(1100, 1024, 0), [600, 300, 0]);
        assert_eq!(shares(1100, 1024, 4096), [600, 150, 150]);
        assert_eq!(shares(1100, 10, 4096), [600, 10, 290]);
        assert_eq!(shares(1100, 10, 20), [870, 10, 20]);
        assert_eq!(shares(65_536, 1024, 100_000), [4096, 1024, 60_216]);
    }

    #[test]
    fn every_user_gets_a_share_and_the_reserve_stays_free() {
        for limit in 0..10_000 {
            let shares = shares(limit, 1024, 4096);
            assert!(shares.iter().all(|share| *share > 0), "{limit}");
            assert!(limit < 300 || shares.iter().sum::<usize>() + 200 <= limit, "{limit}");
        }
    }
}
