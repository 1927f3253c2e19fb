//! Reads the histories of the fleet's other servers for a report, page by page, and lets them read this server's.
//!
//! ```text
//! question = JSON of Wanted          reply = JSON of Result<where the next page begins, why there is none> "\n" lines
//! ```

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Fleet;
use crate::insight::history::period::ReportPeriod;
use crate::io::state::{self, HISTORY_DIR, HistoryPage};

/// The most octets of a page: with its head, it fits into a frame of the mesh.
const PAGE_MAX: usize = 64 << 10;

/// A page of a history that a server asks for.
#[derive(Serialize, Deserialize)]
struct Wanted {
    period: ReportPeriod,
    from: u64,
}

/// A page of the history in a state directory.
///
/// # Errors
/// A sentence.
pub(in crate::server) async fn own_page(
    state: &Path,
    period: ReportPeriod,
    from: u64,
) -> Result<HistoryPage, String> {
    let directory = state.join(HISTORY_DIR);
    let read =
        tokio::task::spawn_blocking(move || state::read_history_page(&directory, period, from, PAGE_MAX));
    read.await.map_err(|error| error.to_string())?
}

impl Fleet {
    /// A page of the history of another server.
    ///
    /// # Errors
    /// Why there is none, in a sentence.
    pub(in crate::server) async fn page_of(
        &self,
        server: &str,
        period: ReportPeriod,
        from: u64,
    ) -> Result<HistoryPage, String> {
        let question = serde_json::to_vec(&Wanted { period, from }).unwrap_or_default();
        let reply = self.mesh.call_peer(server, &question).await?;
        let malformed = || "its reply is malformed".to_owned();
        let (head, lines) =
            str::from_utf8(&reply).ok().and_then(|reply| reply.split_once('\n')).ok_or_else(malformed)?;
        let next = serde_json::from_str::<Result<Option<u64>, String>>(head).map_err(|_| malformed())??;
        // A reader that goes on from an earlier place would never end.
        if next.is_some_and(|next| next <= from) {
            return Err(malformed());
        }
        Ok(HistoryPage { lines: lines.into(), next })
    }

    /// The reply to another server's question for a page.
    pub(super) async fn show_history(&self, question: &[u8]) -> Vec<u8> {
        let page = match serde_json::from_slice(question) {
            Ok(Wanted { period, from }) => own_page(&self.shared.state, period, from).await,
            Err(_) => Err("it does not understand the question".into()),
        };
        let head = serde_json::to_string(&page.as_ref().map(|page| page.next)).unwrap_or_default();
        format!("{head}\n{}", page.unwrap_or_default().lines).into_bytes()
    }
}
