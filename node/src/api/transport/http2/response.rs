//! Sends a handler's response on a stream, at the pace of the client.

use std::{
    cell::RefCell,
    future::poll_fn,
    task::Poll,
    time::{Duration, UNIX_EPOCH},
};

use actix_web::{
    HttpResponse,
    body::{BodySize, BoxBody, MessageBody},
    http::{StatusCode, header::HttpDate},
    web::Bytes,
};
use h2::{Reason, SendStream, server::SendResponse};
use http::{
    HeaderName, HeaderValue,
    header::{CONTENT_LENGTH, DATE},
};
use tokio::{sync::oneshot, task::yield_now, time::timeout};
use whisp_base::clock;

/// The frame size that every client accepts. A stream has at most one frame in h2's queue.
const MAX_FRAME: usize = 16 << 10;

/// `is_head` says that the request was HEAD.
///
/// # Errors
/// The response is incomplete, and the stream must be reset with this reason.
pub(super) async fn send(
    response: HttpResponse,
    responder: &mut SendResponse<Bytes>,
    is_head: bool,
    stall_timeout: Duration,
) -> Result<(), Reason> {
    let size = match response.status() {
        StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED => BodySize::None,
        _ => response.body().size(),
    };
    let length = if let BodySize::Sized(length) = size { Some(length) } else { None };
    let is_empty = is_head || size.is_eof();
    let head = convert_head(&response, length).ok_or(Reason::INTERNAL_ERROR)?;
    let stream = responder.send_response(head, is_empty).map_err(|_| Reason::INTERNAL_ERROR)?;
    if is_empty {
        return Ok(());
    }
    let outcome = BodySender { stream, stall_timeout }.send(response.into_body(), length).await;
    if outcome.is_err() {
        // A reset discards what is queued, so let the connection write the head first.
        yield_now().await;
    }
    outcome
}

/// `None` if HTTP/2 cannot carry the head.
fn convert_head(response: &HttpResponse, length: Option<u64>) -> Option<http::Response<()>> {
    let status = http::StatusCode::from_u16(response.status().as_u16()).ok();
    let mut head = http::Response::new(());
    *head.status_mut() = status.filter(|status| !status.is_informational())?;
    let headers = head.headers_mut();
    headers.try_reserve(response.headers().len_keys() + 2).ok()?;
    for (name, value) in response.headers() {
        match name.as_str() {
            // Clients refuse a response with these, or with white space around a value (RFC 9113, 8.2).
            "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade" => {}
            "content-length" => {}
            name => {
                let value = HeaderValue::from_bytes(value.as_bytes().trim_ascii()).ok()?;
                headers.append(HeaderName::from_bytes(name.as_bytes()).ok()?, value);
            }
        }
    }
    if let Some(length) = length {
        headers.insert(CONTENT_LENGTH, length.into());
    }
    if !headers.contains_key(DATE) {
        headers.insert(DATE, date()?);
    }
    Some(head)
}

/// The current time, which each thread formats at most once per second.
fn date() -> Option<HeaderValue> {
    thread_local!(static CACHED: RefCell<(u64, Option<HeaderValue>)> = const { RefCell::new((u64::MAX, None)) });
    let now = clock::unix_ms() / 1000;
    CACHED.with_borrow_mut(|(second, value)| {
        if *second != now {
            let text = HttpDate::from(UNIX_EPOCH + Duration::from_secs(now)).to_string();
            (*second, *value) = (now, HeaderValue::try_from(text).ok());
        }
        value.clone()
    })
}

struct BodySender {
    stream: SendStream<Bytes>,
    stall_timeout: Duration,
}

impl BodySender {
    /// `remaining` is the declared length.
    async fn send(mut self, mut body: BoxBody, mut remaining: Option<u64>) -> Result<(), Reason> {
        while let Some(mut chunk) = self.next_chunk(&mut body).await? {
            if let Some(remaining) = &mut remaining {
                *remaining = remaining.checked_sub(chunk.len() as u64).ok_or(Reason::INTERNAL_ERROR)?;
            }
            let is_last = remaining == Some(0);
            // The end of a larger chunk keeps all of it in memory, so `body` must keep its permit until that is written.
            if is_last && chunk.len() <= MAX_FRAME {
                return self.send_last_frame(chunk).await;
            }
            while !chunk.is_empty() {
                let frame = chunk.split_to(chunk.len().min(MAX_FRAME));
                self.send_frame(frame, is_last && chunk.is_empty()).await?;
            }
            if is_last {
                return Ok(());
            }
        }
        match remaining {
            None => self.send_last_frame(Bytes::new()).await,
            Some(_) => Err(Reason::INTERNAL_ERROR),
        }
    }

    /// Also notices a reset, because a body may be silent for minutes.
    async fn next_chunk(&mut self, body: &mut BoxBody) -> Result<Option<Bytes>, Reason> {
        poll_fn(|cx| match body.as_pin_mut().poll_next(cx) {
            Poll::Ready(next) => Poll::Ready(next.transpose().map_err(|_| Reason::INTERNAL_ERROR)),
            Poll::Pending => self.stream.poll_reset(cx).map(|_| Err(Reason::CANCEL)),
        })
        .await
    }

    /// Does not wait if the client has room for `data`, so a small response needs no timer.
    async fn send_last_frame(&mut self, data: Bytes) -> Result<(), Reason> {
        self.stream.reserve_capacity(data.len());
        if self.stream.capacity() < data.len() {
            return self.send_frame(data, true).await;
        }
        self.stream.send_data(data, true).map_err(|_| Reason::CANCEL)
    }

    /// Returns when h2 has written `data`, or has discarded it after a reset. h2's own limit counts only bytes, and
    /// would let thousands of tiny frames pile up.
    async fn send_frame(&mut self, data: Bytes, is_last: bool) -> Result<(), Reason> {
        let (sender, dropped) = oneshot::channel();
        let data = Bytes::from_owner(QueuedData { data, _sender: sender });
        self.stream.send_data(data, is_last).map_err(|_| Reason::CANCEL)?;
        timeout(self.stall_timeout, dropped).await.map(drop).map_err(|_| Reason::CANCEL)
    }
}

/// Bytes that close a channel when h2 drops them.
struct QueuedData {
    data: Bytes,
    _sender: oneshot::Sender<()>,
}

impl AsRef<[u8]> for QueuedData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}
