//! Throttles the fires of feeds, which wait instead of being refused.

use protocol::{identity::Identity, throttle::Counter};

use super::{Permit, Throttle, Throttled, tally::Tally};

impl Throttle {
    /// Admits a fire by `caller` together with its `invocations`. Cancel safe.
    ///
    /// The fire is admitted if its first invocation is. The others count, but may exceed a limit: otherwise a trigger
    /// with more rules than the limit would wait forever.
    ///
    /// # Errors
    /// [`Throttled`]. Concurrency is checked first, so that waiting for it uses up no rate.
    pub async fn admit_event(&self, caller: &Identity, invocations: usize) -> Result<Vec<Permit>, Throttled> {
        let rates = self.rates(caller).await;
        let mut permits = Vec::new();
        if let Some(allowed) = rates.concurrent_invocations {
            for allowed in first_only(allowed, invocations) {
                permits.push(
                    self.check(Counter::InFlight(caller.namespace.clone()), allowed).acquire(Tally::acquire).await?,
                );
            }
        }
        let count = async {
            self.admit_fire(caller).await?;
            if let Some(allowed) = rates.invocations_per_minute {
                for allowed in first_only(allowed, invocations) {
                    self.check(Counter::Invocations(caller.uuid.clone()), allowed).count_attempt().await?;
                }
            }
            Ok(())
        };
        match count.await {
            Ok(()) => Ok(permits),
            Err(throttled) => {
                permits.into_iter().for_each(Permit::release);
                Err(throttled)
            }
        }
    }
}

/// The limit for each of `invocations`.
fn first_only(allowed: u32, invocations: usize) -> impl Iterator<Item = u32> {
    std::iter::once(allowed).chain(std::iter::repeat(u32::MAX)).take(invocations)
}
