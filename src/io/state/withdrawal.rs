//! Persists `steerdns withdraw`, so that a restart during maintenance does not attract queries again.

use std::io;
use std::path::Path;

use super::{read_json, write_json};
use steerdns_core::observability::alert::withdrawal::Withdrawal;

/// The file that stores whether an operator has withdrawn this nameserver.
pub const WITHDRAWAL_FILE: &str = "withdrawal.json";

/// Saves the operator's request to withdraw this nameserver from service, so that it survives a restart.
/// While withdrawn, the server fails `/readyz`, so that load balancers stop sending it queries. `None` saves
/// that it is not withdrawn.
pub fn write_withdrawal(directory: &Path, withdrawal: Option<&Withdrawal>) -> io::Result<()> {
    write_json(directory, WITHDRAWAL_FILE, &withdrawal)
}

/// Reads the operator's saved request to withdraw this nameserver from service, which makes `/readyz` fail so
/// that load balancers stop sending it queries. Returns `None` if there is none.
///
/// # Errors
/// Returns a message if the file is unusable.
pub fn read_withdrawal(directory: &Path) -> Result<Option<Withdrawal>, String> {
    read_json(directory, WITHDRAWAL_FILE, "this nameserver is not considered withdrawn", Ok)
}
