//! A mock node for the demo: a loopback server that implements enough HTTP and RTMP for probes, and can be
//! killed, frozen and revived.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

/// The maximum lifetime of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of the RTMP handshake packets C1 and S1 (Adobe RTMP 1.0 §5.2.3).
const HANDSHAKE_BYTES: usize = 1536;

/// A four-second video segment of a rotating gradient, which the player loops. This command made it:
///
/// ```text
/// ffmpeg -f lavfi -i gradients=size=320x180:rate=15:duration=4:c0=navy:c1=turquoise:x0=0:y0=0:x1=319:y1=179:speed=0.1047 \
///     -c:v libx264 -profile:v baseline -level 1.3 -pix_fmt yuv420p -crf 36 -g 60 \
///     -movflags frag_keyframe+empty_moov+default_base_moof loop.mp4
/// ```
const VIDEO_SEGMENT: &[u8] = include_bytes!("loop.mp4");

/// The state of a demo node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MockNodeState {
    Alive,
    /// The node's process is gone, so connections are refused.
    Killed,
    /// The node hangs, as under SIGSTOP: connections open, but nothing responds.
    Frozen,
}

/// A mock node, with one server for each of its addresses.
#[derive(Debug)]
pub(crate) struct MockNode {
    /// The loopback sockets that the nameserver probes, one for each address of the node.
    pub(crate) addresses: Vec<SocketAddr>,
    state: Arc<watch::Sender<MockNodeState>>,
    /// 0 until the load is known.
    load_percent: Arc<AtomicU32>,
}

impl MockNode {
    /// Listens on a free TCP port of each address in `hosts`.
    pub(crate) async fn start(hosts: impl Iterator<Item = std::net::IpAddr>) -> io::Result<MockNode> {
        let state = Arc::new(watch::Sender::new(MockNodeState::Alive));
        let mut addresses = Vec::new();
        let load_percent = Arc::<AtomicU32>::default();
        for host in hosts {
            let listener = TcpListener::bind((host, 0)).await?;
            let address = listener.local_addr()?;
            addresses.push(address);
            tokio::spawn(run_listener(listener, address, state.subscribe(), Arc::clone(&load_percent)));
        }
        Ok(MockNode { addresses, state, load_percent })
    }

    /// The node reports its load in the ORCA header of its health page, from the first call on.
    pub(crate) fn set_load(&self, load: f64) {
        self.load_percent.store(((100.0 * load).round() as u32).max(1), Ordering::Relaxed);
    }

    pub(crate) fn set_state(&self, state: MockNodeState) {
        self.state.send_replace(state);
    }
}

/// Closes the port while the node is killed, stops accepting while it is frozen, and binds `address` again
/// when it is revived.
async fn run_listener(
    listener: TcpListener,
    address: SocketAddr,
    mut state: watch::Receiver<MockNodeState>,
    load_percent: Arc<AtomicU32>,
) {
    let mut listening = Some(listener);
    loop {
        let current = *state.borrow_and_update();
        let Some(listener) = &listening else {
            if current == MockNodeState::Killed {
                let _reservation = reserve_port(address);
                if state.changed().await.is_err() {
                    return;
                }
            } else {
                // Bind the old port again, because that is where the nameserver probes.
                listening = TcpListener::bind(address).await.ok();
                if listening.is_none() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
            continue;
        };

        if current == MockNodeState::Killed {
            listening = None;
            continue;
        }
        tokio::select! {
            accepted = listener.accept(), if current == MockNodeState::Alive => {
                if let Ok((stream, _)) = accepted {
                    let mut state = state.clone();
                    let load_percent = load_percent.load(Ordering::Relaxed);
                    tokio::spawn(async move {
                        tokio::select! {
                            _ = timeout(CONNECTION_TIMEOUT, handle_connection(stream, load_percent)) => {}
                            _ = state.wait_for(|state| *state != MockNodeState::Alive) => {}
                        }
                    });
                }
            }
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

/// Returns a socket that refuses connections. It keeps the OS from giving the port to another server, which would
/// answer the probes of a killed node.
fn reserve_port(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Serves RTMP if the first byte is 3 (the RTMP version), and HTTP otherwise.
async fn handle_connection(mut stream: TcpStream, load_percent: u32) -> io::Result<()> {
    let first = stream.read_u8().await?;
    if first == 3 { serve_rtmp(stream).await } else { serve_http(stream, load_percent).await }
}

/// Responds with a video segment under `/live`, and `ok` otherwise. The caller has already consumed the first
/// byte.
async fn serve_http(mut stream: TcpStream, load_percent: u32) -> io::Result<()> {
    if read_request_head(&mut stream).await?.starts_with("ET /live/") {
        return send_response(stream, "Content-Type: video/mp4", VIDEO_SEGMENT).await;
    }
    let mut headers = "Content-Type: text/plain".to_owned();
    if load_percent > 0 {
        let load = f64::from(load_percent) / 100.0;
        headers += &format!("\r\nEndpoint-Load-Metrics: TEXT application_utilization={load}");
    }
    send_response(stream, &headers, b"ok\n").await
}

pub(crate) async fn read_request_head(stream: &mut TcpStream) -> io::Result<String> {
    let mut head = Vec::new();
    let mut buffer = [0; 1024];
    while !head.windows(4).any(|end| end == b"\r\n\r\n") && head.len() < 16_384 {
        let read = stream.read(&mut buffer).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        head.extend_from_slice(&buffer[..read]);
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

/// Sends a `200` response that pages from any origin may read. `headers` has no final line break.
pub(crate) async fn send_response(mut stream: TcpStream, headers: &str, body: &[u8]) -> io::Result<()> {
    let head = format!(
        "HTTP/1.1 200 OK\r\n{headers}\r\nContent-Length: {}\r\nAccess-Control-Allow-Origin: *\r\nConnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).await
}

/// Completes an RTMP handshake, and answers the `connect` command with `_result`.
async fn serve_rtmp(mut stream: TcpStream) -> io::Result<()> {
    let mut c1 = [0; HANDSHAKE_BYTES];
    stream.read_exact(&mut c1).await?;
    let mut reply = vec![3];
    reply.extend([0; HANDSHAKE_BYTES]);
    reply.extend(c1);
    stream.write_all(&reply).await?;
    let mut c2 = [0; HANDSHAKE_BYTES];
    stream.read_exact(&mut c2).await?;
    let mut connect = [0; 1024];
    if stream.read(&mut connect).await? == 0 {
        return Ok(());
    }
    // AMF0: "_result", transaction 1, no properties, an information object with `code`.
    let mut body = b"\x02\x00\x07_result\x00\x3f\xf0\0\0\0\0\0\0\x05\x03".to_vec();
    body.extend(b"\0\x05level\x02\0\x06status\0\x04code\x02\0\x1dNetConnection.Connect.Success\0\0\x09");
    let mut message = vec![3, 0, 0, 0, 0, 0, body.len() as u8, 20, 0, 0, 0, 0];
    message.extend(&body[..body.len().min(128)]);
    stream.write_all(&message).await?;
    // The prober closes the connection.
    let _ = stream.read(&mut connect).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    #[tokio::test]
    async fn killed_node_refuses_connections_but_keeps_its_port() {
        let node = MockNode::start(std::iter::once(IpAddr::V4(Ipv4Addr::LOCALHOST))).await.unwrap();
        let address = node.addresses[0];
        node.set_state(MockNodeState::Killed);
        while TcpStream::connect(address).await.is_ok() {
            tokio::task::yield_now().await;
        }
        assert!(TcpSocket::new_v4().unwrap().bind(address).is_err());

        node.set_state(MockNodeState::Alive);
        let revived = async {
            while TcpStream::connect(address).await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        timeout(CONNECTION_TIMEOUT, revived).await.unwrap();
    }
}
