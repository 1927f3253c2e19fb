//! The admin API: one set of routes, served by two listeners.
//!
//! ```text
//! control   Unix socket for CLI commands: anyone who can open it has full access       \
//! http      admin listener: reads as configured, changes only with a token             --> routes --> AdminBackend
//! ```
//!
//! [`backend`] has the server functions that routes call. [`authorization`] and [`token_auth`] authenticate
//! and authorize requests. [`events`] buffers recent events. [`dashboard`] renders the dashboard.
//! `background` builds large responses without delaying probes or DNS queries.

pub mod authorization;
pub mod backend;
mod background;
mod connection_limit;
#[cfg(unix)]
pub mod control;
pub mod dashboard;
pub mod events;
pub mod http;
pub mod problem;
pub mod routes;
pub mod token_auth;
