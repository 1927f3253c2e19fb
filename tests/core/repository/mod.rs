//! Tests of the manual, the source code rules and the fuzzing seeds.

mod cli_reference;
mod documentation;
mod fuzz_seeds;
mod layering;
mod recipes;
mod versions;
