//! RFC conformance tests: one for each rule, named after its section. tests/README.md lists them.
//!
//! Tests that use sockets are in `tests/program`. Tests that use other programs are in `tests/peers`.

mod rfc1034;
mod rfc2136;
mod rfc2181;
mod rfc2308;
mod rfc4592;
mod rfc6672;
mod rfc6891;
mod rfc7828;
mod rfc7871;
mod rfc7873;
mod rfc8482;
mod rfc8906;
mod rfc8914;
mod rfc8945;
mod rfc9460;
mod rfc9471;
mod rfc9660;
mod rrl;
mod transfers;
