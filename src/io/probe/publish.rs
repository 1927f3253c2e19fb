//! RTMP as an encoder, with the commands that OBS and ffmpeg send.
//!
//! ```text
//! a ping, releaseStream, FCPublish, createStream  ->
//!                                                 <- the ping's response, if the server answers pings; _result
//! publish                                         ->
//!                                                 <- onStatus NetStream.Publish.Start
//! metadata, a picture, a ping                     ->
//!                                                 <- the ping's response
//! a moment later: FCUnpublish, deleteStream       ->
//! ```
//!
//! `NetStream.Publish.Start` proves nothing: node-media-server and MediaMTX send it before they check the key. Nor does an orderly close:
//! TLS and proxies make every close orderly, and some proxies close as soon as the client does. The proof that the server has read the
//! picture is its response to something that was sent after it. Only a server that never responds to a publisher is judged by its close.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::amf::{NULL, called, counted, number, string};
use super::chunks::{Message, VIDEO, chunked, chunked_at};
use super::deadline::Deadline;
use super::fault::Fault;
use super::picture;
use super::rtmp::{ANSWER_MAX, COMMAND, Session, USER_CONTROL, is_pong, is_response, status};

const LAYER: &str = "publish";
/// A data message in AMF0 (§7.1.2).
const DATA: u8 = 18;
/// PingRequest with a timestamp of 0 (§7.1.7).
const PING: [u8; 6] = [0, 6, 0, 0, 0, 0];
/// The transaction id of the `createStream` that replaces the ping if a server answers no pings.
const RECEIPT_TRANSACTION: f64 = 8.0;
/// How long a server that has taken the stream may take to close the connection. The probe does not wait for it.
const CLOSING_MAX: Duration = Duration::from_secs(1);
/// How long a server that responds to nothing must keep the stream, if the deadline allows: servers delay a refusal to slow down guessing.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(5);
/// The least time that such a server gets to close the connection after the end of the stream.
const CLOSING_MIN: Duration = Duration::from_millis(400);

/// Publishes a picture under the name `stream`, and ends the stream.
pub(super) async fn publish<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut session: Session<S>,
    stream: &str,
    deadline: &Deadline,
) -> Result<(), Fault> {
    let announced = [ping(), about("releaseStream", 2.0, stream), about("FCPublish", 3.0, stream)].concat();
    let on = session.create_stream(&announced, 4.0, deadline).await?;
    deadline.step(LAYER, start(&mut session, stream, on)).await?;
    let earlier_pongs = session.pongs;
    deadline.step(LAYER, session.send(LAYER, &media(on))).await?;
    // A server that reads the stream while it checks the key responds to the ping, and refuses the stream afterwards.
    deadline.wait_for(deadline.hold(), expect(&mut session, |_| false)).await.transpose()?;
    let end = end(stream, on);
    if session.pongs == earlier_pongs {
        if earlier_pongs == 0 {
            return confirm_without_ping(session, end, deadline).await;
        }
        deadline.wait(expect(&mut session, is_pong)).await.ok_or_else(|| unread(deadline))??;
    }
    finish_in_background(session, end);
    Ok(())
}

/// Confirms that a server which answers no pings has taken the stream, and ends the stream.
///
/// Most such servers respond to a command. One that does not must keep the connection for longer than it would delay a refusal, and close
/// it promptly once the stream has ended.
async fn confirm_without_ping<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut session: Session<S>,
    end: Vec<u8>,
    deadline: &Deadline,
) -> Result<(), Fault> {
    let mut request = called("createStream", RECEIPT_TRANSACTION);
    request.push(NULL);
    deadline.step(LAYER, session.send(LAYER, &chunked(3, COMMAND, 0, &request))).await?;
    // A third of the probe's time so far is more than a round trip.
    let closing = (deadline.passed() / 3).max(CLOSING_MIN).min(deadline.left() / 2);
    let patience = deadline.left().saturating_sub(closing).min(REFUSAL_DELAY_MAX);
    let is_receipt = |message: &Message| is_pong(message) || is_response(message, RECEIPT_TRANSACTION);
    if deadline.wait_for(patience, expect(&mut session, is_receipt)).await.transpose()?.is_some() {
        finish_in_background(session, end);
        return Ok(());
    }
    deadline.wait_for(closing, finish(&mut session, &end)).await.ok_or_else(|| unread(deadline))?
}

fn unread(deadline: &Deadline) -> Fault {
    Fault::at(LAYER, format!("the stream started, and the server did not read it {deadline}"))
}

/// Reads from a started stream until a wanted message arrives. A close is a refusal.
async fn expect<S: AsyncRead + AsyncWrite + Unpin>(
    session: &mut Session<S>,
    is_wanted: impl Fn(&Message) -> bool,
) -> Result<(), Fault> {
    match until(session, is_wanted).await? {
        true => Ok(()),
        false => Err(Fault::at(LAYER, "closed after `NetStream.Publish.Start`: is the key right?")),
    }
}

fn finish_in_background<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut session: Session<S>,
    end: Vec<u8>,
) {
    tokio::spawn(async move { timeout(CLOSING_MAX, finish(&mut session, &end)).await });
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
    [chunked(4, DATA, on, &metadata), video.concat(), ping()].concat()
}

fn ping() -> Vec<u8> {
    chunked(2, USER_CONTROL, 0, &PING)
}

/// The commands that end a stream.
fn end(stream: &str, on: u32) -> Vec<u8> {
    let mut delete = called("deleteStream", 7.0);
    delete.push(NULL);
    number(&mut delete, f64::from(on));
    [about("FCUnpublish", 6.0, stream), chunked(3, COMMAND, 0, &delete)].concat()
}
