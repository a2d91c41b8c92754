//! Applies a request with an idempotency key once, by storing its outcome in a receipt.
//!
//! A receipt is a key like any other, and so expires and is purged like one. A [writer](protocol::kv::writer) overwrites
//! its one receipt, and any other request adds one.

use bytes::Bytes;
use protocol::{
    codec,
    command::Origin,
    kv::{MAX_RECEIPTS, Outcome, RECEIPT_TTL_MS, Refusal, RequestId, Write, writer::Writer},
};
use serde::de::DeserializeOwned;

use super::Table;
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{KvHead, KvHeads, KvWriterReceipt, RECEIPT_PREFIX},
    query,
};

/// A writer's receipt lasts a minute longer than it must, so that its entry in the expiry index moves only once a minute.
/// Replicas must agree on it.
const WRITER_TTL_MS: u64 = RECEIPT_TTL_MS + 60_000;

impl<S: State> Table<'_, S> {
    /// Applies a request that has no writer.
    pub(super) fn write_once(&mut self, write: &Write, request: RequestId) -> Result<Outcome, StoreError> {
        let key: String = receipt_key(request);
        if let Some(outcome) = self.replay_or_refuse(&key, request)? {
            return Ok(outcome);
        }
        let outcome: Outcome = self.write(&write.changes, write.max_bytes)?;
        if !is_retryable(&outcome) {
            let receipt: Vec<u8> = codec::encode(&(request.fingerprint, &outcome));
            self.insert(&key, receipt.into(), self.expiry(Some(RECEIPT_TTL_MS)));
        }
        Ok(outcome)
    }

    /// Applies a writer's request.
    pub(super) fn write_numbered(
        &mut self,
        write: &Write,
        request: RequestId,
        writer: &Writer,
    ) -> Result<Outcome, StoreError> {
        let key: &str = &writer.receipt_key();
        // An expired receipt counts until the sweep deletes it, so a leader with a fast clock repeats no write.
        let Some(head) = apply::get::<KvHeads>(self.state, &(self.namespace.clone(), key.to_owned()))? else {
            return self.once_per_proposal(write.origin, |table| table.add_writer(write, request, writer));
        };
        // The receipt also recognizes a repeated proposal. It takes the place of the ring buffer, and so the write costs
        // as many reads and writes as one without an idempotency key.
        let last: KvWriterReceipt = self.read_receipt(key, head.clone())?;
        if writer.number < last.number {
            return Ok(Err(Refusal::Superseded));
        }
        if writer.number == last.number {
            if request.fingerprint != last.fingerprint {
                return Ok(Err(Refusal::Mismatch));
            }
            if !is_retryable(&last.outcome) || !is_new_attempt(write.origin, last.origin) {
                return Ok(last.outcome);
            }
        }
        let (outcome, receipt) = self.write_with_receipt(write, request, writer)?;
        self.replace_receipt(key, &head, receipt);
        Ok(outcome)
    }

    fn add_writer(&mut self, write: &Write, request: RequestId, writer: &Writer) -> Result<Outcome, StoreError> {
        // An earlier attempt may have been applied below feature level 4.
        if let Some(outcome) = self.replay_or_refuse(&receipt_key(request), request)? {
            return Ok(outcome);
        }
        let (outcome, receipt) = self.write_with_receipt(write, request, writer)?;
        self.insert(&writer.receipt_key(), receipt, self.expiry(Some(WRITER_TTL_MS)));
        Ok(outcome)
    }

    /// Returns the outcome and the writer's next receipt.
    fn write_with_receipt(
        &mut self,
        write: &Write,
        request: RequestId,
        writer: &Writer,
    ) -> Result<(Outcome, Bytes), StoreError> {
        let receipt = KvWriterReceipt {
            number: writer.number,
            fingerprint: request.fingerprint,
            origin: write.origin,
            outcome: self.write(&write.changes, write.max_bytes)?,
        };
        let encoded: Bytes = codec::encode(&receipt).into();
        Ok((receipt.outcome, encoded))
    }

    fn replace_receipt(&mut self, key: &str, old: &KvHead, receipt: Bytes) {
        let lasts_long_enough: bool = old.expires_ms >= self.expiry(Some(RECEIPT_TTL_MS));
        if lasts_long_enough && old.short_value.is_some() {
            self.store(key, receipt, old.expires_ms);
        } else {
            self.remove(key, old);
            self.insert(key, receipt, self.expiry(Some(WRITER_TTL_MS)));
        }
    }

    /// The answer to a request that has a receipt of its own at `key`, or for whose receipt there is no room.
    fn replay_or_refuse(&mut self, key: &str, request: RequestId) -> Result<Option<Outcome>, StoreError> {
        let Some(head) = self.live(key)? else {
            return Ok((self.summary.size.receipts >= MAX_RECEIPTS).then_some(Err(Refusal::TooManyReceipts)));
        };
        let (fingerprint, outcome): (u128, Outcome) = self.read_receipt(key, head)?;
        Ok(Some(if fingerprint == request.fingerprint { outcome } else { Err(Refusal::Mismatch) }))
    }

    fn read_receipt<T: DeserializeOwned>(&self, key: &str, head: KvHead) -> Result<T, StoreError> {
        let receipt: Bytes = query::kv::value(&*self.state, self.namespace, key.to_owned(), head)?;
        codec::decode(&receipt).map_err(|error| StoreError::unreadable("the receipt of a write", &error))
    }
}

fn receipt_key(request: RequestId) -> String {
    format!("{RECEIPT_PREFIX}{:032x}", request.digest)
}

/// Whether the client may repeat the request once there is room.
fn is_retryable(outcome: &Outcome) -> bool {
    matches!(outcome, Err(Refusal::Full | Refusal::ChangeLogFull(_)))
}

/// Tells the client's next attempt from a copy of a proposal that was refused.
fn is_new_attempt(proposal: Origin, refused: Origin) -> bool {
    proposal.session != refused.session || proposal.sequence > refused.sequence
}
