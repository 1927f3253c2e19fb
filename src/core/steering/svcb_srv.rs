//! Describes a service's HTTPS and SVCB (RFC 9460) and SRV (RFC 2782) answers, which it has in addition to
//! its addresses.

use super::service::ServiceId;

/// A service's answer to HTTPS, SVCB or SRV queries.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceBinding {
    pub service: ServiceId,
    pub records: BindingRecords,
    /// How many additional clusters the answer lists, in the client's order.
    pub extra_clusters: u8,
}

/// The record type of a binding, and its data.
#[derive(Clone, Debug, PartialEq)]
pub enum BindingRecords {
    /// HTTPS or SVCB: the target and its parameters.
    Svcb {
        /// The TargetName of the chosen cluster; the root name if the owner itself has the addresses.
        target: Box<[u8]>,
        /// SvcParams with keys below those of the address hints, as RDATA: alpn, no-default-alpn, port.
        params: Box<[u8]>,
    },
    /// SRV: one record per node, with the node's name as the target.
    Srv {
        /// The port; `None` uses the health check's port.
        port: Option<u16>,
    },
}
