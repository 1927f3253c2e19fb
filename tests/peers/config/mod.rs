//! Tests of configuration files from and for other programs.

mod importers;
mod init_checks;
mod key_files;
mod zonefile_typos;
