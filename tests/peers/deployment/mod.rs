//! Tests of installation and the files in packaging/.

mod cargo_install;
mod ci_workflows;
mod packaging;
mod production;
mod rtt_job;
