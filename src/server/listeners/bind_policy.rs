//! Decides whether an address that cannot be bound prevents the server from starting.
//!
//! On the first start an operator is watching, and an error is the most useful response. A later start may be
//! unattended, weeks after a reload accepted the address, so it serves on the addresses that work.

use std::net::SocketAddr;
use std::sync::Arc;

use super::format_bind_error;
use crate::error::StartError;
use steerdns_config::server::ServerConfig;
use steerdns_core::observability::alert::condition::listeners::format_nat_hint;
use steerdns_io::state::{REMOVAL_BASELINE_FILE, VERDICTS_FILE};
use steerdns_net::listen::{BoundSockets, find_source_address, is_address_assigned};
use steerdns_net::socket_pool::SocketPool;

/// Returns whether no server has run with the state directory of `config` yet. Call this before the current
/// run writes to that directory.
pub(crate) fn is_first_start(config: &ServerConfig) -> bool {
    ![REMOVAL_BASELINE_FILE, VERDICTS_FILE].iter().any(|file| config.state.join(file).exists())
}

/// Binds `udp_count` UDP sockets and a TCP listener to each plain DNS address. Returns them, and a message
/// for each skipped address.
///
/// Fails if no address can be bound. On the first start with a state directory, also fails if any address
/// cannot be bound, or if the machine has none of the addresses.
pub(super) fn bind_dns_addresses(
    config: &ServerConfig,
    sockets: &SocketPool,
    udp_count: usize,
) -> Result<(Vec<BoundSockets>, Vec<Arc<str>>), StartError> {
    let is_first = is_first_start(config);
    if is_first
        && !config.listen.iter().copied().any(is_address_assigned)
        && let Some(address) = config.listen.first()
    {
        return Err(StartError(format!(
            "cannot bind `{address}`: the address is not assigned to this machine; for a floating address, \
             also add one of the machine's own addresses to `listen`; {}",
            format_nat_hint(find_source_address(*address))
        )));
    }
    let mut bound = Vec::new();
    let mut errors = Vec::<Arc<str>>::new();
    for address in &config.listen {
        match sockets.bind(*address, udp_count, 1) {
            Ok(listeners) => bound.push(listeners),
            Err(error) => errors.push(format_bind_error(*address, &error).into()),
        }
    }
    if (is_first || bound.is_empty())
        && let Some(message) = errors.first()
    {
        return Err(StartError(message.to_string()));
    }
    for message in &errors {
        tracing::error!("skipped a `listen` address: {message}");
    }
    Ok((bound, errors))
}

/// Logs each of the listen `addresses` that the machine does not have yet.
pub(crate) fn log_missing_addresses(addresses: &[SocketAddr]) {
    for address in addresses.iter().filter(|address| !is_address_assigned(**address)) {
        tracing::warn!(
            "`{address}` is not assigned to this machine yet; its listener will work once the address is \
             assigned"
        );
    }
}
