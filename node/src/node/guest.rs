//! Creates or removes the user of `--dev` at startup.

use std::time::Duration;

use whisp_entities::auth::{self, UserError, Users};

use crate::config::NodeConfig;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Waits as long as there is no leader, like the rest of the startup.
pub(super) async fn update(users: &Users, config: &NodeConfig) -> Result<(), UserError> {
    until_led(async || if config.dev { auth::create_guest(users).await } else { auth::remove_guest(users).await }).await
}

/// `write` must be idempotent.
async fn until_led(mut write: impl AsyncFnMut() -> Result<(), UserError>) -> Result<(), UserError> {
    loop {
        match write().await {
            Err(UserError::Propose(error)) if error.may_pass() => {
                tracing::warn!(%error, "waiting for a leader to update the guest user");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use whisp_cluster::raft::ProposeError;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_election_delays_the_start_and_a_permanent_error_ends_it() {
        let mut errors = vec![ProposeError::Timeout, ProposeError::NotLeader("meta".to_owned())];
        until_led(async || errors.pop().map_or(Ok(()), |error| Err(error.into()))).await.unwrap();
        assert!(errors.is_empty());
        assert!(until_led(async || Err(ProposeError::Stopped.into())).await.is_err());
    }
}
