//! Expectations: operators declare which answers clients must get while certain nodes are down, and steerdns
//! verifies them.
//!
//! ```text
//! spec        an Expectation: the name, the clients, the failed nodes, and the required answer
//! client_set  all clients of a country, autonomous system or network: their ranked lists, and the share of clients on each
//! evaluate    computes the answers with those nodes down, as for a real query -> passed, or what clients get instead and why
//! ```

mod client_set;
pub mod evaluate;
pub mod spec;
