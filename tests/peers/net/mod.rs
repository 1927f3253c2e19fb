//! Tests of anycast, load balancers, floods and XDP.

mod anycast;
mod flood;
mod load_balancers;
mod xdp;
