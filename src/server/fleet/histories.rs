//! Fetches peers' histories page by page for a report, and serves this server's history to them.
//!
//! ```text
//! request = JSON of HistoryPageRequest          reply = JSON of Result<offset of the next page, error message> "\n" lines
//! ```

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::Fleet;
use crate::disk_thread::timeout_error;
use steerdns_core::observability::history::entry::HistoryPage;
use steerdns_core::observability::history::period::ReportPeriod;
use steerdns_io::admin::error::AdminError;
use steerdns_io::state::{self, HISTORY_DIR};

/// The maximum page size. A page and its header fit in one mesh frame.
const MAX_PAGE_BYTES: usize = 64 << 10;
/// Allows for scanning the whole history for one page.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits the threads that a hung disk can block.
static READ_PERMITS: Semaphore = Semaphore::const_new(4);

#[derive(Serialize, Deserialize)]
struct HistoryPageRequest {
    period: ReportPeriod,
    from: u64,
}

pub(crate) async fn read_local_page(
    state_dir: &Path,
    period: ReportPeriod,
    offset: u64,
) -> Result<HistoryPage, AdminError> {
    let directory = state_dir.join(HISTORY_DIR);
    let read = async {
        let permit = READ_PERMITS.acquire().await;
        let read = move || {
            let _permit = permit;
            state::read_history_page(&directory, period, offset, MAX_PAGE_BYTES)
        };
        tokio::task::spawn_blocking(read).await
    };

    let Ok(joined) = tokio::time::timeout(READ_TIMEOUT, read).await else {
        return Err(AdminError::storage(format!("cannot read the history: {}", timeout_error())));
    };
    joined.map_err(|error| AdminError::internal(error.to_string()))?.map_err(AdminError::storage)
}

impl Fleet {
    pub(crate) async fn fetch_history_page(
        &self,
        server: &str,
        period: ReportPeriod,
        offset: u64,
    ) -> Result<HistoryPage, String> {
        let request = serde_json::to_vec(&HistoryPageRequest { period, from: offset }).unwrap_or_default();
        let reply = self.mesh.call_peer(server, &request).await?;
        let malformed = || "malformed reply from the peer".to_owned();
        let (head, lines) =
            str::from_utf8(&reply).ok().and_then(|reply| reply.split_once('\n')).ok_or_else(malformed)?;
        let next = serde_json::from_str::<Result<Option<u64>, String>>(head).map_err(|_| malformed())??;
        // A next offset that does not advance would make the caller loop forever.
        if next.is_some_and(|next| next <= offset) {
            return Err(malformed());
        }
        Ok(HistoryPage { lines: lines.into(), next })
    }

    pub(super) async fn serve_history(&self, request: &[u8]) -> Vec<u8> {
        let page = match serde_json::from_slice(request) {
            Ok(HistoryPageRequest { period, from: offset }) => {
                read_local_page(&self.shared.state_dir, period, offset).await.map_err(|error| error.message)
            }
            Err(_) => Err("unsupported or malformed request".into()),
        };
        let head = serde_json::to_string(&page.as_ref().map(|page| page.next)).unwrap_or_default();
        format!("{head}\n{}", page.unwrap_or_default().lines).into_bytes()
    }
}
