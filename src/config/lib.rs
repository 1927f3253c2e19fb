//! Parses and validates the configuration: text in, types or [`Diagnostic`](diagnostic::Diagnostic)s out.
//! This is the only module that handles TOML. It does no disk I/O.
//!
//! ```text
//! read           which files are read, in order: steerdns.toml first, validation last
//!   document     a TOML file, read key by key against the schema
//!     server       steerdns.toml
//!     clusters     zones/clusters.toml
//!     zone_config  zones/<origin>.toml
//!     expect       zones/<origin>.expect.toml
//!   zonefile     master files
//!   tables       geofeeds and RTT tables (CSV)
//!   validate     resolves references between files to IDs
//! schema         the range, default and description of every TOML key
//! diagnostic     errors, warnings and notes, and their formatting
//! text           value parsers and text helpers shared by these modules
//! foreign        other programs' YAML and JSON, such as the node lists of inventories
//! init           generates the initial configuration for `steerdns init`
//! ```
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod clusters;
pub mod diagnostic;
pub mod document;
pub mod expect;
pub mod foreign;
pub mod init;
pub mod read;
pub mod schema;
pub mod server;
pub mod tables;
pub mod text;
pub mod validate;
pub mod zone_config;
pub mod zonefile;
