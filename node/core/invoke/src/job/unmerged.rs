//! Merges an action's parameters into work that was stored without them.

use std::sync::Arc;

use protocol::{
    RawJson,
    call::{ActionCall, Arguments},
};
use whisp_entities::{arguments::ArgumentsError, resolved::ResolvedAction};

use super::is_unchanged;

/// Marks work that was stored without its action's parameters, and so gets those that are current at its start.
#[derive(Debug, Clone)]
pub(crate) struct Unmerged {
    origin: Origin,
    /// The action whose parameters the work has now.
    merged: Option<Arc<ResolvedAction>>,
    /// The arguments and init parameters of the work before that, if they differ.
    own: Option<(Arguments, Vec<(String, String)>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The input of a fire or a map. It may not override final parameters, which an update may have added.
    Rule,
    /// A retryable, ordered or delayed call, or a retryable step. A call was checked against final parameters at its acceptance.
    Attempt,
}

impl Unmerged {
    pub fn new(origin: Origin) -> Box<Self> {
        Box::new(Self { origin, merged: None, own: None })
    }

    /// The arguments of `work` without any parameters of its action.
    pub fn own_arguments<'a>(&'a self, work: &'a ActionCall) -> &'a Arguments {
        self.own.as_ref().map_or(&work.arguments, |(arguments, _)| arguments)
    }

    pub fn merge(
        &mut self,
        work: &mut ActionCall,
        action: &Arc<ResolvedAction>,
        expands: bool,
    ) -> Result<(), ArgumentsError> {
        if self.merged.as_ref().is_some_and(|merged| is_unchanged(merged, action)) {
            return Ok(());
        }
        self.merged = None;
        if let Some(own) = self.own.take() {
            (work.arguments, work.init_env) = own;
        }
        // The input may be large, and was validated when it was loaded.
        let merged = match self.origin {
            _ if action.takes_payload_as_is() => None,
            Origin::Rule => Some(action.arguments(&work.arguments)?),
            Origin::Attempt if expands => None,
            Origin::Attempt => Some(action.step_arguments(&RawJson::checked(&work.arguments))?),
        };
        if let Some(merged) = merged {
            let init_env = [work.init_env.clone(), merged.init_env].concat();
            let arguments = std::mem::replace(&mut work.arguments, (&merged.run).into());
            self.own = Some((arguments, std::mem::replace(&mut work.init_env, init_env)));
        }
        self.merged = Some(Arc::clone(action));
        Ok(())
    }
}
