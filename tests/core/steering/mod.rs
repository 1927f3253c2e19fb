//! Tests of the choice of clusters and nodes.

mod backup_names;
mod balance;
mod cdn_properties;
mod content_steering;
mod failback;
mod learn;
mod many_services;
mod mixed_versions;
mod node_choice;
mod overload;
mod path_quality;
mod rerank;
mod scenarios;
mod spread_answers;
mod viewers;
