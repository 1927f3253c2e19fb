//! RTMP as an encoder, with the commands that OBS and ffmpeg send.
//!
//! ```text
//! releaseStream, FCPublish, createStream  ->
//!                                         <- _result
//! publish                                 ->
//!                                         <- onStatus NetStream.Publish.Start
//! metadata, a picture, a ping             ->
//!                                         <- the ping's response
//! FCUnpublish, deleteStream, close        ->
//! ```
//!
//! `NetStream.Publish.Start` alone proves nothing: node-media-server and MediaMTX send it before they check the key, and then close the
//! connection. The response to the ping shows that the server has read the picture. A server that answers no pings must keep the connection
//! for a moment, and close it in order once the stream has ended.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::amf::{NULL, called, counted, number, string};
use super::chunks::{Message, VIDEO, chunked, chunked_at};
use super::deadline::Deadline;
use super::fault::Fault;
use super::picture;
use super::rtmp::{ANSWER_MAX, COMMAND, Session, status};

const LAYER: &str = "publish";
/// A user control message (§6.2), and a data message in AMF0 (§7.1.2).
const USER_CONTROL: u8 = 4;
const DATA: u8 = 18;
/// PingRequest with a timestamp of 0, and the event type of PingResponse (§7.1.7).
const PING: [u8; 6] = [0, 6, 0, 0, 0, 0];
const PONG: [u8; 2] = [0, 7];
/// How long a server that has taken the stream may take to close the connection. The probe does not wait for it.
const CLOSING_MAX: Duration = Duration::from_secs(1);

/// Publishes a picture under the name `stream`, and ends the stream.
pub(super) async fn publish<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut session: Session<S>,
    stream: &str,
    deadline: &Deadline,
) -> Result<(), Fault> {
    let announced = [about("releaseStream", 2.0, stream), about("FCPublish", 3.0, stream)].concat();
    let on = session.create_stream(&announced, 4.0, deadline).await?;
    deadline.step(LAYER, start(&mut session, stream, on)).await?;
    deadline.step(LAYER, session.send(LAYER, &media(on))).await?;
    let is_pong = |message: &Message| message.kind == USER_CONTROL && message.body.starts_with(&PONG);
    let pong = timeout(deadline.hold(), until(&mut session, is_pong)).await;
    let end = end(stream, on);
    match pong {
        Ok(Ok(true)) => {
            tokio::spawn(async move { timeout(CLOSING_MAX, finish(&mut session, &end)).await });
            Ok(())
        }
        Ok(Ok(false)) => Err(Fault::at(LAYER, "closed after `NetStream.Publish.Start`: is the key right?")),
        Ok(Err(fault)) => Err(fault),
        Err(_) => deadline.wait(finish(&mut session, &end)).await.unwrap_or_else(|| {
            Err(Fault::at(LAYER, format!("the stream started, and the server did not read it {deadline}")))
        }),
    }
}

/// Sends `publish`, and waits until the stream has started.
async fn start<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut Session<S>,
    stream: &str,
    on: u32,
) -> Result<(), Fault> {
    let mut body = called("publish", 5.0);
    body.push(NULL);
    string(&mut body, stream);
    string(&mut body, "live");
    session.send(LAYER, &chunked(8, COMMAND, on, &body)).await?;
    // Only in `onStatus`: SRS sends the same code in `onFCPublish`, before its hooks have decided.
    match until(session, |message| status(message).as_deref() == Some("NetStream.Publish.Start")).await? {
        true => Ok(()),
        false => Err(Fault::at(LAYER, "closed after `publish`: does the server let the probe publish?")),
    }
}

/// Ends the stream, and waits until the server confirms that or closes the connection.
async fn finish<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut Session<S>,
    end: &[u8],
) -> Result<(), Fault> {
    session.send(LAYER, end).await?;
    session.shut_down().await;
    let is_over = |message: &Message| status(message).as_deref() == Some("NetStream.Unpublish.Success");
    until(session, is_over).await.map(drop)
}

/// Reads until a wanted message arrives; `false` if the server closes the connection first. A refusal is a fault.
async fn until<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut Session<S>,
    is_wanted: impl Fn(&Message) -> bool,
) -> Result<bool, Fault> {
    let from = session.read;
    while session.read - from <= ANSWER_MAX {
        while let Some(message) = session.next(LAYER)? {
            if is_wanted(&message) {
                return Ok(true);
            }
            if let Some(refusal) = session.refusal(LAYER, "publish", 5.0, &message) {
                return Err(refusal);
            }
        }
        if !session.more(LAYER).await? {
            return Ok(false);
        }
    }
    Err(Fault::at(LAYER, "64 KiB received, and no answer"))
}

/// A command whose one argument is the name of the stream.
fn about(name: &str, transaction: f64, stream: &str) -> Vec<u8> {
    let mut body = called(name, transaction);
    body.push(NULL);
    string(&mut body, stream);
    chunked(3, COMMAND, 0, &body)
}

/// Metadata, the picture, and a ping.
fn media(on: u32) -> Vec<u8> {
    let side = f64::from(picture::SIDE);
    let properties = [("width", side), ("height", side), ("videocodecid", 7.0)];
    let mut metadata = Vec::new();
    string(&mut metadata, "@setDataFrame");
    string(&mut metadata, "onMetaData");
    // An ECMA array, and the number of its entries.
    metadata.extend([8, 0, 0, 0, properties.len() as u8]);
    for (name, value) in properties {
        counted(&mut metadata, name);
        number(&mut metadata, value);
    }
    metadata.extend([0, 0, 9]);
    let video = picture::tags().map(|(at_ms, tag)| chunked_at(at_ms, 6, VIDEO, on, &tag));
    [chunked(4, DATA, on, &metadata), video.concat(), chunked(2, USER_CONTROL, 0, &PING)].concat()
}

/// The commands that end a stream.
fn end(stream: &str, on: u32) -> Vec<u8> {
    let mut delete = called("deleteStream", 7.0);
    delete.push(NULL);
    number(&mut delete, f64::from(on));
    [about("FCUnpublish", 6.0, stream), chunked(3, COMMAND, 0, &delete)].concat()
}
