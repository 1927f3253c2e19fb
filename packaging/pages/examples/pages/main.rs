//! Writes man pages, shell completions and the licenses of all linked libraries into a directory.
//!
//! `cargo run --package steerdns-pages --example pages -- DIRECTORY`

mod licenses;

use std::path::PathBuf;
use std::{env, fs, io};

use clap::CommandFactory;
use clap_complete::aot::{Shell, generate_to};

fn main() -> io::Result<()> {
    let directory: PathBuf =
        env::args_os().nth(1).ok_or_else(|| io::Error::other("usage: pages DIRECTORY"))?.into();
    let (man, completions) = (directory.join("man"), directory.join("completions"));
    fs::create_dir_all(&man)?;
    fs::create_dir_all(&completions)?;
    let mut command = steerdns::cli::CommandLine::command();
    clap_mangen::generate_to(command.clone(), &man)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        generate_to(shell, &mut command, "steerdns", &completions)?;
    }
    fs::write(directory.join("third-party-licences"), licenses::collect_license_texts()?)
}
