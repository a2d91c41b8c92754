//! Request bodies: content type checks, decompression, size limits and the shared memory budget.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use actix_web::{
    HttpRequest,
    dev::Payload,
    error::PayloadError,
    http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap},
    web::{self, Bytes, BytesMut, Data},
};
use futures_util::{FutureExt, StreamExt};
use protocol::{ByteSize, EntityName, ErrorCode, ShardId, messages};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use whisp_base::fair_permits::{FairSemaphore, PerNamespace};

use super::{
    encoding::{self, ContentEncoding},
    error::ApiError,
    large_results::ResultBudget,
};

/// Maximum body size: 48 MiB of code plus the other fields.
pub const MAX_BODY: ByteSize = ByteSize::mib(50);
/// Larger documents are parsed and serialized on the blocking pool.
pub const LARGE: usize = 64 << 10;
/// Bodies up to this size bypass the budget; the connection limit and the memory for HTTP/2 uploads bound their total.
pub const UNCOUNTED: u64 = 64 << 10;
/// Larger gzip bodies are always inflated on the blocking pool: crafted input can be slow without producing output.
const MAX_INLINE_GZIP: usize = 4 << 10;
/// Bytes per semaphore permit.
const PERMIT: u64 = 1 << 10;
/// Maximum concurrent reads of unknown size, for entities and for each of the [`SHARD_GROUPS`].
const CONCURRENT_READS: usize = 4;
/// Shards are split into this many groups, so that a leaderless shard blocks only reads in its own group.
const SHARD_GROUPS: usize = 8;

/// The memory budget for large bodies. Requests wait when it is exhausted. A namespace gets at most half, so a slow
/// client delays only its own namespace.
#[derive(Debug)]
pub struct BodyBudget {
    all: Arc<Semaphore>,
    /// The shares of namespaces that hold or await permits.
    shares: PerNamespace<Semaphore>,
    share: ByteSize,
    /// Read limits: one for entities, then one per shard group.
    reads: [FairSemaphore; 1 + SHARD_GROUPS],
    /// A separate budget, four times as large because nothing can wait for it.
    pub(crate) results: ResultBudget,
    /// Timeout for acquiring memory, and for receiving a body.
    wait_timeout: Duration,
}

/// Memory for one body.
#[derive(Debug)]
pub struct BodyPermit {
    share: OwnedSemaphorePermit,
    all: OwnedSemaphorePermit,
}

impl BodyPermit {
    /// Returns everything beyond `bytes` to the budget.
    fn shrink_to(&mut self, bytes: u64) {
        let excess = self.all.num_permits().saturating_sub(permits(ByteSize(bytes)) as usize);
        drop((self.share.split(excess), self.all.split(excess)));
    }
}

impl BodyBudget {
    pub fn new(total: ByteSize, wait_timeout: Duration) -> Self {
        // The largest body must fit, or its request could never be admitted.
        let share = ByteSize(total.bytes() / 2).max(MAX_BODY);
        let all = Arc::new(Semaphore::new(permits(total.max(MAX_BODY)) as usize));
        Self {
            all,
            results: ResultBudget::new(ByteSize(4 * total.max(MAX_BODY).bytes())),
            shares: PerNamespace::default(),
            share,
            reads: std::array::from_fn(|_| FairSemaphore::new(CONCURRENT_READS)),
            wait_timeout,
        }
    }

    /// Runs `read`, whose result may be large, under a concurrency limit. It must not wait for a client. `shard` is the
    /// shard of the records read, or `None` for entities.
    pub async fn limit_read<T>(
        &self,
        namespace: &EntityName,
        shard: Option<ShardId>,
        read: impl Future<Output = T>,
    ) -> T {
        let share = shard.map_or(0, |shard| 1 + usize::from(shard.0) % SHARD_GROUPS);
        // The semaphore is never closed.
        let _permit = self.reads[share].acquire(namespace.as_str()).await;
        read.await
    }

    /// Reserves `bytes`, capped at [`MAX_BODY`], for `namespace`. Small sizes need no permit. The caller must not
    /// already hold one.
    ///
    /// # Errors
    /// The wait timed out (503).
    pub async fn reserve(&self, namespace: &EntityName, bytes: u64) -> Result<Option<BodyPermit>, ApiError> {
        if bytes <= UNCOUNTED {
            return Ok(None);
        }
        let permits = permits(ByteSize(bytes).min(MAX_BODY));
        let share = self.share_of(namespace);
        let reserved = timeout(self.wait_timeout, async {
            // Acquire the namespace's share first, so that waiting for it blocks no other namespace.
            let share = share.acquire_many_owned(permits).await?;
            let all = Arc::clone(&self.all).acquire_many_owned(permits).await?;
            Ok::<_, tokio::sync::AcquireError>(BodyPermit { share, all })
        });
        match reserved.await {
            Ok(Ok(permit)) => Ok(Some(permit)),
            // The semaphores are never closed.
            Ok(Err(_)) => Err(ApiError::default_of(ErrorCode::Unavailable)),
            Err(_) => Err(ApiError::unavailable(messages::NO_ROOM_FOR_BODY)),
        }
    }

    fn share_of(&self, namespace: &EntityName) -> Arc<Semaphore> {
        self.shares.get_or_create(namespace.as_str(), || Semaphore::new(permits(self.share) as usize))
    }
}

fn permits(size: ByteSize) -> u32 {
    // Budgets are far below 4 TiB.
    u32::try_from(size.bytes().div_ceil(PERMIT)).unwrap_or(u32::MAX)
}

/// The body of a request, not read yet.
pub struct Body {
    payload: Payload,
    is_unread: bool,
    budget: Data<BodyBudget>,
    content_type: ContentType,
    encoding: ContentEncoding,
    declared: Option<u64>,
    /// Takes the place of `payload` after [`Self::stream`].
    stream: Option<Rc<BodyStream>>,
}

/// A body that is read piece by piece, possibly while the response is sent.
pub struct BodyStream {
    payload: RefCell<Payload>,
    is_unread: Cell<bool>,
}

impl BodyStream {
    pub fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>> {
        let next = ready!(self.payload.borrow_mut().poll_next_unpin(cx));
        self.is_unread.set(next.is_some());
        Poll::Ready(next)
    }
}

enum ContentType {
    Json,
    Other(String),
    Absent,
}

/// A body in memory.
pub struct ReadBody {
    pub bytes: Bytes,
    permit: Option<BodyPermit>,
}

impl ReadBody {
    /// # Errors
    /// 400 if the body is not UTF-8.
    pub fn text(&self) -> Result<&str, ApiError> {
        std::str::from_utf8(&self.bytes).map_err(ApiError::malformed)
    }

    /// Decodes the body with `read`, on the blocking pool if it is large. Keep the returned permit as long as the
    /// decoded value.
    ///
    /// # Errors
    /// Those of `read`.
    pub async fn decode<T: Send + 'static>(
        self,
        read: impl FnOnce(&Self) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<(T, Option<BodyPermit>), ApiError> {
        if self.bytes.len() <= LARGE {
            return Ok((read(&self)?, self.permit));
        }
        blocking(move || Ok((read(&self)?, self.permit))).await?
    }
}

/// Runs `work` on the blocking pool.
///
/// # Errors
/// The node is stopping (503).
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    web::block(work).await.map_err(|_| ApiError::default_of(ErrorCode::Unavailable))
}

impl Body {
    pub fn new(request: &HttpRequest, payload: Payload, budget: Data<BodyBudget>) -> Self {
        let headers = request.headers();
        let declared = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let is_unread = !matches!(payload, Payload::None);
        let encoding = if is_unread { ContentEncoding::of(headers) } else { ContentEncoding::Identity };
        Self { payload, is_unread, budget, content_type: content_type(headers), encoding, declared, stream: None }
    }

    /// The body as it arrives, without limits of size or time.
    pub fn stream(&mut self) -> Rc<BodyStream> {
        let stream = self.stream.get_or_insert_with(|| {
            let (payload, is_unread) = (Payload::take(&mut self.payload), std::mem::take(&mut self.is_unread));
            Rc::new(BodyStream { payload: RefCell::new(payload), is_unread: Cell::new(is_unread) })
        });
        Rc::clone(stream)
    }

    pub fn budget(&self) -> &BodyBudget {
        &self.budget
    }

    /// True if it was not read to its end.
    pub fn is_unread(&self) -> bool {
        self.is_unread || self.stream.as_ref().is_some_and(|stream| stream.is_unread.get())
    }

    /// Discards buffered body data and returns whether more is expected.
    pub fn has_more(&mut self) -> bool {
        while self.is_unread {
            match self.payload.next().now_or_never() {
                Some(Some(Ok(_))) => {}
                // End of the body or of the connection.
                Some(_) => self.is_unread = false,
                None => return true,
            }
        }
        false
    }

    /// Refuses what is declared to be larger than `limit`.
    ///
    /// # Errors
    /// 413
    pub fn check_declared(&self, limit: ByteSize) -> Result<(), ApiError> {
        match self.declared.filter(|declared| *declared > limit.bytes()) {
            Some(declared) => Err(too_large(declared, limit)),
            None => Ok(()),
        }
    }

    /// Reads JSON of at most `limit` bytes for `namespace`. Without content type there must be no body.
    ///
    /// # Errors
    /// Wrong content type (415), and those of [`Self::json_of_any_type`].
    pub async fn json(&mut self, namespace: &EntityName, limit: ByteSize) -> Result<ReadBody, ApiError> {
        if let ContentType::Other(found) = &self.content_type {
            return Err(unsupported(found));
        }
        if matches!(self.content_type, ContentType::Json) {
            return self.json_of_any_type(namespace, limit).await;
        }
        let body = self.bytes(namespace, limit).await?;
        if body.bytes.is_empty() { Ok(body) } else { Err(unsupported("application/octet-stream")) }
    }

    /// Reads a body that the caller knows to be JSON: inflates gzip and removes a byte order mark. `limit` applies both
    /// before and after inflating.
    ///
    /// # Errors
    /// Unsupported content coding (415), corrupt gzip or UTF-16 (400), and those of [`Self::bytes`].
    pub async fn json_of_any_type(&mut self, namespace: &EntityName, limit: ByteSize) -> Result<ReadBody, ApiError> {
        let body = self.decoded(namespace, limit).await?;
        Ok(ReadBody { bytes: encoding::without_bom(body.bytes)?, permit: body.permit })
    }

    /// Like [`Self::bytes`], but undoes the content coding.
    ///
    /// # Errors
    /// Unsupported content coding (415), corrupt gzip (400), and those of [`Self::bytes`].
    pub async fn decoded(&mut self, namespace: &EntityName, limit: ByteSize) -> Result<ReadBody, ApiError> {
        match &self.encoding {
            ContentEncoding::Identity => self.bytes(namespace, limit).await,
            // Boxed to keep this path out of every request's future.
            ContentEncoding::Gzip => Box::pin(self.inflated(namespace, limit)).await,
            ContentEncoding::Unsupported(codings) => Err(encoding::unsupported(codings)),
        }
    }

    /// The inflated size is unknown, so this reserves `limit` and returns the excess afterwards. It reserves only once:
    /// requests that wait for memory while holding some could deadlock.
    async fn inflated(&mut self, namespace: &EntityName, limit: ByteSize) -> Result<ReadBody, ApiError> {
        let reserved = if self.declared.is_some_and(|declared| declared > UNCOUNTED) { limit.bytes() } else { 0 };
        let gzip = self.receive(namespace, limit, reserved).await?;
        if gzip.bytes.is_empty() {
            return Ok(gzip);
        }
        if gzip.bytes.len() <= MAX_INLINE_GZIP
            && let Some(bytes) = encoding::inflate(&gzip.bytes, UNCOUNTED.min(limit.bytes()))?
        {
            return Ok(ReadBody { bytes, permit: None });
        }
        let mut permit = match gzip.permit {
            Some(permit) => Some(permit),
            None => self.budget.reserve(namespace, limit.bytes()).await?,
        };
        // The task owns the permit, because it keeps running if the client disconnects.
        let inflate = move || {
            let bytes = encoding::inflate(&gzip.bytes, limit.bytes())?.ok_or_else(|| too_large_inflated(limit))?;
            if let Some(permit) = &mut permit {
                permit.shrink_to(bytes.len() as u64);
            }
            Ok(ReadBody { bytes, permit })
        };
        blocking(inflate).await?
    }

    /// Reads at most `limit` bytes of any content type for `namespace`, exactly as they were sent.
    ///
    /// # Errors
    /// Too large (413, without reading past the limit), read timeout or exhausted budget (503).
    pub async fn bytes(&mut self, namespace: &EntityName, limit: ByteSize) -> Result<ReadBody, ApiError> {
        self.receive(namespace, limit, self.declared.unwrap_or(0)).await
    }

    async fn receive(&mut self, namespace: &EntityName, limit: ByteSize, reserved: u64) -> Result<ReadBody, ApiError> {
        self.check_declared(limit)?;
        let permit = self.budget.reserve(namespace, reserved).await?;
        let read = timeout(self.budget.wait_timeout, self.read(namespace, limit, permit)).await;
        read.unwrap_or_else(|_| Err(ApiError::unavailable(messages::BODY_TOO_SLOW)))
    }

    async fn read(
        &mut self,
        namespace: &EntityName,
        limit: ByteSize,
        mut permit: Option<BodyPermit>,
    ) -> Result<ReadBody, ApiError> {
        let mut first = Bytes::new();
        let mut all = BytesMut::new();
        let mut length = 0_u64;
        while let Some(chunk) = self.payload.next().await {
            let chunk = chunk.map_err(|error| ApiError::malformed(format!("the body ended early: {error}")))?;
            length += chunk.len() as u64;
            if length > limit.bytes() {
                return Err(too_large(length, limit));
            }
            if length > UNCOUNTED && permit.is_none() {
                // The length is unknown, so reserve the maximum.
                permit = self.budget.reserve(namespace, limit.bytes()).await?;
            }
            if first.is_empty() && all.is_empty() {
                // Most bodies come in one piece and are not copied.
                first = chunk;
                continue;
            }
            if all.is_empty() {
                all.reserve(self.declared.unwrap_or(0).max(length) as usize);
                all.extend_from_slice(&first);
            }
            all.extend_from_slice(&chunk);
        }
        self.is_unread = false;
        Ok(ReadBody { bytes: if all.is_empty() { first } else { all.freeze() }, permit })
    }
}

fn content_type(headers: &HeaderMap) -> ContentType {
    let Some(value) = headers.get(CONTENT_TYPE) else { return ContentType::Absent };
    let found = String::from_utf8_lossy(value.as_bytes());
    let media_type = found.split(';').next().unwrap_or_default().trim();
    if media_type.eq_ignore_ascii_case("application/json") {
        ContentType::Json
    } else {
        ContentType::Other(found.into())
    }
}

fn unsupported(found: &str) -> ApiError {
    ApiError::new(ErrorCode::UnsupportedMediaType, messages::unsupported_content_type(found))
}

fn too_large(size: u64, limit: ByteSize) -> ApiError {
    ApiError::too_large("Request", size, limit)
}

fn too_large_inflated(limit: ByteSize) -> ApiError {
    let text = format!("Request larger than allowed: more than {} bytes after decompression.", limit.bytes());
    ApiError::new(ErrorCode::TooLarge, text)
}

#[cfg(test)]
mod tests;
