//! The admin API: one set of routes, served by two listeners.
//!
//! ```text
//! control   Unix socket for CLI commands: anyone who can open it has full access       \
//! http      admin listener: reads as configured, changes only with a token             --> routes --> AdminBackend
//! ```
//!
//! Routes deserialize [`requests`] and pass them to the [`backend`], which returns [`responses`] or an
//! [`error`]. [`authorization`] and [`token_auth`] authenticate and authorize requests. [`events`] buffers
//! recent events. [`dashboard`] renders the dashboard. `background` builds large responses without delaying
//! probes or DNS queries. [`client`] is the commands' side of both listeners.

pub(crate) mod authorization;
pub mod backend;
mod background;
pub mod client;
mod connection_limit;
pub mod control;
pub mod dashboard;
pub mod error;
pub mod events;
pub mod explain_request;
pub mod http;
pub mod override_preview;
pub(crate) mod problem;
pub mod remote;
pub mod requests;
pub mod responses;
pub(crate) mod routes;
mod tls_listener;
pub mod token_auth;
