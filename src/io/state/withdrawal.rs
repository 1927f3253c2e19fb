//! Persists `steerdns withdraw`, so that a restart during maintenance does not attract queries again.

use std::io;
use std::path::Path;

use super::{read_json, write_json};
use steerdns_core::observability::alert::condition::withdrawal::Withdrawal;

pub const WITHDRAWAL_FILE: &str = "withdrawal.json";

/// `None` saves that the nameserver is not withdrawn.
pub fn write_withdrawal(directory: &Path, withdrawal: Option<&Withdrawal>) -> io::Result<()> {
    write_json(directory, WITHDRAWAL_FILE, &withdrawal)
}

/// Returns `None` if the nameserver is not withdrawn.
pub fn read_withdrawal(directory: &Path) -> Result<Option<Withdrawal>, String> {
    read_json(directory, WITHDRAWAL_FILE, "this nameserver is not considered withdrawn", Ok)
}
