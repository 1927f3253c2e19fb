//! Stub of the `xdp` module for systems other than Linux, where sockets handle all queries.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread::JoinHandle;

use crate::files::server::ServerConfig;
use crate::files::server::udp::XdpConfig;
use crate::io::net::answering::Answering;
use crate::server::showing::QueryTapSet;
use crate::server::start::StartError;
use crate::server::stats::ServerStats;
use crate::serving::plan::Plan;

const UNSUPPORTED: &str = "only Linux has XDP";

/// An attached XDP filter, which cannot exist on this platform.
pub(crate) enum XdpEngine {}

impl Xdp {
    pub(crate) fn attach(_: &XdpConfig, _: &[SocketAddr]) -> Result<Xdp, String> {
        Err(UNSUPPORTED.into())
    }

    pub(crate) fn spawn_threads<R>(
        self,
        _: &[(SocketAddr, Arc<UdpSocket>)],
        _: usize,
        _: &Answering<R>,
        _: &ServerStats,
        _: &mut QueryTapSet,
    ) -> Result<JoinHandle<()>, StartError> {
        match self {}
    }
}

/// Always fails, which tells `steerdns check` why the server would use sockets.
pub fn check_xdp_support(_: &XdpConfig, _: &[SocketAddr]) -> Result<String, String> {
    Err(UNSUPPORTED.into())
}

/// Does nothing, because only Linux has capabilities.
pub fn withhold_capabilities(_: &ServerConfig) {}

pub(crate) fn drop_capabilities(_: &ServerConfig, _: &Plan) {}
