//! All code that touches sockets, disks and other programs. These modules do not import each other, except
//! for [`clock`], `connect`, `detached` and `subprocess`, so each can be read on its own. The exception is
//! [`inventory`], which reuses the HTTP client of [`notifier`] and the resolver of [`probe`].

pub mod admin;
pub mod clock;
mod connect;
mod detached;
pub mod dns_notify;
pub mod dnstap;
pub mod fleet;
pub mod git;
pub mod inventory;
pub mod load;
pub mod logs;
pub mod notifier;
pub mod private_dir;
pub mod probe;
pub mod state;
mod subprocess;
