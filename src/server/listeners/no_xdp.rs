//! Stub of the `xdp` module for systems other than Linux, where sockets handle all queries.

use std::net::SocketAddr;
use std::thread::JoinHandle;

use super::ServedUdpAddress;
use super::query_log::QueryTapSet;
use crate::error::StartError;
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_config::server::udp::XdpConfig;
use steerdns_core::authority::plan::Plan;
use steerdns_net::handler::HandlerContext;

const UNSUPPORTED: &str = "XDP is only supported on Linux";

/// An attached XDP filter, which cannot exist on this platform.
pub(crate) enum XdpEngine {}

impl XdpEngine {
    /// Always fails, because only Linux has XDP.
    pub(crate) fn attach(_: &XdpConfig, _: &[SocketAddr]) -> Result<XdpEngine, String> {
        Err(UNSUPPORTED.into())
    }

    pub(crate) fn queue_count(&self) -> usize {
        match *self {}
    }

    pub(crate) fn spawn_threads(
        self,
        _: &[ServedUdpAddress],
        _: usize,
        _: &HandlerContext,
        _: &ServerStats,
        _: &mut QueryTapSet,
    ) -> Result<JoinHandle<()>, StartError> {
        match self {}
    }
}

/// Always fails, because only Linux has XDP. The error tells `steerdns check` why the server would use
/// ordinary sockets.
pub fn check_xdp_support(_: &XdpConfig, _: &[SocketAddr]) -> Result<String, String> {
    Err(UNSUPPORTED.into())
}

/// Does nothing, because only Linux has capabilities.
pub fn withhold_capabilities(_: &ServerConfig) {}

/// Does nothing, because only Linux has capabilities.
pub(crate) fn drop_capabilities(_: &ServerConfig, _: &Plan) {}
