//! The messages that the two processes of a handover exchange over a Unix socket.
//!
//! Each message is JSON, preceded by its length in four bytes. The processes usually run different releases,
//! so names must not change, and new fields need defaults.

use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::io::{FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The environment variable that marks the new process of a handover. It holds the ID of its parent (the
/// old process or a launcher), which passes the channel as standard input.
pub(super) const PREDECESSOR_VARIABLE: &str = "STEERDNS_REPLACES";
/// The maximum length of a message, in bytes. Only a list of configuration errors comes close.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// A step of the handover.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "lowercase")]
pub(super) enum HandoverMessage {
    /// From the old process: load the configuration.
    Prepare(Box<PredecessorInfo>),
    /// From the new process: the configuration is compiled.
    Loaded,
    /// From the old process: the state directory is free. The control socket follows, and then `socket_count`
    /// listening sockets.
    Start { socket_count: usize },
    /// From the new process: it is answering queries.
    Ready,
    /// From the old process: it is about to exit, and the new one is now the service's main process.
    Commit,
    /// From the new process: it cannot take over, and is about to exit.
    Failed { reason: String },
}

/// What the new process of a handover needs to know about the old one, and about the operator's request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PredecessorInfo {
    pub(super) pid: u32,
    pub(super) version: String,
    pub(super) state_dir: PathBuf,
    /// The user and group that the old process has switched to.
    pub(super) user: Option<(String, Option<String>)>,
    /// The addresses of all listeners that were configured when the old process started.
    pub(super) addresses: Vec<SocketAddr>,
    /// The operator's name, for the audit log.
    pub(super) who: String,
    /// Where the request came from, for the audit log.
    pub(super) from: String,
    /// The request's parameters, for the audit log.
    pub(super) params: Value,
}

/// One end of the connection between the two processes. All its methods block.
#[derive(Clone, Debug)]
pub(super) struct HandoverChannel(Arc<UnixStream>);

impl HandoverChannel {
    pub(super) fn new(stream: UnixStream) -> HandoverChannel {
        HandoverChannel(Arc::new(stream))
    }

    pub(super) fn send(&self, message: &HandoverMessage) -> io::Result<()> {
        let json = serde_json::to_vec(message)?;
        let len = u32::try_from(json.len()).map_err(io::Error::other)?;
        (&*self.0).write_all(&[&len.to_be_bytes()[..], &json[..]].concat())
    }

    /// Waits for the next message from the other process. Fails if that process has exited.
    pub(super) fn receive(&self) -> io::Result<HandoverMessage> {
        let mut len = [0; 4];
        (&*self.0).read_exact(&mut len)?;
        let len = u32::from_be_bytes(len) as usize;
        if len > MAX_MESSAGE_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is too long"));
        }
        let mut json = vec![0; len];
        (&*self.0).read_exact(&mut json)?;
        Ok(serde_json::from_slice(&json)?)
    }

    /// Passes a copy of the file descriptor `descriptor` to the other process, attached to one byte of data.
    pub(super) fn send_descriptor(&self, descriptor: BorrowedFd<'_>) -> io::Result<()> {
        let descriptors = [descriptor];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        retry_on_intr(|| sendmsg(&*self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::empty()))?;
        Ok(())
    }

    /// Waits for a file descriptor from the other process, and marks it to be closed on exec.
    pub(super) fn receive_descriptor(&self) -> io::Result<OwnedFd> {
        let mut byte = [0];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut data = [IoSliceMut::new(&mut byte)];
        retry_on_intr(|| recvmsg(&*self.0, &mut data, &mut control, RecvFlags::empty()))?;
        let descriptor = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        let descriptor = descriptor.ok_or_else(|| io::Error::other("no file descriptor was received"))?;
        fcntl_setfd(&descriptor, FdFlags::CLOEXEC)?;
        Ok(descriptor)
    }

    /// Closes the connection to the other process, which also wakes any thread that is waiting on it.
    pub(super) fn close(&self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn descriptors_arrive_between_messages_in_the_released_format() {
        let (old, new) = UnixStream::pair().unwrap();
        let old = HandoverChannel::new(old);
        let new = HandoverChannel::new(new);
        let (passed, mut peer) = UnixStream::pair().unwrap();
        let start = HandoverMessage::Start { socket_count: 1 };
        assert_eq!(serde_json::to_string(&start).unwrap(), r#"{"step":"start","socket_count":1}"#);
        old.send(&start).unwrap();
        old.send_descriptor(passed.as_fd()).unwrap();
        old.send(&HandoverMessage::Commit).unwrap();
        drop(old);

        assert!(matches!(new.receive(), Ok(HandoverMessage::Start { socket_count: 1 })));
        UnixStream::from(new.receive_descriptor().unwrap()).write_all(b"x").unwrap();
        assert!(matches!(new.receive(), Ok(HandoverMessage::Commit)));
        assert_eq!(new.receive().unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        let mut byte = [0];
        peer.read_exact(&mut byte).unwrap();
        assert_eq!(&byte, b"x");
    }
}
