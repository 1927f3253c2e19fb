//! Reads a list of nodes from a local file.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use tokio::sync::Semaphore;

use super::{MAX_LIST_BYTES, oversized_message};
use crate::detached::detach_blocking;

/// The maximum number of concurrent reads. A read from a hung file system cannot be canceled, so without a
/// limit each refresh would block another thread.
const MAX_CONCURRENT_READS: usize = 16;

static READ_PERMITS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_READS);

/// Reads a list of nodes or a token on a blocking thread. Fails if the file is larger than
/// [`MAX_LIST_BYTES`].
pub(super) async fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let path = path.to_owned();
    let permit = READ_PERMITS.acquire().await;
    let read = move || {
        let _permit = permit;
        read_regular_file(&path, MAX_LIST_BYTES + 1)
    };
    let joined = detach_blocking(async move { tokio::task::spawn_blocking(read).await }).await;
    let result = joined.unwrap_or_else(|error| Err(io::Error::other(error)));
    let bytes = result.map_err(|error| format!("cannot read the file: {error}"))?;
    if bytes.len() > MAX_LIST_BYTES { Err(oversized_message()) } else { Ok(bytes) }
}

/// Reads up to `max_bytes` from the start of a regular file.
fn read_regular_file(path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
    // Opening a pipe would block until it has a writer.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(max_bytes as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}
