//! Settings for checks that fetch an HTTP resource and validate its content.

use std::time::Duration;

use super::check::CheckTlsConfig;

/// An HTTP resource, and how to request it.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpResource {
    /// The path with its query.
    pub path: String,
    /// The Host header; default: the probed address, with its port unless that is the scheme's default.
    pub host: Option<String>,
    /// Additional request headers, in order.
    pub headers: Vec<(String, String)>,
    /// The TLS settings, or `None` for plain HTTP.
    pub tls: Option<CheckTlsConfig>,
}

/// A check of an HLS playlist (RFC 8216) that must advance.
#[derive(Clone, Debug, PartialEq)]
pub struct HlsCheck {
    /// A media playlist, or a master playlist whose first variant is checked.
    pub resource: HttpResource,
    /// Whether the playlist must advance and must not have ended; default true.
    pub live: bool,
    /// How long the playlist may stay unchanged; 1 s ..= 1 h. See
    /// [`stall_limit`](super::stream::playlist::MediaPlaylist::stall_limit).
    pub max_age: Option<Duration>,
    /// Whether the first bytes of the newest segments must arrive. `None` is the default: they must, unless they need a
    /// viewer's token.
    pub segments: Option<bool>,
}

/// A check of an HTTP-FLV stream that must send media.
#[derive(Clone, Debug, PartialEq)]
pub struct FlvCheck {
    /// The stream.
    pub resource: HttpResource,
}

/// A check of a WHIP endpoint (RFC 9725).
#[derive(Clone, Debug, PartialEq)]
pub struct WhipCheck {
    /// The endpoint.
    pub resource: HttpResource,
    /// Whether to start a session and try its ICE candidate, instead of sending `OPTIONS`; default false.
    pub post: bool,
    /// The bearer token; default: none.
    pub token: Option<String>,
}

/// A check that uses the gRPC health protocol (grpc.health.v1).
#[derive(Clone, Debug, PartialEq)]
pub struct GrpcCheck {
    /// The endpoint of the protocol's Check method.
    pub resource: HttpResource,
    /// The service to query; default: empty, which means the whole server.
    pub service: String,
}
