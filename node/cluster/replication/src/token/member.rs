//! This node's tokens, which follow the phase of the rotation in `meta`.

use std::{convert::Infallible, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::peer::{
    level::GetCapabilities,
    token::{Phase, SyncToken},
};
use raft_store::{StoreError, Tokens};
use tokio::runtime::Handle;
use whisp_base::task::{self, boxed};

use super::RotateError;
use crate::{
    membership::tokens::fingerprint,
    raft::{Groups, PROPOSE_TIMEOUT},
};

/// How many replaced tokens a node recognizes.
const MAX_RETIRED: usize = 100;
/// Interval and timeout of a starting node's check that the members accept its token.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Held from reading the phase until it is in effect, so that a delayed call cannot undo a later phase.
static SYNCING: Mutex<()> = Mutex::new(());

impl Groups {
    /// Starts serving the calls of a peer that rotates the token.
    pub fn serve_token_rotation(&self) {
        let groups = self.clone();
        self.peers().serve(&Handle::current(), move |_, SyncToken { token }| {
            let groups = groups.clone();
            async move { groups.sync_token(token).await.map_err(|error| error.to_string()) }
        });
    }

    /// Handles [`SyncToken`].
    pub(super) async fn sync_token(&self, new: String) -> Result<u64, RotateError> {
        self.up_to_date(PROPOSE_TIMEOUT).await?;
        let groups = self.clone();
        let synced = task::blocking(move || {
            let _syncing = SYNCING.lock();
            let rotation = groups.token_rotation()?.filter(|it| it.value.new_token == fingerprint(&new));
            let phase = rotation.ok_or(RotateError::Conflict)?.value.phase;
            let before = groups.store().tokens()?;
            let tokens = enter(before.clone(), phase, new);
            if tokens != before {
                groups.store().set_tokens(&tokens)?;
                tracing::info!(?phase, "rotating the cluster token");
            }
            groups.peers().set_tokens(&tokens.primary, tokens.secondary.as_deref());
            Ok(groups.peers().calls_with_old_token() as u64)
        });
        synced.await.map_err(|error| StoreError::Failed(error.to_string()))?
    }

    /// Tells the operator of a starting node if members refuse its token. The node keeps trying, because such a
    /// refusal is not authenticated.
    #[boxed]
    pub async fn report_refused_token(&self) -> Infallible {
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if self.is_token_refused().await {
                tracing::error!(
                    "the members refuse this node's cluster token; if it was rotated after this node was removed or \
                     its data was copied, join with an empty data directory and `whisp token --join-command`"
                );
                return std::future::pending().await;
            }
        }
    }

    /// Whether a member refuses this node's token, and none accepts it.
    #[boxed]
    pub async fn is_token_refused(&self) -> bool {
        let table = self.node_table().map(|table| table.value).unwrap_or_default();
        let mut probes = Vec::new();
        for member in table.members().filter(|member| member.node != self.node()) {
            probes.push(self.peers().call(member.node, &GetCapabilities, PROBE_INTERVAL));
        }
        let errors: Option<Vec<_>> = join_all(probes).await.into_iter().map(Result::err).collect();
        errors.is_some_and(|errors| errors.iter().any(|error| error.is_other_token()))
    }
}

/// A node's tokens in `phase` of the rotation to `new`.
fn enter(mut tokens: Tokens, phase: Phase, new: String) -> Tokens {
    if phase == Phase::Install {
        tokens.secondary = Some(new);
    } else if tokens.primary != new {
        let old = std::mem::replace(&mut tokens.primary, new);
        tokens.retired.insert(0, fingerprint(&old));
        tokens.retired.truncate(MAX_RETIRED);
        tokens.secondary = Some(old);
    }
    if phase == Phase::Retire {
        tokens.secondary = None;
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tokens::accepts_configured;

    const PHASES: [Phase; 3] = [Phase::Install, Phase::Use, Phase::Retire];

    fn only(token: &str) -> Tokens {
        Tokens { primary: token.to_owned(), secondary: None, retired: Vec::new() }
    }

    fn accepts(tokens: &Tokens, token: &str) -> bool {
        tokens.primary == token || tokens.secondary.as_deref() == Some(token)
    }

    #[test]
    fn nodes_one_phase_apart_accept_each_other_and_start_with_either_token() {
        let mut behind = enter(only("old"), Phase::Install, "abandoned".to_owned());
        for phase in PHASES {
            let ahead = enter(behind.clone(), phase, "new".to_owned());
            assert!(accepts(&ahead, &behind.primary) && accepts(&behind, &ahead.primary), "{phase:?}");
            assert!(enter(ahead.clone(), phase, "new".to_owned()) == ahead, "{phase:?} is idempotent");
            let starts = |token: &str| ahead.primary == token || accepts_configured(&ahead, token);
            assert_eq!(["old", "new", "abandoned"].map(starts), [true, true, false], "{phase:?}");
            behind = ahead;
        }
        assert_eq!(["old", "new"].map(|token| accepts(&behind, token)), [false, true]);
    }

    #[test]
    fn only_the_latest_retired_tokens_are_recognized() {
        let mut tokens = only("0");
        for number in 1..=MAX_RETIRED + 1 {
            tokens = PHASES.into_iter().fold(tokens, |tokens, phase| enter(tokens, phase, number.to_string()));
        }
        assert_eq!(["0", "1"].map(|token| accepts_configured(&tokens, token)), [false, true]);
    }
}
