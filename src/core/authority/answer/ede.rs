//! Extended DNS errors (RFC 8914) that explain responses to people who debug with `dig`.

use crate::dns::wire::edns::{
    EDE_NOT_AUTHORITATIVE, EDE_NOT_SUPPORTED, EDE_OTHER, EDE_PROHIBITED, ExtendedError,
};

pub(super) static NOT_SERVED: ExtendedError =
    ExtendedError { code: EDE_NOT_AUTHORITATIVE, text: "not authoritative for this name" };
pub(super) static UNSUPPORTED_CLASS: ExtendedError =
    ExtendedError { code: EDE_NOT_SUPPORTED, text: "unsupported query class; use class IN" };
pub(super) static UNSUPPORTED_META_TYPE: ExtendedError =
    ExtendedError { code: EDE_NOT_SUPPORTED, text: "unsupported query type" };
/// All nodes are down, and the response fails open.
pub(super) static FAILED_OPEN: ExtendedError =
    ExtendedError { code: EDE_OTHER, text: "all nodes are down; failing open" };
/// All nodes are down except those of the fallback.
pub(super) static FALLBACK: ExtendedError =
    ExtendedError { code: EDE_OTHER, text: "all nodes in the policy are down; using the fallback cluster" };
/// All nodes are down, and the service is set to SERVFAIL.
pub(super) static ALL_DOWN: ExtendedError = ExtendedError { code: EDE_OTHER, text: "all nodes are down" };
/// All addresses of the queried family are down, and the other family works.
pub(super) static FAMILY_DOWN: ExtendedError = ExtendedError {
    code: EDE_OTHER,
    text: "all nodes are down for this address family; the other family is available",
};
/// The zone should be signed, but its keys cannot be read.
pub(super) static NO_KEYS: ExtendedError =
    ExtendedError { code: EDE_OTHER, text: "cannot read the zone's DNSSEC keys" };
/// The client may not transfer the zone.
pub(super) static TRANSFER_DENIED: ExtendedError =
    ExtendedError { code: EDE_PROHIBITED, text: "zone transfer not allowed for this client" };
/// The zone requires TLS 1.3 and the ALPN `dot` for transfers over TLS (RFC 9103), and the client lacks one
/// of them.
pub(super) static STRICT_TLS_REQUIRED: ExtendedError = ExtendedError {
    code: EDE_PROHIBITED,
    text: "zone transfers over TLS require TLS 1.3 and ALPN \"dot\" (RFC 9103)",
};
/// The zone's transfers depend on health status, which is not known yet.
pub(super) static HEALTH_UNKNOWN: ExtendedError =
    ExtendedError { code: EDE_OTHER, text: "server is starting; health status is not available yet" };
/// The first version of a dynamic zone has not been built yet.
pub(super) static ZONE_NOT_READY: ExtendedError =
    ExtendedError { code: EDE_OTHER, text: "zone is not ready for transfer yet; try again later" };
/// A dynamic zone may still be missing records after startup.
pub(super) static CATCHING_UP: ExtendedError =
    ExtendedError { code: EDE_OTHER, text: "server is starting and still syncing records from the fleet" };
pub(super) static NOT_A_ZONE: ExtendedError =
    ExtendedError { code: EDE_NOT_AUTHORITATIVE, text: "not authoritative for this zone" };
pub(super) static UNSIGNED_UPDATE: ExtendedError =
    ExtendedError { code: EDE_PROHIBITED, text: "UPDATE requires a TSIG signature" };
/// A transfer needs TCP or TLS; IXFR may also start over UDP.
pub(super) static NEEDS_STREAM: ExtendedError =
    ExtendedError { code: EDE_NOT_SUPPORTED, text: "zone transfers require TCP or TLS" };
