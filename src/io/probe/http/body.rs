//! Reads HTTP response bodies, either completely or until an expected text arrives.

use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::{Body, Incoming};
use hyper::header::CONTENT_ENCODING;

use super::client::convert_hyper_error;
use crate::probe::ProbeContext;
use crate::probe::error::ProbeError;

/// Default size limit for response bodies.
pub(crate) const MAX_BODY_BYTES: usize = 64 * 1024;

/// Size limit for Prometheus expositions.
pub(super) const MAX_PROMETHEUS_BODY_BYTES: usize = 1024 * 1024;

/// How long a probe watches a body that may be large or endless.
const LARGE_BODY_WAIT: Duration = Duration::from_millis(100);

/// The first bytes of gzip data (RFC 1952 §2.3.1).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Reads a response body incrementally, up to a size limit.
pub(crate) struct BodyReader<B = Incoming> {
    body: B,
    buffer: Vec<u8>,
    max_bytes: usize,
    needs_decompression: bool,
}

#[derive(PartialEq)]
enum ReadProgress {
    Data,
    Eof,
    /// The body is longer than the size limit.
    LimitExceeded,
}

impl<B: Body<Data = Bytes, Error = hyper::Error> + Unpin> BodyReader<B> {
    pub(crate) fn new(body: B, max_bytes: usize) -> BodyReader<B> {
        BodyReader { body, buffer: Vec::new(), max_bytes, needs_decompression: false }
    }

    /// Decompresses gzip, up to the same size limit. Probes do not request it, but a cache may return the copy that
    /// a browser did.
    pub(crate) fn from_response(response: Response<B>, max_bytes: usize) -> BodyReader<B> {
        let encoding =
            response.headers().get(CONTENT_ENCODING).map(|value| value.as_bytes().to_ascii_lowercase());
        let needs_decompression = matches!(encoding.as_deref(), Some(b"gzip" | b"x-gzip"));
        BodyReader { needs_decompression, ..BodyReader::new(response.into_body(), max_bytes) }
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.buffer
    }

    /// Reads until `needle` appears. Fails if the body ends or reaches the size limit first.
    pub(super) async fn read_until_found(&mut self, needle: &str) -> Result<(), ProbeError> {
        let mut searched = 0;
        let mut progress = ReadProgress::Data;
        loop {
            if find_bytes(&self.buffer[searched..], needle.as_bytes()).is_some() {
                return Ok(());
            }
            if progress != ReadProgress::Data {
                return Err(ProbeError::at_layer("body", format!("does not contain `{needle}`")));
            }
            // Skip what was already searched, since a body may arrive one byte at a time.
            searched = (self.buffer.len() + 1).saturating_sub(needle.len());
            progress = self.read_more().await?;
        }
    }

    /// Returns the first bytes that arrive, which are empty only if the body is.
    pub(crate) async fn read_start(&mut self) -> Result<&[u8], ProbeError> {
        self.read_more().await?;
        Ok(&self.buffer)
    }

    /// Reads the entire body. Fails if it exceeds the size limit.
    pub(crate) async fn read_to_end(&mut self) -> Result<&[u8], ProbeError> {
        loop {
            match self.read_more().await? {
                ReadProgress::Data => {}
                ReadProgress::Eof => return Ok(&self.buffer),
                ReadProgress::LimitExceeded => {
                    let max_kib = self.max_bytes / 1024;
                    return Err(ProbeError::at_layer(
                        "body",
                        format!("exceeds the size limit of {max_kib} KiB"),
                    ));
                }
            }
        }
    }

    /// Reads the rest of the body, up to the size limit.
    pub(super) async fn skip_rest(&mut self) -> Result<(), ProbeError> {
        while !self.body.is_end_stream() && self.read_frame().await? == ReadProgress::Data {}
        Ok(())
    }

    /// Reads one frame, or all of a compressed body.
    async fn read_more(&mut self) -> Result<ReadProgress, ProbeError> {
        let mut progress = self.read_frame().await?;
        if !std::mem::take(&mut self.needs_decompression) {
            return Ok(progress);
        }

        while progress == ReadProgress::Data {
            progress = self.read_frame().await?;
        }
        if progress == ReadProgress::LimitExceeded || !self.buffer.starts_with(&GZIP_MAGIC) {
            return Ok(progress);
        }

        let compressed = std::mem::take(&mut self.buffer);
        let mut decoder = MultiGzDecoder::new(&compressed[..]).take(self.max_bytes as u64 + 1);
        let length = decoder
            .read_to_end(&mut self.buffer)
            .map_err(|error| ProbeError::at_layer("body", format!("invalid gzip data ({error})")))?;
        self.buffer.truncate(self.max_bytes);
        Ok(if length > self.max_bytes { ReadProgress::LimitExceeded } else { ReadProgress::Eof })
    }

    /// Appends the next non-empty data frame to the buffer, up to the size limit.
    async fn read_frame(&mut self) -> Result<ReadProgress, ProbeError> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|error| convert_hyper_error("body", &error))?;
            let Some(data) = frame.data_ref().filter(|data| !data.is_empty()) else { continue };
            let capacity = self.max_bytes - self.buffer.len();
            self.buffer.extend_from_slice(&data[..data.len().min(capacity)]);
            return Ok(if data.len() > capacity { ReadProgress::LimitExceeded } else { ReadProgress::Data });
        }
        Ok(ReadProgress::Eof)
    }
}

/// Waits for `read_rest`, which fails if the body is cut off. Only a body that is declared to be small must arrive in time.
pub(super) async fn wait_for_body(
    probe: &ProbeContext<'_>,
    content_length: Option<u64>,
    read_rest: impl Future<Output = Result<(), ProbeError>>,
) -> Result<(), ProbeError> {
    let result = if content_length.is_some_and(|len| len <= MAX_BODY_BYTES as u64) {
        let result = probe.deadline.wait(read_rest).await;
        result.ok_or_else(|| {
            ProbeError::at_layer("body", format!("did not arrive completely {}", probe.deadline))
        })?
    } else {
        let _ = probe.duration.set(probe.deadline.elapsed());
        let wait = LARGE_BODY_WAIT.min(probe.deadline.remaining());
        probe.deadline.wait_for(wait, read_rest).await.unwrap_or(Ok(()))
    };

    result.map_err(|error| match error {
        ProbeError::Target(_) => ProbeError::at_layer("body", "cut off or malformed"),
        local => local,
    })
}

pub(crate) fn find_bytes(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    match needle {
        [] => Some(0),
        _ => haystack.windows(needle.len()).position(|window| window == needle),
    }
}
