//! Writes frames to the dnstap reader with the bidirectional Frame Streams protocol, as `fstrm_capture`
//! expects: <https://farsightsec.github.io/fstrm/>.
//!
//! ```text
//! writer  READY(content type)             START(content type)  frame  frame  …  STOP
//! reader                      ACCEPT(content type)                                    FINISH
//! ```

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::queue::{DnstapCounters, FrameBatch, FrameQueue};
use steerdns_config::server::logs::DnstapEndpoint;

const CONTENT_TYPE: &[u8] = b"protobuf:dnstap.Dnstap";
/// The ID of the content type field in control frames.
const CONTENT_TYPE_FIELD: u32 = 1;
/// The maximum length of a control frame that the protocol allows.
const MAX_CONTROL_FRAME_LEN: usize = 512;

/// The timeout for connecting and completing the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A reader that reads nothing for this long is considered stalled, and its connection is replaced.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the reader's FINISH.
const FINISH_TIMEOUT: Duration = Duration::from_millis(500);
/// The delays after consecutive failed or short-lived connections. The last delay repeats.
const RECONNECT_DELAYS: [Duration; 5] = [
    Duration::from_millis(100),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(5),
];
/// A connection that lasts less than this is short-lived.
const MIN_STABLE_CONNECTION: Duration = Duration::from_secs(60);
/// How many consecutive short-lived connections are logged. Logging resumes once a connection is stable.
const MAX_LOGGED_SHORT_CONNECTIONS: usize = 3;

/// Control frame types, with their wire values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ControlFrameType {
    Accept = 1,
    Start = 2,
    Stop = 3,
    Ready = 4,
    Finish = 5,
}

/// A connection to a reader.
trait ReaderStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl ReaderStream for UnixStream {}
impl ReaderStream for TcpStream {}

/// Runs until the queue is closed, and reconnects whenever the connection fails.
pub async fn run_writer(reader: DnstapEndpoint, queue: Arc<FrameQueue>, counters: Arc<DnstapCounters>) {
    // Counts of consecutive failed and short-lived connections.
    let mut failures = 0;
    let mut short_lived = 0;
    while !queue.is_closed() {
        let error = match timeout(HANDSHAKE_TIMEOUT, connect_and_handshake(&reader))
            .await
            .unwrap_or_else(|_| Err(stalled_reader_error()))
        {
            Ok(mut stream) => {
                if short_lived < MAX_LOGGED_SHORT_CONNECTIONS {
                    tracing::info!(
                        %reader, "connected to dnstap reader {reader}"
                    );
                }
                let connected_at = Instant::now();
                let Err(error) = send_frames(&mut *stream, &queue, &counters).await else { return };
                (failures, short_lived) =
                    (0, if connected_at.elapsed() < MIN_STABLE_CONNECTION { short_lived + 1 } else { 0 });
                error
            }
            Err(error) => error,
        };

        if failures == 0 && short_lived <= MAX_LOGGED_SHORT_CONNECTIONS {
            tracing::warn!(
                %reader, "dnstap reader {reader} is unavailable: {error}; dropping messages until the \
                          connection is restored"
            );
        }
        let delay = RECONNECT_DELAYS[failures.max(short_lived).min(RECONNECT_DELAYS.len() - 1)];
        let _ = timeout(delay, discard_frames(&queue, &counters)).await;
        failures += 1;
    }
}

/// Counts queued frames as dropped while no reader is connected, so that the next one gets current messages
/// rather than stale ones.
async fn discard_frames(queue: &FrameQueue, counters: &DnstapCounters) {
    let mut discarded = FrameBatch::default();
    while !discarded.is_last {
        discarded = queue.take_batch(discarded.bytes).await;
        counters.dropped.add(discarded.count);
    }
}

fn stalled_reader_error() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for the reader")
}

async fn connect_and_handshake(reader: &DnstapEndpoint) -> io::Result<Box<dyn ReaderStream>> {
    let mut stream: Box<dyn ReaderStream> = match reader {
        DnstapEndpoint::Unix(path) => Box::new(UnixStream::connect(path).await?),
        DnstapEndpoint::Tcp(address) => Box::new(TcpStream::connect(address).await?),
    };
    stream.write_all(&encode_control_frame(ControlFrameType::Ready)).await?;
    let fields = read_control_frame(&mut *stream, ControlFrameType::Accept).await?;
    if !accepts_content_type(&fields) {
        return Err(io::Error::other("the reader does not accept the dnstap content type"));
    }
    stream.write_all(&encode_control_frame(ControlFrameType::Start)).await?;
    Ok(stream)
}

async fn send_frames(
    stream: &mut dyn ReaderStream,
    queue: &FrameQueue,
    counters: &DnstapCounters,
) -> io::Result<()> {
    let mut spare_buf = Vec::new();
    loop {
        let frames = tokio::select! {
            frames = queue.take_batch(spare_buf) => frames,
            // The reader sends nothing at this stage, so any result means that the connection has ended.
            read = stream.read_u8() => return Err(read.err().unwrap_or(io::ErrorKind::InvalidData.into())),
        };
        if let Err(error) = write_all_unless_stalled(stream, &frames.bytes).await {
            counters.dropped.add(frames.count);
            return Err(error);
        }
        counters.sent.add(frames.count);
        if frames.is_last {
            let shutdown = async {
                stream.write_all(&encode_control_frame(ControlFrameType::Stop)).await?;
                read_control_frame(stream, ControlFrameType::Finish).await
            };
            // All frames have been written, whether or not FINISH arrives.
            let _ = timeout(FINISH_TIMEOUT, shutdown).await;
            return Ok(());
        }
        spare_buf = frames.bytes;
    }
}

/// Writes all of `bytes`. Times out only if the reader stops making progress.
async fn write_all_unless_stalled(stream: &mut dyn ReaderStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let written = timeout(WRITE_TIMEOUT, stream.write(bytes))
            .await
            .unwrap_or_else(|_| Err(stalled_reader_error()))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        bytes = &bytes[written..];
    }
    Ok(())
}

/// A control frame has a zero escape in place of the data length, followed by length, type and fields.
fn encode_control_frame(frame_type: ControlFrameType) -> Vec<u8> {
    let mut frame = (frame_type as u32).to_be_bytes().to_vec();
    if frame_type != ControlFrameType::Stop {
        frame.extend(CONTENT_TYPE_FIELD.to_be_bytes());
        frame.extend((CONTENT_TYPE.len() as u32).to_be_bytes());
        frame.extend(CONTENT_TYPE);
    }
    [&[0; 4], &(frame.len() as u32).to_be_bytes(), &frame[..]].concat()
}

/// Returns the frame's encoded fields. Fails unless it has the `expected` type.
async fn read_control_frame(
    stream: &mut dyn ReaderStream,
    expected: ControlFrameType,
) -> io::Result<Vec<u8>> {
    let protocol_error = || io::Error::new(io::ErrorKind::InvalidData, "invalid Frame Streams control frame");
    let escape = stream.read_u32().await?;
    let len = stream.read_u32().await? as usize;
    if escape != 0 || !(4..=MAX_CONTROL_FRAME_LEN).contains(&len) {
        return Err(protocol_error());
    }
    let type_code = stream.read_u32().await?;
    let mut fields = vec![0; len - 4];
    stream.read_exact(&mut fields).await?;
    if type_code == expected as u32 { Ok(fields) } else { Err(protocol_error()) }
}

/// `fields` are those of an ACCEPT frame. A reader that lists no types accepts all.
fn accepts_content_type(mut fields: &[u8]) -> bool {
    let mut has_content_types = false;
    while let Some((head, rest)) = fields.split_first_chunk::<8>() {
        let [a, b, c, d, len @ ..] = *head;
        let len = (u32::from_be_bytes(len) as usize).min(rest.len());
        let (value, remaining) = rest.split_at(len);
        if u32::from_be_bytes([a, b, c, d]) == CONTENT_TYPE_FIELD {
            if value == CONTENT_TYPE {
                return true;
            }
            has_content_types = true;
        }
        fields = remaining;
    }
    !has_content_types
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_without_a_reader_are_dropped_and_counted() {
        let directory = tempfile::tempdir().unwrap();
        let queue = Arc::<FrameQueue>::default();
        let counters = Arc::<DnstapCounters>::default();
        let missing_reader = DnstapEndpoint::Unix(directory.path().join("tap.sock"));
        tokio::spawn(run_writer(missing_reader, Arc::clone(&queue), Arc::clone(&counters)));
        for expected in 1..=3 {
            assert!(queue.try_push(|frames| frames.push(0)));
            queue.flush();
            while counters.dropped.count() < expected {
                tokio::task::yield_now().await;
            }
        }
    }
}
