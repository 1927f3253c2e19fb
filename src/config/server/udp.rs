//! Parses `[udp]` in steerdns.toml: UDP worker threads and the I/O engine.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};

/// Maximum length of an interface name (Linux `IFNAMSIZ`, without the terminating NUL).
const INTERFACE_BYTES_MAX: usize = 15;

/// The `[udp]` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UdpConfig {
    /// Worker threads per listen address; 0 means one per core.
    pub threads: u16,
    pub engine: UdpEngine,
    /// XDP in front of the sockets; `None` if sockets handle all queries.
    pub xdp: Option<XdpConfig>,
}

/// An implementation of UDP socket I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UdpEngine {
    /// Selects `mmsg`.
    Auto,
    /// Batched I/O with recvmmsg and sendmmsg.
    Mmsg,
    /// hickory-server.
    Hickory,
}

impl UdpEngine {
    /// Returns the name of the engine that this setting actually selects.
    pub fn effective_name(self) -> &'static str {
        match self {
            UdpEngine::Auto | UdpEngine::Mmsg => "mmsg",
            UdpEngine::Hickory => "hickory",
        }
    }
}

/// The settings of `engine = "xdp"`.
#[derive(Clone, Debug)]
pub struct XdpConfig {
    /// The name of the interface on which queries arrive.
    pub interface: SpannedValue<Arc<str>>,
    /// How XDP receives and sends.
    pub options: XdpOptions,
}

/// The options of the XDP engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct XdpOptions {
    /// Whether the NIC may access the server's memory directly, if its driver supports it.
    pub zero_copy: bool,
    /// Whether responses follow the routing table, rather than go back to the sender of each query's frame.
    pub route_check: bool,
}

/// Compares values and ignores source spans.
impl PartialEq for XdpConfig {
    fn eq(&self, other: &XdpConfig) -> bool {
        (&self.interface.value, self.options) == (&other.interface.value, other.options)
    }
}

impl Eq for XdpConfig {}

/// The values of `udp.engine`. `None` selects XDP in front of the default engine.
pub(crate) const ENGINES: [(&str, Option<UdpEngine>); 5] = [
    ("auto", Some(UdpEngine::Auto)),
    ("mmsg", Some(UdpEngine::Mmsg)),
    ("portable", Some(UdpEngine::Mmsg)),
    ("hickory", Some(UdpEngine::Hickory)),
    ("xdp", None),
];

/// Parses `[udp]`. XDP is enabled only with both `engine = "xdp"` and a valid `interface`.
pub(super) fn parse_udp(mut table: TableReader<'_>) -> UdpConfig {
    let diagnostics = table.diagnostics();
    let raw_engine = table.peek("engine");
    let threads = table.take_integer("threads");
    let engine = table.take_enum("engine", &ENGINES);
    let raw_interface = table.take("interface");
    let zero_copy = table.take_bool("zero_copy");
    let options = XdpOptions { zero_copy, route_check: table.take_bool("route_check") };
    table.finish();
    let interface = raw_interface.as_ref().and_then(parse_interface_name);
    match (engine, raw_engine, raw_interface) {
        (None, Some(raw_engine), None) => diagnostics
            .push(Diagnostic::error(raw_engine.span, "`engine = \"xdp\"` requires `interface`").with_hint(
                "add the network interface that receives queries, such as `interface = \"eth0\"`",
            )),
        // Only a note, so that changing `engine` is enough to turn XDP off.
        (Some(_), _, Some(raw_interface)) => {
            diagnostics.push(Diagnostic::note(
                raw_interface.span,
                "`interface` has no effect without `engine = \"xdp\"`",
            ));
        }
        _ => {}
    }
    let xdp = interface.filter(|_| engine.is_none()).map(|interface| XdpConfig { interface, options });
    UdpConfig { threads, engine: engine.unwrap_or(UdpEngine::Auto), xdp }
}

/// Returns an error for each wildcard address on which `engine` would respond from an address other than the queried one.
pub(super) fn check_wildcard_addresses(
    engine: UdpEngine,
    listen: &[SpannedValue<SocketAddr>],
) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for address in listen {
        if engine == UdpEngine::Hickory && address.value.ip().is_unspecified() {
            let message = "the `hickory` UDP engine may respond from the wrong address if it listens on a wildcard address";
            let hint = "list this machine's addresses, or remove `engine` from `[udp]`";
            errors.push(Diagnostic::error(address.span.clone(), message).with_hint(hint));
        }
    }
    errors
}

fn parse_interface_name(value: &ConfigValue<'_>) -> Option<SpannedValue<Arc<str>>> {
    let name = value.parse_non_empty_string()?;
    let is_forbidden = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '/' | ':');
    if name.len() > INTERFACE_BYTES_MAX || name.contains(is_forbidden) || matches!(name, "." | "..") {
        value.report(
            value.invalid_value_error("a single interface name as shown by `ip link`, such as `eth0`"),
        );
        return None;
    }
    Some(value.with_span(name.into()))
}
