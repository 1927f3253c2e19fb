//! Stands for the module `xdp` on systems other than Linux, where sockets answer in its place.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread::JoinHandle;

use super::showing::Showing;
use super::start::NotStarted;
use crate::files::server::ServerConfig;
use crate::files::server::udp::XdpConfig;
use crate::io::net::answering::Answering;
use crate::server::stats::Stats;
use crate::serving::plan::Plan;

const WHY: &str = "only Linux has XDP";

/// An attached filter, which cannot exist here.
pub(super) enum Xdp {}

impl Xdp {
    pub(super) fn attach(_: &XdpConfig, _: &[SocketAddr]) -> Result<Xdp, String> {
        Err(WHY.into())
    }

    pub(super) fn serve<R>(
        self,
        _: &[(SocketAddr, Arc<UdpSocket>)],
        _: usize,
        _: &Answering<R>,
        _: &Stats,
        _: &mut Showing,
    ) -> Result<JoinHandle<()>, NotStarted> {
        match self {}
    }
}

/// Tells `steerdns check` why sockets would answer.
pub fn foreseen(_: &XdpConfig, _: &[SocketAddr]) -> Result<String, String> {
    Err(WHY.into())
}

/// Does nothing: only Linux has capabilities.
pub fn withhold_capabilities(_: &ServerConfig) {}

pub(super) fn drop_capabilities(_: &ServerConfig, _: &Plan) {}
