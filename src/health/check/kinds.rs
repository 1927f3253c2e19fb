//! The settings of each kind of check.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::dns::wire::query::rcode;
use crate::health::load::LoadSource;

/// An HTTP request and the response it must get.
#[derive(Clone, Debug, PartialEq)]
pub struct Http {
    /// The HTTP version; default 1.1.
    pub version: HttpVersion,
    /// `GET` (default) or `HEAD`.
    pub method: HttpMethod,
    /// The path with its query; default `/`.
    pub path: String,
    /// The Host header; default: the probed address, with its port unless that is the scheme's default.
    pub host: Option<String>,
    /// Additional request headers, in order. A User-Agent is sent unless it is among them.
    pub headers: Vec<(String, String)>,
    /// The accepted status codes, inclusive ranges; default 200-299.
    pub status: Vec<(u16, u16)>,
    /// Text that the first 64 KiB of the body must contain.
    pub body: Option<String>,
    /// Required response headers: the name, and text that the value must contain (empty: any value).
    pub expect_headers: Vec<(String, String)>,
    /// Required values in a JSON body of at most 64 KiB, by JSON pointer (RFC 6901).
    pub json: Vec<(String, Wanted)>,
    /// Where the body reports the node's load. It never changes the outcome.
    pub load: Option<LoadSource>,
}

/// The value that a JSON pointer must lead to.
#[derive(Clone, Debug, PartialEq)]
pub enum Wanted {
    /// A string.
    Text(String),
    /// A number.
    Number(f64),
    /// `true` or `false`.
    Flag(bool),
}

impl Wanted {
    /// Whether a value of JSON is this one.
    pub fn is(&self, value: &serde_json::Value) -> bool {
        match self {
            Wanted::Text(text) => value.as_str() == Some(text),
            Wanted::Number(number) => value.as_f64() == Some(*number),
            Wanted::Flag(flag) => value.as_bool() == Some(*flag),
        }
    }
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wanted::Text(text) => write!(f, "\"{text}\""),
            Wanted::Number(number) => number.fmt(f),
            Wanted::Flag(flag) => flag.fmt(f),
        }
    }
}

/// The version of HTTP that a probe speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1.1 (RFC 9112).
    One,
    /// HTTP/2 (RFC 9113): over TLS by ALPN, else with prior knowledge.
    Two,
    /// Over TLS, whichever the server chooses.
    Any,
}

/// The method of an HTTP probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpMethod {
    /// `GET`.
    Get,
    /// `HEAD`: the response has no body.
    Head,
}

/// TLS settings, and the requirements on the certificate.
#[derive(Clone, Debug, PartialEq)]
pub struct Tls {
    /// The server name (SNI) that is sent and verified; default: `host`, else the address.
    pub sni: Option<String>,
    /// Whether the certificate must be valid now and for the server name that is sent; default true.
    pub verify: bool,
    /// Trusted root or server certificates in PEM, instead of the built-in ones.
    pub roots: Option<Arc<[u8]>>,
    /// A certificate that expires sooner causes a warning, never a verdict. 0 s (never) ..= 365 d, default 14 d.
    pub expires_within: Duration,
}

/// A version of HAProxy's PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyProtocol {
    /// The text header.
    V1,
    /// The binary header.
    V2,
}

/// What an RTMP probe connects to.
#[derive(Clone, Debug, PartialEq)]
pub struct Rtmp {
    /// The application; default `live`. Empty with `connect = false`: the probe ends after the handshake.
    pub app: String,
    /// The host of `tcUrl`; default: the probed address.
    pub host: Option<String>,
    /// The stream that must send media; default: none is played.
    pub play: Option<String>,
    /// The beginning of the name under which a probe publishes, and a query; default: none is published. Never beside `play`.
    pub publish: Option<String>,
}

/// What an SRT probe asks of a listener.
#[derive(Clone, Debug, PartialEq)]
pub struct Srt {
    /// The stream id, 1 to 512 octets; default: none, and a probe that does not publish ends after the induction.
    pub streamid: Option<String>,
    /// What a rejection of the stream means.
    pub rejected: Rejected,
    /// The beginning of the name under which a probe publishes; default: none is published.
    pub publish: Option<String>,
}

/// What it means that an SRT listener rejects a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejected {
    /// The listener is alive: the probe succeeds.
    Succeeds,
    /// The stream must be accepted: the probe fails.
    Fails,
}

/// A DNS query and the response it must get.
#[derive(Clone, Debug, PartialEq)]
pub struct Dns {
    /// The queried name, absolute.
    pub name: Name,
    /// The queried type; default A.
    pub rtype: u16,
    /// UDP (default) or TCP.
    pub over: DnsOver,
    /// The required RCODE, one of [`RCODES`]; default NOERROR.
    pub rcode: u16,
    /// The fewest records of the queried type in the answer section; default 1 for NOERROR, else 0.
    pub answers: u16,
    /// Whether the response must be authoritative (AA); default false.
    pub authoritative: bool,
}

/// The transport of a DNS query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsOver {
    /// UDP.
    Udp,
    /// TCP, with a connection for each query.
    Tcp,
}

/// The RCODEs that a check can require, as RFC 1035 and RFC 2136 name them.
pub const RCODES: [(&str, u16); 7] = [
    ("NOERROR", rcode::NOERROR),
    ("FORMERR", rcode::FORMERR),
    ("SERVFAIL", rcode::SERVFAIL),
    ("NXDOMAIN", rcode::NXDOMAIN),
    ("NOTIMP", rcode::NOTIMP),
    ("REFUSED", rcode::REFUSED),
    ("NOTAUTH", rcode::NOTAUTH),
];

/// An ICMP check: a lost echo is a failure, and optionally too high a loss.
#[derive(Clone, Debug, PartialEq)]
pub struct Icmp {
    /// The tolerated loss; default: any.
    pub loss: Option<Loss>,
}

/// The tolerated loss of echoes.
#[derive(Clone, Debug, PartialEq)]
pub struct Loss {
    /// While the loss is above this share, echoes that come back count as failures, too; between 0 and 1, exclusive.
    pub max: f64,
    /// The number of last echoes that the share refers to; 5..=1000, default 20.
    pub window: u16,
}

/// A command that judges a target.
#[derive(Clone, Debug, PartialEq)]
pub struct Exec {
    /// The program's absolute path, then its arguments, in which `${NAME}` is replaced for each name of [`VARIABLES`].
    pub command: Vec<String>,
    /// The label of the performance data that holds the load; default `load`.
    pub load: String,
    /// Whether exit status 3 (UNKNOWN) is a failure of the target: some plugins use it where they cannot connect. Otherwise the outcome
    /// is local and the verdict stands.
    pub unknown_fails: bool,
}

/// The variables of a command, in its environment and its arguments: the probed address and port, the node, its cluster, and the address
/// in the answers.
pub const VARIABLES: [&str; 5] = ["TARGET", "PORT", "NODE", "CLUSTER", "ADDRESS"];
