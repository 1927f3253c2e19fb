//! Keeps the listening sockets open between two runs of the server, in systemd's file descriptor store.
//! systemd passes them to the next run in the same way as those of a socket unit (sd_listen_fds(3)).

use std::io;
use std::os::fd::{AsFd, FromRawFd, OwnedFd};
use std::sync::Arc;

use sd_notify::{NotifyState, listen_fds, notify_with_fds};

use super::systemd::send_notification;
use steerdns_net::socket_pool::{SocketId, SocketPool};

/// Takes ownership of the descriptors that systemd passed to this process, if any, and marks them to be
/// closed on exec. Call this once, before the process opens anything.
#[allow(unsafe_code)]
pub(super) fn take_passed_descriptors() -> io::Result<Vec<OwnedFd>> {
    // SAFETY: `listen_fds` has checked that the descriptors are open and meant for this process, which has
    // not opened any itself, so nothing else owns them.
    Ok(listen_fds()?.map(|descriptor| unsafe { OwnedFd::from_raw_fd(descriptor) }).collect())
}

/// Returns a socket pool that holds the descriptors that systemd `passed`. Logs and closes any that are not
/// UDP or TCP sockets.
pub(super) fn adopt_descriptors(passed: io::Result<Vec<OwnedFd>>) -> Arc<SocketPool> {
    let sockets = SocketPool::default();
    let passed = passed.unwrap_or_else(|error| {
        tracing::warn!("ignored the file descriptors in LISTEN_FDS: {error}");
        Vec::new()
    });
    for error in passed.into_iter().filter_map(|descriptor| sockets.adopt(descriptor).err()) {
        tracing::warn!("ignored a file descriptor in LISTEN_FDS: {error}");
    }
    Arc::new(sockets)
}

/// Makes systemd's file descriptor store hold exactly the sockets that the running server listens on, and
/// lets the server close inherited sockets in excess of its threads. Call this once the server is the
/// service's main process, and any process that it replaces has stopped. Without systemd, nothing is stored.
pub(super) fn store_sockets(sockets: &SocketPool) {
    remove_closed_sockets(sockets);
    sockets.retire_surplus();
    // systemd 254 and later announce the size of the store.
    if std::env::var_os("FDSTORE").is_some_and(|size| size == "0") {
        return;
    }
    // systemd ignores a socket that it already holds. With polling, it would discard one after an error.
    let store = |(id, descriptor): (SocketId, OwnedFd)| {
        let name = format_store_name(id);
        let states = [NotifyState::FdStore, NotifyState::FdName(&name), NotifyState::Custom("FDPOLL=0")];
        notify_with_fds(&states, &[descriptor.as_fd()])
    };
    if let Err(error) = sockets.list_in_use().and_then(|in_use| in_use.into_iter().try_for_each(store)) {
        tracing::warn!(
            "failed to store the listening sockets with systemd, so a restart will lose queries: {error}"
        );
    }
}

/// Closes all sockets after a failed start, and removes them from systemd's file descriptor store. Clients
/// then get an error instead of a timeout, and a stored socket cannot block the next attempt to start. Do not
/// call this if another process is still serving on the sockets.
pub(super) fn remove_passed_sockets(sockets: &SocketPool) {
    sockets.release_all();
    sockets.close_unused();
    remove_closed_sockets(sockets);
}

/// Removes the sockets that the server has closed from systemd's file descriptor store.
fn remove_closed_sockets(sockets: &SocketPool) {
    for id in sockets.closed_sockets() {
        send_notification(&[NotifyState::FdStoreRemove, NotifyState::FdName(&format_store_name(id))]);
    }
}

/// Returns the name of a socket in systemd's file descriptor store. Later releases must use the same name, or
/// they cannot remove the socket.
fn format_store_name(SocketId(inode): SocketId) -> String {
    format!("steerdns-{inode}")
}
