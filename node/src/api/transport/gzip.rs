//! Compresses a body chunk by chunk, without holding anything back.
//!
//! A compressor takes about 350 KB, which is too much for each open response. So all responses of a thread share one.
//! Each chunk ends with a flush, which leaves the deflate stream at a byte boundary, where a new compressor can continue
//! it. The compressor is reset whenever another response uses it, so no response refers to the data of another.

use std::{
    cell::RefCell,
    pin::{Pin, pin},
    sync::atomic::{AtomicU64, Ordering},
    task::{Context, Poll, ready},
};

use actix_web::{
    body::{BodySize, MessageBody},
    web::Bytes,
};
use flate2::{Compress, Compression, Crc, FlushCompress};

/// Higher levels cost much more time for a few percent.
const LEVEL: Compression = Compression::new(3);
/// How many bytes a response compresses before the thread's other connections get their turn.
pub(crate) const BYTES_PER_TURN: usize = 32 << 10;
/// Deflate, without a name or a time (RFC 1952).
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty block that ends a deflate stream (RFC 1951).
const FINAL_BLOCK: [u8; 2] = [3, 0];

thread_local! {
    /// The compressor, and the ID of the [`Encoder`] that used it last.
    static COMPRESSOR: RefCell<(Compress, Option<u64>)> = RefCell::new((Compress::new(LEVEL, false), None));
}

/// Compresses a complete body that arrived in one read.
pub(crate) fn compress(content: &[u8]) -> Bytes {
    let mut encoder = Encoder::new();
    encoder.write(content);
    encoder.finish()
}

/// One gzip stream. It must stay on its thread.
struct Encoder {
    id: u64,
    checksum: Crc,
    output: Vec<u8>,
}

impl Encoder {
    fn new() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), checksum: Crc::new(), output: HEADER.to_vec() }
    }

    /// Appends to the output all that a client needs to decode `content`.
    fn write(&mut self, mut content: &[u8]) {
        self.checksum.update(content);
        COMPRESSOR.with_borrow_mut(|(compressor, last_user)| {
            if last_user.replace(self.id) != Some(self.id) {
                compressor.reset();
            }
            loop {
                self.output.reserve(content.len() + 64);
                let before = compressor.total_in();
                compressor
                    .compress_vec(content, &mut self.output, FlushCompress::Sync)
                    .expect("an unfinished deflate stream takes any input");
                content = &content[(compressor.total_in() - before) as usize..];
                if content.is_empty() && self.output.len() < self.output.capacity() {
                    break;
                }
            }
        });
    }

    fn finish(mut self) -> Bytes {
        self.output.extend(FINAL_BLOCK);
        self.output.extend(self.checksum.sum().to_le_bytes());
        self.output.extend(self.checksum.amount().to_le_bytes());
        self.output.into()
    }
}

/// A body that is compressed as it arrives.
pub(crate) struct GzipBody<B> {
    plain: B,
    /// The rest of the last chunk of `plain`.
    unread: Bytes,
    /// `None` after the end.
    encoder: Option<Encoder>,
    /// What is left of [`BYTES_PER_TURN`].
    budget: usize,
}

impl<B> GzipBody<B> {
    pub fn new(plain: B) -> Self {
        Self { plain, unread: Bytes::new(), encoder: Some(Encoder::new()), budget: BYTES_PER_TURN }
    }
}

impl<B: MessageBody + Unpin> MessageBody for GzipBody<B> {
    type Error = B::Error;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, B::Error>>> {
        let this = self.get_mut();
        let Some(encoder) = &mut this.encoder else { return Poll::Ready(None) };
        if this.budget == 0 {
            this.budget = BYTES_PER_TURN;
            // Unlike waking the task directly, this lets Tokio poll the sockets first.
            ready!(pin!(tokio::task::yield_now()).poll(cx));
        }
        while this.unread.is_empty() {
            match ready!(Pin::new(&mut this.plain).poll_next(cx)) {
                Some(chunk) => this.unread = chunk?,
                None => return Poll::Ready(this.encoder.take().map(|encoder| Ok(encoder.finish()))),
            }
        }
        let content = this.unread.split_to(this.unread.len().min(this.budget));
        this.budget -= content.len();
        encoder.write(&content);
        Poll::Ready(Some(Ok(std::mem::take(&mut encoder.output).into())))
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use std::{io::Write, task::Waker};

    use actix_web::body::BodyStream;
    use flate2::write::GzDecoder;
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn interleaved_responses_decode_completely_after_every_chunk(
            chunks in vec((0..3_usize, vec(any::<u8>(), 1..300), 1..100_usize), 0..10),
        ) {
            let mut streams = [(); 3].map(|()| (Encoder::new(), GzDecoder::new(Vec::new())));
            for (index, pattern, count) in chunks {
                let content = [&b"a text that all responses have"[..], &pattern.repeat(count)].concat();
                let (encoder, decoder) = &mut streams[index];
                encoder.write(&content);
                decoder.write_all(&std::mem::take(&mut encoder.output)).unwrap();
                decoder.flush().unwrap();
                prop_assert!(std::mem::take(decoder.get_mut()) == content);
            }
            for (encoder, mut decoder) in streams {
                decoder.write_all(&encoder.finish()).unwrap();
                prop_assert!(decoder.finish().unwrap().is_empty());
            }
        }
    }

    #[test]
    fn a_fast_body_yields_and_its_failure_is_passed_on() {
        let chunks = [Ok(Bytes::from(vec![0; 2 * BYTES_PER_TURN])), Err(io::Error::other("cut off"))];
        let mut body = GzipBody::new(BodyStream::new(futures_util::stream::iter(chunks)));
        let polls = [(); 5].map(|()| Pin::new(&mut body).poll_next(&mut Context::from_waker(Waker::noop())));
        let outcomes = polls.map(|poll| poll.map(|chunk| chunk.unwrap().is_ok()));
        assert_eq!(outcomes, [Poll::Ready(true), Poll::Pending, Poll::Ready(true), Poll::Pending, Poll::Ready(false)]);
    }
}
