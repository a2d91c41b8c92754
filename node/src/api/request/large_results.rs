//! Bounds the memory of large results that clients have not read yet.

use std::sync::Arc;

use actix_web::{
    HttpResponse,
    body::{BodySize, MessageBody},
};
use protocol::{ByteSize, EntityName};
use tokio::sync::Semaphore;
use whisp_invoke::large_payloads::{KeyedBudget, is_large};

use super::{error::ApiError, respond};

const EXHAUSTED: &str =
    "The action has run, but its result was dropped, because too many large results are being sent.";

/// A result cannot wait for this budget, because it is in memory already. A namespace gets at most half.
#[derive(Debug)]
pub(crate) struct ResultBudget {
    all: Arc<Semaphore>,
    shares: KeyedBudget<EntityName>,
}

impl ResultBudget {
    pub fn new(total: ByteSize) -> Self {
        let total = total.bytes() as usize;
        Self { all: Arc::new(Semaphore::new(total)), shares: KeyedBudget::new(total / 2) }
    }

    /// Makes a large `response` hold its memory until it is sent.
    ///
    /// # Errors
    /// 503 if the budget is exhausted.
    pub fn admit(&self, namespace: &EntityName, response: HttpResponse) -> Result<HttpResponse, ApiError> {
        let bytes = match response.body().size() {
            BodySize::Sized(bytes) if is_large(bytes as usize) => bytes,
            _ => return Ok(response),
        };
        let share = self.shares.try_reserve(namespace.clone(), bytes as usize);
        let all = Arc::clone(&self.all).try_acquire_many_owned(bytes as u32).ok();
        let permits = share.zip(all).ok_or_else(|| ApiError::unavailable(EXHAUSTED))?;
        Ok(response.map_body(|_, body| match body.try_into_bytes() {
            Ok(bytes) => respond::in_pieces(bytes, permits).boxed(),
            Err(stream) => stream,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_results_take_at_most_half_of_the_budget_per_namespace() {
        let budget = ResultBudget::new(ByteSize::mib(8));
        let send = |namespace: &str, megabytes: usize| {
            budget.admit(&EntityName::new(namespace).unwrap(), HttpResponse::Ok().body(vec![0_u8; megabytes << 20]))
        };
        let first = send("a", 3).unwrap();
        assert!(send("a", 3).is_err());
        let _second = send("b", 3).unwrap();
        assert!(send("c", 3).is_err());
        assert!(send("a", 2).is_ok());
        drop(first);
        assert!(send("a", 3).is_ok());
    }
}
