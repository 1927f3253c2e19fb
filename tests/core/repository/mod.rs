//! Tests of the manual, the source code rules and the fuzzing seeds.

mod cli_reference;
mod documentation;
mod fuzz_seeds;
mod layering;
mod log_targets;
mod recipes;
mod versions;
