//! Settings for each kind of health check.

use std::sync::Arc;
use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::dns::wire::query::rcode;
use crate::health::load_source::LoadSource;

/// An HTTP check: the request to send and the response to expect.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpCheck {
    /// The HTTP version; default 1.1.
    pub version: HttpVersion,
    /// `GET` (default) or `HEAD`.
    pub method: HttpMethod,
    /// The path with its query; default `/`.
    pub path: String,
    /// The Host header; default: the probed address, with its port unless that is the scheme's default.
    pub host: Option<String>,
    /// Additional request headers, in order. A default User-Agent is sent unless they include one.
    pub headers: Vec<(String, String)>,
    /// The accepted status codes, inclusive ranges; default 200-299.
    pub status: Vec<(u16, u16)>,
    /// Text that the first 64 KiB of the body must contain.
    pub body: Option<String>,
    /// Required response headers: the name, and text that the value must contain (empty: any value).
    pub expect_headers: Vec<(String, String)>,
    /// Required values in a JSON body of at most 64 KiB, by JSON pointer (RFC 6901).
    pub json: Vec<(String, ExpectedJsonValue)>,
    /// Where the body reports the node's load. This never affects the probe result.
    pub load: Option<LoadSource>,
}

/// The value expected at a JSON pointer.
#[derive(Clone, Debug, PartialEq, derive_more::Display)]
pub enum ExpectedJsonValue {
    #[display("\"{_0}\"")]
    String(String),
    Number(f64),
    Boolean(bool),
}

impl ExpectedJsonValue {
    pub fn matches(&self, value: &serde_json::Value) -> bool {
        match self {
            ExpectedJsonValue::String(text) => value.as_str() == Some(text),
            ExpectedJsonValue::Number(number) => value.as_f64() == Some(*number),
            ExpectedJsonValue::Boolean(flag) => value.as_bool() == Some(*flag),
        }
    }
}

/// The HTTP version that a probe uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1.1 (RFC 9112).
    Http1,
    /// HTTP/2 (RFC 9113): negotiated by ALPN over TLS, otherwise with prior knowledge.
    Http2,
    /// Whichever version the server chooses over TLS.
    Any,
}

/// The method of an HTTP probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpMethod {
    Get,
    /// `HEAD`: the response has no body.
    Head,
}

/// The TLS settings of a check, and its requirements for the certificate.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckTlsConfig {
    /// The server name (SNI) that is sent and verified; default: `host`, or else the address.
    pub sni: Option<String>,
    /// Whether the certificate must be currently valid and match the server name; default true.
    pub verify: bool,
    /// Trusted root or server certificates in PEM, instead of the built-in ones.
    pub roots: Option<Arc<[u8]>>,
    /// A certificate that expires within this time causes a warning, but never affects the verdict. 0 s
    /// (never) ..= 365 d. The default [depends on the certificate](crate::health::certificate::CertificateProfile).
    pub expires_within: Option<Duration>,
}

/// A version of HAProxy's PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyProtocol {
    /// The text header.
    V1,
    /// The binary header.
    V2,
}

/// The settings of an RTMP check.
#[derive(Clone, Debug, PartialEq)]
pub struct RtmpCheck {
    /// The application name; default `live`. Empty if `connect = false`, in which case the probe ends after
    /// the handshake.
    pub app: String,
    /// The host of `tcUrl`; default: the probed address.
    pub host: Option<String>,
    /// The stream that must send media; default: none is played.
    pub play: Option<String>,
    /// The prefix of the stream name that a probe publishes, with an optional query; default: nothing is
    /// published. Mutually exclusive with `play`.
    pub publish: Option<String>,
}

/// The settings of an SRT check.
#[derive(Clone, Debug, PartialEq)]
pub struct SrtCheck {
    /// The stream ID, 1 to 512 bytes; default: none, in which case a probe that does not publish ends after
    /// the induction.
    pub streamid: Option<String>,
    /// How to treat a rejection of the stream.
    pub on_reject: SrtRejectPolicy,
    /// The prefix of the stream name that a probe publishes; default: nothing is published.
    pub publish: Option<String>,
}

/// How to treat an SRT listener's rejection of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SrtRejectPolicy {
    /// The listener is alive: the probe succeeds.
    Pass,
    /// The stream must be accepted: the probe fails.
    Fail,
}

/// A DNS check: the query to send and the response to expect.
#[derive(Clone, Debug, PartialEq)]
pub struct DnsCheck {
    /// The queried name, absolute.
    pub name: Name,
    /// The queried type; default A.
    pub rtype: u16,
    /// UDP (default) or TCP.
    pub transport: DnsCheckTransport,
    /// The required RCODE, one of [`RCODES`]; default NOERROR.
    pub rcode: u16,
    /// The minimum number of records of the queried type in the answer section; default 1 for NOERROR,
    /// otherwise 0.
    pub min_answers: u16,
    /// Whether the response must be authoritative (AA); default false.
    pub authoritative: bool,
}

/// The transport of a DNS query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsCheckTransport {
    Udp,
    /// TCP, with a connection for each query.
    Tcp,
}

/// The RCODEs that a check can require, with their names from RFC 1035 and RFC 2136.
pub const RCODES: [(&str, u16); 7] = [
    ("NOERROR", rcode::NOERROR),
    ("FORMERR", rcode::FORMERR),
    ("SERVFAIL", rcode::SERVFAIL),
    ("NXDOMAIN", rcode::NXDOMAIN),
    ("NOTIMP", rcode::NOTIMP),
    ("REFUSED", rcode::REFUSED),
    ("NOTAUTH", rcode::NOTAUTH),
];

/// An ICMP check. A lost echo is a failure, and so, optionally, is excessive packet loss.
#[derive(Clone, Debug, PartialEq)]
pub struct IcmpCheck {
    /// The tolerated loss; default: any.
    pub loss: Option<IcmpLossLimit>,
}

/// The tolerated packet loss of an ICMP check.
#[derive(Clone, Debug, PartialEq)]
pub struct IcmpLossLimit {
    /// While loss is above this fraction, answered echoes also count as failures; between 0 and 1, exclusive.
    pub max: f64,
    /// The number of recent echoes over which loss is measured; 5..=1000, default 20.
    pub window: u16,
}

/// A check that runs an external command.
#[derive(Clone, Debug, PartialEq)]
pub struct ExecCheck {
    /// The program's absolute path, followed by its arguments. `${NAME}` in an argument is expanded for each
    /// name in [`EXEC_VARIABLES`].
    pub command: Vec<String>,
    /// The label of the performance data that holds the load; default `load`.
    pub load_label: String,
    /// Whether the configuration sets that label, so that predictions can count on a load.
    pub has_load_key: bool,
    /// Whether exit status 3 (UNKNOWN) is a failure of the target: some plugins use it when they cannot
    /// connect. Otherwise it is a local error and the verdict does not change.
    pub unknown_is_failure: bool,
    /// The exit statuses that pass. If there are none, the Nagios conventions apply.
    pub expected_statuses: Vec<u8>,
}

/// The variables available in a command's environment and arguments: the probed address and port, the node,
/// its cluster, and the address used in DNS responses.
pub const EXEC_VARIABLES: [&str; 5] = ["TARGET", "PORT", "NODE", "CLUSTER", "ADDRESS"];
