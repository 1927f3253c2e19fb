//! Tests of dynamic updates.

mod acme;
mod acme_update;
mod dynamic;
