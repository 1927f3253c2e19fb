//! Frame Streams with a handshake, as `fstrm_capture` reads them: <https://farsightsec.github.io/fstrm/>.
//!
//! ```text
//! we      READY(content type)             START(content type)  frame  frame  …  STOP
//! reader                      ACCEPT(content type)                                    FINISH
//! ```

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::outbox::{Counts, Frames, Outbox};
use crate::files::server::logs::DnstapEndpoint;

/// The content type of the frames.
const CONTENT_TYPE: &[u8] = b"protobuf:dnstap.Dnstap";
/// The field of control frames for the content type.
const CONTENT_TYPE_FIELD: u32 = 1;
/// The longest control frame that the format allows.
const CONTROL_MAX: usize = 512;

/// The deadline for connecting and the handshake.
const GREETING: Duration = Duration::from_secs(5);
/// A reader that reads nothing for this long hangs: its connection is replaced.
const READING: Duration = Duration::from_secs(10);
/// The deadline for the reader's FINISH.
const FAREWELL: Duration = Duration::from_millis(500);
/// The pauses after consecutive failed or brief connections. The last one also follows all further ones.
const WAITS: [Duration; 5] = [
    Duration::from_millis(100),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(5),
];
/// A connection that lasts for less is brief.
const BRIEF: Duration = Duration::from_secs(60);
/// How many brief connections in a row are logged. Further ones are silent until one lasts.
const BRIEF_TOLD: usize = 3;

/// Control frames, by number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Control {
    Accept = 1,
    Start = 2,
    Stop = 3,
    Ready = 4,
    Finish = 5,
}

/// A connection to a reader.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl Stream for UnixStream {}
impl Stream for TcpStream {}

/// Sends the frames of the outbox to the reader, and reconnects whenever the connection breaks, until the outbox ends.
pub async fn run(reader: DnstapEndpoint, outbox: Arc<Outbox>, counts: Arc<Counts>) {
    // Consecutive connections that failed, and that were brief.
    let (mut failed, mut brief) = (0, 0);
    while !outbox.is_ended() {
        let error = match timeout(GREETING, connect(&reader)).await.unwrap_or_else(|_| Err(hangs())) {
            Ok(mut stream) => {
                if brief < BRIEF_TOLD {
                    tracing::info!(
                        target: "steerdns::dnstap::stream",
                        %reader, "the dnstap reader {reader} is connected"
                    );
                }
                let since = Instant::now();
                let Err(error) = send(&mut *stream, &outbox, &counts).await else { return };
                (failed, brief) = (0, if since.elapsed() < BRIEF { brief + 1 } else { 0 });
                error
            }
            Err(error) => error,
        };
        if failed == 0 && brief <= BRIEF_TOLD {
            tracing::warn!(
                target: "steerdns::dnstap::stream",
                %reader, "the dnstap reader {reader} is unavailable, messages are dropped until it is back: {error}"
            );
        }
        let wait = WAITS[failed.max(brief).min(WAITS.len() - 1)];
        let _ = timeout(wait, lose(&outbox, &counts)).await;
        failed += 1;
    }
}

/// Drops frames while there is no reader: a new reader is to get current messages, not old ones.
async fn lose(outbox: &Outbox, counts: &Counts) {
    let mut lost = Frames::default();
    while !lost.is_last {
        lost = outbox.take(lost.octets).await;
        counts.dropped.add(lost.count);
    }
}

fn hangs() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "it reads nothing")
}

/// Connects and agrees with the reader on the content type.
async fn connect(reader: &DnstapEndpoint) -> io::Result<Box<dyn Stream>> {
    let mut stream: Box<dyn Stream> = match reader {
        DnstapEndpoint::Unix(path) => Box::new(UnixStream::connect(path).await?),
        DnstapEndpoint::Tcp(address) => Box::new(TcpStream::connect(address).await?),
    };
    stream.write_all(&control(Control::Ready)).await?;
    let fields = expect(&mut *stream, Control::Accept).await?;
    if !accepts(&fields) {
        return Err(io::Error::other("it does not accept dnstap"));
    }
    stream.write_all(&control(Control::Start)).await?;
    Ok(stream)
}

/// Sends frames until the outbox ends or the connection breaks.
async fn send(stream: &mut dyn Stream, outbox: &Outbox, counts: &Counts) -> io::Result<()> {
    let mut spent = Vec::new();
    loop {
        let frames = tokio::select! {
            frames = outbox.take(spent) => frames,
            // The reader sends nothing now: a result means that the connection has ended.
            read = stream.read_u8() => return Err(read.err().unwrap_or(io::ErrorKind::InvalidData.into())),
        };
        if let Err(error) = write(stream, &frames.octets).await {
            counts.dropped.add(frames.count);
            return Err(error);
        }
        counts.sent.add(frames.count);
        if frames.is_last {
            let farewell = async {
                stream.write_all(&control(Control::Stop)).await?;
                expect(stream, Control::Finish).await
            };
            // All frames are written by now, whether or not a FINISH comes.
            let _ = timeout(FAREWELL, farewell).await;
            return Ok(());
        }
        spent = frames.octets;
    }
}

/// Writes everything, as long as the reader makes progress.
async fn write(stream: &mut dyn Stream, mut octets: &[u8]) -> io::Result<()> {
    while !octets.is_empty() {
        let taken = timeout(READING, stream.write(octets)).await.unwrap_or_else(|_| Err(hangs()))?;
        if taken == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        octets = &octets[taken..];
    }
    Ok(())
}

/// Encodes a control frame: an escape in place of the length, then length, type and fields.
fn control(control: Control) -> Vec<u8> {
    let mut frame = (control as u32).to_be_bytes().to_vec();
    if control != Control::Stop {
        frame.extend(CONTENT_TYPE_FIELD.to_be_bytes());
        frame.extend((CONTENT_TYPE.len() as u32).to_be_bytes());
        frame.extend(CONTENT_TYPE);
    }
    [&[0; 4], &(frame.len() as u32).to_be_bytes(), &frame[..]].concat()
}

/// Reads a control frame of the expected type, and returns its fields.
async fn expect(stream: &mut dyn Stream, wanted: Control) -> io::Result<Vec<u8>> {
    let other = || io::Error::new(io::ErrorKind::InvalidData, "it does not speak Frame Streams");
    let (escape, len) = (stream.read_u32().await?, stream.read_u32().await? as usize);
    if escape != 0 || !(4..=CONTROL_MAX).contains(&len) {
        return Err(other());
    }
    let number = stream.read_u32().await?;
    let mut fields = vec![0; len - 4];
    stream.read_exact(&mut fields).await?;
    if number == wanted as u32 { Ok(fields) } else { Err(other()) }
}

/// Whether a reader with these fields accepts our content type. One that lists no types accepts all.
fn accepts(mut fields: &[u8]) -> bool {
    let mut has_list = false;
    while let Some((head, rest)) = fields.split_first_chunk::<8>() {
        let [a, b, c, d, len @ ..] = *head;
        let len = (u32::from_be_bytes(len) as usize).min(rest.len());
        let (value, behind) = rest.split_at(len);
        if u32::from_be_bytes([a, b, c, d]) == CONTENT_TYPE_FIELD {
            if value == CONTENT_TYPE {
                return true;
            }
            has_list = true;
        }
        fields = behind;
    }
    !has_list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_without_a_reader_are_dropped_and_counted() {
        let directory = tempfile::tempdir().unwrap();
        let (outbox, counts) = (Arc::<Outbox>::default(), Arc::<Counts>::default());
        let nobody = DnstapEndpoint::Unix(directory.path().join("tap.sock"));
        tokio::spawn(run(nobody, Arc::clone(&outbox), Arc::clone(&counts)));
        for number in 1..=3 {
            assert!(outbox.put(|frames| frames.push(0)));
            outbox.flush();
            while counts.dropped.count() < number {
                tokio::task::yield_now().await;
            }
        }
    }
}
