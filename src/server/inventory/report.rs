//! Persists the nodes that clusters have from their inventories.

use crate::context::ServerContext;
use steerdns_core::authority::publisher::Publisher;
use steerdns_io::state::{self, MEMBERSHIPS_FILE};

/// Queues a write of the node lists that `publisher` holds.
pub(crate) fn persist_memberships(context: &ServerContext, publisher: &Publisher) {
    let memberships = publisher.memberships().clone();
    context
        .state_writer
        .enqueue(MEMBERSHIPS_FILE, move |state_dir| state::write_memberships(state_dir, &memberships));
}
