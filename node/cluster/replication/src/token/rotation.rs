//! Takes all members through the [`Phase`]s of a rotation.
//!
//! A phase is committed to `meta` only after every member has stored the previous one, and no node is admitted
//! meanwhile. Members are therefore at most one phase apart wherever a rotation stops, and any of them can resume it.
//! Evicted members take no part, and are locked out.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use protocol::{
    cluster::{NodeEntry, NodeTable},
    command::{Condition, MetaCommand, MetaKey, MetaOp, MetaReply, MetaTxn},
    peer::token::{Phase, Rotation, SyncToken},
};
use raft_store::{StoreError, Tokens};
use whisp_admin_api::{MAX_TOKEN_LENGTH, RotationProgress};
use whisp_base::task::boxed;

use super::MIN_LENGTH;
use crate::{
    membership::{
        TableError,
        tokens::{fingerprint, generate},
    },
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError, Setting, group::put_setting},
    roster::NodeRegistry,
};

/// Timeout of a call to one member, which includes a read index and an fsync.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long one request waits for calls that were made with the old token.
const DRAIN_WAIT: Duration = Duration::from_secs(5);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Why the token was not rotated, or not completely.
#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    #[error("the new token must be one line of {MIN_LENGTH} to {MAX_TOKEN_LENGTH} bytes, without surrounding spaces")]
    Invalid,
    #[error("that token was replaced by a rotation; choose a new one")]
    Retired,
    #[error("the nodes are already changing to another token; run the command without a new token first")]
    OtherRotation,
    /// One reason per node.
    #[error("rotating the token needs every member: {}", .0.join("; "))]
    NotReady(Vec<String>),
    #[error("another rotation or a change of membership ran at the same time")]
    Conflict,
    #[error("rotating the token needs a majority of the nodes: {0}")]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl RotateError {
    /// Whether the caller is at fault.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Invalid | Self::Retired | Self::OtherRotation)
    }
}

impl Groups {
    /// Starts or resumes a rotation to `wanted`, or else to a random token. With `force`, calls in flight that were
    /// made with the old token fail instead of delaying it. Safe to cancel and to run concurrently.
    #[boxed]
    pub async fn rotate_token(&self, wanted: Option<String>, force: bool) -> Result<RotationProgress, RotateError> {
        self.up_to_date(PROPOSE_TIMEOUT).await?;
        let (registry, before, tokens) = (self.registry()?, self.token_rotation()?, self.store().tokens()?);
        let token = choose(wanted, &tokens, before.as_ref().map(|before| before.value))?;
        if before.is_none() && token == tokens.primary {
            return Ok(RotationProgress { token, changed: false, pending_calls: 0, locked_out: Vec::new() });
        }
        let new_token = fingerprint(&token);
        if before.as_ref().is_none_or(|before| before.value.new_token != new_token) {
            self.commit_phase(&registry, before, Some(Rotation { new_token, phase: Phase::Install })).await?;
        }
        let deadline = Instant::now() + DRAIN_WAIT;
        loop {
            let registry = self.registry()?;
            let current = self.token_rotation()?.filter(|current| current.value.new_token == new_token);
            let current = current.ok_or(RotateError::Conflict)?;
            let pending_calls = self.sync_members(&registry, &token).await?;
            let evicted = registry.roster.evicted.iter().filter_map(|node| registry.table.get(*node));
            let locked_out = evicted.map(|entry| entry.name.clone()).collect();
            let next = match current.value.phase {
                Phase::Install => Some(Phase::Use),
                Phase::Use if pending_calls == 0 || force => Some(Phase::Retire),
                Phase::Use if Instant::now() < deadline => {
                    tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
                    continue;
                }
                Phase::Use => return Ok(RotationProgress { token, changed: true, pending_calls, locked_out }),
                Phase::Retire => None,
            };
            self.commit_phase(&registry, Some(current), next.map(|phase| Rotation { new_token, phase })).await?;
            if next.is_none() {
                return Ok(RotationProgress { token, changed: true, pending_calls: 0, locked_out });
            }
        }
    }

    /// Has every member enter the committed phase. Returns the sum of their answers to [`SyncToken`].
    async fn sync_members(&self, registry: &NodeRegistry, token: &str) -> Result<u64, RotateError> {
        let answers =
            join_all(registry.active_members().map(|member| self.sync_member(member, token.to_owned()))).await;
        let reasons: Vec<String> = answers.iter().filter_map(|answer| answer.clone().err()).collect();
        if reasons.is_empty() { Ok(answers.into_iter().flatten().sum()) } else { Err(RotateError::NotReady(reasons)) }
    }

    async fn sync_member(&self, member: &NodeEntry, token: String) -> Result<u64, String> {
        let name = &member.name;
        let synced = if member.node == self.node() {
            self.sync_token(token).await.map_err(|error| error.to_string())
        } else {
            let answer = self.peers().call(member.node, &SyncToken { token }, MEMBER_TIMEOUT).await;
            answer.map_err(|error| format!("node {name} does not answer (start it or remove it): {error}"))?
        };
        synced.map_err(|cause| format!("node {name} failed: {cause}"))
    }

    /// Replaces `before` with `next`, unless it or the registry has changed, and applies that locally.
    async fn commit_phase(
        &self,
        registry: &NodeRegistry,
        before: Option<Setting<Rotation>>,
        next: Option<Rotation>,
    ) -> Result<(), RotateError> {
        // A removed node does not get the token, so no quorum may still depend on it.
        let reasons = self.unready_nodes(&registry.table, &registry.roster.evicted).await?;
        if !reasons.is_empty() {
            return Err(RotateError::NotReady(reasons));
        }
        let key = || MetaKey::Setting(Rotation::SETTING.to_owned());
        let mut ops = vec![next.map_or_else(|| MetaOp::Delete(key()), |next| put_setting(Rotation::SETTING, &next))];
        if before.is_none() {
            // Rewriting the registry makes a concurrent admission conflict and find the rotation.
            ops.push(put_setting(NodeTable::SETTING, &registry.table));
        }
        let conditions = vec![
            before.map_or_else(|| Condition::Absent(key()), |before| Condition::At(key(), before.revision)),
            Condition::At(MetaKey::Setting(NodeTable::SETTING.to_owned()), registry.revision),
        ];
        let reply = self.propose_meta(MetaCommand::Write(MetaTxn { conditions, ops })).await?;
        self.up_to_date(PROPOSE_TIMEOUT).await?;
        if matches!(reply, MetaReply::Written { .. }) { Ok(()) } else { Err(RotateError::Conflict) }
    }
}

/// The token to rotate to. That of an `unfinished` rotation can be replaced until nodes may be sending with it: it is
/// lost if its coordinator failed before any member stored it.
fn choose(wanted: Option<String>, tokens: &Tokens, unfinished: Option<Rotation>) -> Result<String, RotateError> {
    let is_target = |token: &str| unfinished.is_some_and(|rotation| rotation.new_token == fingerprint(token));
    let stored = || tokens.secondary.iter().chain([&tokens.primary]).find(|token| is_target(token)).cloned();
    let token = wanted.or_else(stored).unwrap_or_else(generate);
    if is_target(&token) {
        return Ok(token);
    }
    if !(MIN_LENGTH..=MAX_TOKEN_LENGTH).contains(&token.len())
        || token.contains(char::is_control)
        || token.trim() != token
    {
        return Err(RotateError::Invalid);
    }
    if unfinished.is_some_and(|rotation| rotation.phase != Phase::Install) {
        return Err(RotateError::OtherRotation);
    }
    // Rotating to the token that is being replaced would report success and leave it valid.
    let is_outgoing = unfinished.is_some() && token == tokens.primary;
    if is_outgoing || tokens.retired.contains(&fingerprint(&token)) {
        return Err(RotateError::Retired);
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETIRED: &str = "the retired token";
    const OLD: &str = "the outgoing token";
    const NEW: &str = "the incoming token";
    const OTHER: &str = "an unrelated token";

    fn chosen(wanted: Option<&str>, stored: &[&str], phase: Option<Phase>) -> Result<String, RotateError> {
        let (primary, secondary) = (stored[0].to_owned(), stored.get(1).map(ToString::to_string));
        let tokens = Tokens { primary, secondary, retired: vec![fingerprint(RETIRED)] };
        choose(wanted.map(str::to_owned), &tokens, phase.map(|phase| Rotation { new_token: fingerprint(NEW), phase }))
    }

    #[test]
    fn any_member_resumes_with_the_token_that_may_be_in_use() {
        let states: [(&[&str], _); 4] = [
            (&[OLD, NEW], Phase::Use),
            (&[NEW, OLD], Phase::Use),
            (&[NEW, OLD], Phase::Retire),
            (&[NEW], Phase::Retire),
        ];
        for (stored, phase) in states {
            assert_eq!(chosen(None, stored, Some(phase)).unwrap(), NEW);
            assert_eq!(chosen(Some(NEW), stored, Some(phase)).unwrap(), NEW);
            assert!(matches!(chosen(Some(OTHER), stored, Some(phase)), Err(RotateError::OtherRotation)));
        }
    }

    #[test]
    fn a_token_that_is_only_being_installed_can_be_replaced() {
        let phase = Some(Phase::Install);
        assert_eq!(chosen(None, &[OLD, NEW], phase).unwrap(), NEW);
        assert_eq!(chosen(Some(OTHER), &[OLD, NEW], phase).unwrap(), OTHER);
        assert_eq!(chosen(None, &[OLD], phase).unwrap().len(), 64);
        assert!(matches!(chosen(Some(OLD), &[OLD], phase), Err(RotateError::Retired)));
    }

    #[test]
    fn weak_malformed_and_retired_tokens_are_refused() {
        for token in
            ["", "short", "two lines\nof a long token", " a token after a space", &"x".repeat(MAX_TOKEN_LENGTH + 1)]
        {
            assert!(matches!(chosen(Some(token), &[OLD], None), Err(RotateError::Invalid)), "{token}");
        }
        assert!(matches!(chosen(Some(RETIRED), &[OLD], None), Err(RotateError::Retired)));
    }
}
