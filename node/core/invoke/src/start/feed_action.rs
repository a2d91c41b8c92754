//! Keeps feed actions to deployers. The API checks only the action that a request names, so this covers those that a
//! sequence, composition or rule reaches.

use protocol::annotations::is_feed;
use raft_store::mistakes::{self, Mistake};
use serde_json::Value;
use whisp_containers::kinds::BUILTIN;
use whisp_entities::{auth::FeedAccess, resolved::ResolvedAction};

use crate::job::Job;

const NEEDS_ROLE: &str =
    "A feed action needs the role 'deployer', but the caller's key has a lower role or was revoked.";
const NEEDS_KEY: &str = "A feed action that a web action or a feed's event calls needs a deployer's key in 'authKey'.";

/// Checks that `job`, whose arguments are merged, may run `action`.
pub(super) fn check(job: &Job, action: &ResolvedAction, access: FeedAccess) -> Result<(), &'static str> {
    let stored = &action.action;
    match access {
        FeedAccess::Granted => Ok(()),
        _ if mistakes::makes(Mistake::ChecksOnlyOuterRole) => Ok(()),
        FeedAccess::Denied if is_feed(&stored.annotations) || is_step_of_feed_action(job) => Err(NEEDS_ROLE),
        // The built-in action verifies a key that it is given.
        FeedAccess::NeedsKey if stored.exec.kind() == BUILTIN && is_feed(&stored.annotations) && !has_key(job) => {
            Err(NEEDS_KEY)
        }
        FeedAccess::Denied | FeedAccess::NeedsKey => Ok(()),
    }
}

fn is_step_of_feed_action(job: &Job) -> bool {
    let mut frames = job.flow.iter().flat_map(|flow| flow.outer.iter().chain([&flow.top]));
    frames.any(|frame| is_feed(&frame.record.annotations))
}

fn has_key(job: &Job) -> bool {
    // The feed action uses the same parser, so the two agree on repeated and escaped names.
    serde_json::from_str::<Value>(&job.work.arguments).is_ok_and(|arguments| arguments["authKey"].is_string())
}
