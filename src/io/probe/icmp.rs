//! ICMP echo probes (RFC 792, RFC 4443). All probes of a check share one socket per address family.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, UdpSocket as StdSocket};
use std::sync::{Arc, Mutex};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use super::target_state::TargetProbeState;
use super::tcp;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::check::IcmpCheck;

const LAYER: &str = "echo";
/// Length of the ICMP header, in bytes.
const HEADER_LEN: usize = 8;
/// Length of the token that follows the header and identifies an echo, in bytes.
const TOKEN_LEN: usize = 8;
/// Length of an echo message, in bytes. This is the default of `ping`.
const ECHO_LEN: usize = 64;
/// The ICMP types of the echo request and the echo reply.
const TYPES_V4: (u8, u8) = (8, 0);
const TYPES_V6: (u8, u8) = (128, 129);
/// Maximum datagram size: an echo plus an IPv4 header with all options.
const MAX_DATAGRAM_BYTES: usize = ECHO_LEN + 60;

type EchoToken = [u8; TOKEN_LEN];

/// The ICMP sockets of a check, opened on first use.
#[derive(Debug, Default)]
pub(super) struct IcmpSockets {
    v4: Mutex<Option<Arc<IcmpSocket>>>,
    v6: Mutex<Option<Arc<IcmpSocket>>>,
}

/// An ICMP socket and the probes that are waiting for replies on it.
#[derive(Debug)]
struct IcmpSocket {
    socket: Arc<UdpSocket>,
    pending: Arc<PendingEchoes>,
    receive_task: JoinHandle<()>,
}

/// Maps each token to the address that must reply and the channel to notify. There is one entry per probe in
/// flight.
type PendingEchoes = Mutex<HashMap<EchoToken, (IpAddr, oneshot::Sender<()>)>>;

/// Sends an echo request and waits for the reply. Also fails if the packet loss over the check's window
/// exceeds its limit.
pub(super) async fn probe_icmp(
    address: SocketAddr,
    check: &IcmpCheck,
    sockets: &IcmpSockets,
    target_state: &TargetProbeState,
    deadline: &ProbeDeadline,
) -> Result<(), ProbeError> {
    let icmp_socket = sockets.get_or_open(address.ip())?;
    let token = super::random_bytes()?;
    let mut pending_reply = icmp_socket.register_echo(token, address.ip());
    let destination = SocketAddr::new(address.ip(), 0);

    // All targets of a check share the socket, so a full buffer is not a failure of this target.
    let request = build_echo_request(address.ip(), token);
    let send_result = deadline.wait(icmp_socket.socket.send_to(&request, destination)).await;
    let send_result =
        send_result.ok_or_else(|| ProbeError::Local("ICMP socket send buffer is full".into()))?;
    send_result.map_err(|error| tcp::classify_socket_error(&error, destination))?;

    let mut sent = target_state.track_echo(check);
    let wait_for_reply = async {
        // The sender is dropped if the socket fails, which is a local error.
        (&mut pending_reply.reply_rx)
            .await
            .map_err(|_| ProbeError::Local("failed to read from the ICMP socket".into()))
    };
    match deadline.run_step(LAYER, wait_for_reply).await {
        Ok(()) => sent.mark_replied(),
        Err(ProbeError::Local(message)) => {
            sent.discard();
            return Err(ProbeError::Local(message));
        }
        Err(error) => return Err(error),
    }
    drop(sent);

    match (&check.loss, target_state.echo_loss_ratio(check)) {
        (Some(loss), Some(loss_ratio)) if loss_ratio > loss.max => {
            let percent = (loss_ratio * 100.0).round();
            Err(ProbeError::at_layer(
                LAYER,
                format!("{percent}% packet loss over the last {} probes", loss.window),
            ))
        }
        _ => Ok(()),
    }
}

impl IcmpSockets {
    /// Returns the ICMP socket for the address family of `ip`. Opens one if there is none or the previous one
    /// failed.
    fn get_or_open(&self, ip: IpAddr) -> Result<Arc<IcmpSocket>, ProbeError> {
        let slot = if ip.is_ipv4() { &self.v4 } else { &self.v6 };
        let mut slot = lock_ignore_poison(slot);
        if let Some(icmp_socket) = slot.as_ref().filter(|icmp_socket| !icmp_socket.receive_task.is_finished())
        {
            return Ok(icmp_socket.clone());
        }
        let icmp_socket = Arc::new(IcmpSocket::open(ip)?);
        *slot = Some(icmp_socket.clone());
        Ok(icmp_socket)
    }
}

impl IcmpSocket {
    /// Opens an unprivileged ICMP socket if the system permits it, or else a raw one.
    fn open(ip: IpAddr) -> Result<IcmpSocket, ProbeError> {
        let (domain, protocol) = match ip {
            IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4),
            IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6),
        };
        let open = |kind| Socket::new(domain, kind, Some(protocol));
        let socket = open(Type::DGRAM).or_else(|_| open(Type::RAW)).and_then(|socket| {
            socket.set_nonblocking(true)?;
            UdpSocket::from_std(StdSocket::from(socket))
        });
        let socket = Arc::new(socket.map_err(|error| ProbeError::Local(describe_open_error(&error).into()))?);
        let pending = Arc::<PendingEchoes>::default();
        let receive_task = tokio::spawn(receive_replies(socket.clone(), pending.clone()));
        Ok(IcmpSocket { socket, pending, receive_task })
    }

    fn register_echo(&self, token: EchoToken, from: IpAddr) -> PendingReply<'_> {
        let (reply_tx, reply_rx) = oneshot::channel();
        lock_ignore_poison(&self.pending).insert(token, (from.to_canonical(), reply_tx));
        PendingReply { socket: self, token, reply_rx }
    }
}

impl Drop for IcmpSocket {
    fn drop(&mut self) {
        self.receive_task.abort();
    }
}

/// A reply that a probe is waiting for. Dropping it unregisters the token.
struct PendingReply<'p> {
    socket: &'p IcmpSocket,
    token: EchoToken,
    reply_rx: oneshot::Receiver<()>,
}

impl Drop for PendingReply<'_> {
    fn drop(&mut self) {
        lock_ignore_poison(&self.socket.pending).remove(&self.token);
    }
}

fn describe_open_error(error: &std::io::Error) -> String {
    match error.raw_os_error() {
        Some(libc::EPERM | libc::EACCES) => {
            "no permission to open an ICMP socket; include the server's group ID in the \
             `net.ipv4.ping_group_range` sysctl, or grant the server CAP_NET_RAW"
                .into()
        }
        _ => format!("cannot open an ICMP socket: {error}"),
    }
}

/// Notifies the probe in `pending` that is waiting for each reply. Returns when the socket fails.
async fn receive_replies(socket: Arc<UdpSocket>, pending: Arc<PendingEchoes>) {
    let mut buf = [0; MAX_DATAGRAM_BYTES];
    while let Ok((len, from)) = socket.recv_from(&mut buf).await {
        let from = from.ip().to_canonical();
        let Some(token) = parse_reply_token(from, &buf[..len]) else { continue };
        let mut pending = lock_ignore_poison(&pending);
        // Accept the reply only from the probed address.
        if pending.get(&token).is_some_and(|(expected, _)| *expected == from)
            && let Some((_, reply_tx)) = pending.remove(&token)
        {
            // The probe may have finished in the meantime.
            let _ = reply_tx.send(());
        }
    }
    lock_ignore_poison(&pending).clear();
}

/// `token` is the payload by which the reply is recognized. Unprivileged sockets overwrite the identifier,
/// and the kernel computes the ICMPv6 checksum.
fn build_echo_request(address: IpAddr, token: EchoToken) -> [u8; ECHO_LEN] {
    let mut bytes = [0; ECHO_LEN];
    bytes[0] = if address.is_ipv4() { TYPES_V4.0 } else { TYPES_V6.0 };
    bytes[4..HEADER_LEN].copy_from_slice(&token[..4]);
    bytes[HEADER_LEN..HEADER_LEN + TOKEN_LEN].copy_from_slice(&token);
    if address.is_ipv4() {
        let sum = internet_checksum(&bytes);
        bytes[2..4].copy_from_slice(&sum.to_be_bytes());
    }
    bytes
}

/// Computes the Internet checksum (RFC 1071).
fn internet_checksum(bytes: &[u8; ECHO_LEN]) -> u16 {
    let words = bytes.as_chunks().0.iter().map(|word| u32::from(u16::from_be_bytes(*word)));
    let sum: u32 = words.sum();
    let folded = (sum & 0xFFFF) + (sum >> 16);
    !((folded & 0xFFFF) + (folded >> 16)) as u16
}

/// Returns the token that identifies our request if `bytes` is an ICMP echo reply. Raw IPv4 sockets also
/// deliver the IP header, whose first nibble is 4.
fn parse_reply_token(from: IpAddr, bytes: &[u8]) -> Option<EchoToken> {
    let (ip_header_len, reply_type) = match (from, bytes.first()?) {
        (IpAddr::V4(_), first) if first >> 4 == 4 => (usize::from(first & 0x0F) * 4, TYPES_V4.1),
        (IpAddr::V4(_), _) => (0, TYPES_V4.1),
        (IpAddr::V6(_), _) => (0, TYPES_V6.1),
    };
    let check = bytes.get(ip_header_len..)?;
    let is_reply = check.first() == Some(&reply_type) && check.get(1) == Some(&0);
    if is_reply { check.get(HEADER_LEN..)?.first_chunk().copied() } else { None }
}

#[cfg(test)]
mod tests {
    use std::io;

    use proptest::prelude::{any, prop, proptest};

    use super::*;

    const V4: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const V6: IpAddr = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);

    #[test]
    fn reply_is_parsed_with_and_without_its_ip_header() {
        let token = *b"12345678";
        let mut reply = build_echo_request(V4, token);
        assert_eq!(parse_reply_token(V4, &reply), None, "our own request");
        reply[0] = 0;
        assert_eq!(parse_reply_token(V4, &reply), Some(token));
        let with_options = [&[0x46; 24][..], &reply].concat();
        assert_eq!(parse_reply_token(V4, &with_options), Some(token));
        let mut reply = build_echo_request(V6, token);
        reply[0] = 129;
        assert_eq!(parse_reply_token(V6, &reply), Some(token));
    }

    #[test]
    fn a_checksum_over_itself_is_zero() {
        let bytes = build_echo_request(V4, *b"\xFF\xFE\xFD\xFC\x80\x00\x7F\x01");
        assert_eq!(internet_checksum(&bytes), 0);
    }

    #[test]
    fn permission_error_suggests_a_fix() {
        let message = describe_open_error(&io::Error::from_raw_os_error(libc::EPERM));
        assert!(message.contains("ping_group_range"), "{message}");
    }

    proptest! {
        #[test]
        fn parsing_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..130)) {
            let _ = (parse_reply_token(V4, &bytes), parse_reply_token(V6, &bytes));
        }
    }
}
