//! Tries the apps of a namespace with new values of their variables.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use protocol::{EntityName, app::Form};
use tokio::time::{Instant, timeout_at};
use whisp_base::task::boxed;
use whisp_entities::{EntityError, resolved::ResolvedAction, secrets::ProposedVariables};
use whisp_public_api::bodies::apps::{CheckedApp, TrialOutcome};

use super::{Process, Trials};
use crate::serving::{Failure, FailureKind};

/// For all apps together. It outlasts a failing probe, but not a client's request.
const TIMEOUT: Duration = Duration::from_secs(100);
const CONCURRENT_APPS: usize = 4;

fn outcome_of(failure: FailureKind) -> TrialOutcome {
    match failure {
        FailureKind::Unavailable | FailureKind::NotFound => TrialOutcome::Unchecked,
        FailureKind::DidNotStart | FailureKind::Crashed | FailureKind::TimedOut => TrialOutcome::Failed,
    }
}

impl Trials {
    /// Tries the server and the workers of each app that `variables` would change, unless `except` names it.
    ///
    /// # Errors
    /// If the apps cannot be listed.
    #[boxed]
    pub async fn check_variables(
        &self,
        namespace: EntityName,
        except: &[String],
        variables: &ProposedVariables,
    ) -> Result<Vec<CheckedApp>, EntityError> {
        let deadline = Instant::now() + TIMEOUT;
        let mut apps = variables.affected_apps(&self.context().entities, namespace).await?;
        apps.retain(|app| except.iter().all(|name| name.as_str() != &*app.recorded.filter_name));
        let checks: Vec<_> = apps.into_iter().map(|app| self.check_app(app, variables, deadline)).collect();
        let mut checked: Vec<CheckedApp> = stream::iter(checks).buffer_unordered(CONCURRENT_APPS).collect().await;
        checked.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(checked)
    }

    async fn check_app(
        &self,
        app: Arc<ResolvedAction>,
        variables: &ProposedVariables,
        deadline: Instant,
    ) -> CheckedApp {
        let name = app.recorded.filter_name.to_string();
        let tried = timeout_at(deadline, self.try_app(&app, variables)).await;
        let overdue = |_| Err(Failure::unavailable(format!("The check did not end within {} s.", TIMEOUT.as_secs())));
        let Err(Failure { kind, cause, output }) = tried.unwrap_or_else(overdue) else {
            return CheckedApp { name, outcome: TrialOutcome::Passed, cause: None, output: Vec::new() };
        };
        let is_temporary = kind == FailureKind::Unavailable && self.context().hosts(&app).obstacle().is_none();
        let outcome = if is_temporary { TrialOutcome::Busy } else { outcome_of(kind) };
        // An app that is broken already must not block the deployment of its package.
        if outcome == TrialOutcome::Failed && variables.inherited_by(&app).is_some() {
            let stored = timeout_at(deadline, self.try_app(&app, &ProposedVariables::default())).await;
            if matches!(stored, Ok(Err(failure)) if outcome_of(failure.kind) == TrialOutcome::Failed) {
                let cause = Some(format!("It does not start with its current variables either. {cause}"));
                return CheckedApp { name, outcome: TrialOutcome::Unchecked, cause, output };
            }
        }
        CheckedApp { name, outcome, cause: Some(cause), output }
    }

    async fn try_app(&self, app: &Arc<ResolvedAction>, variables: &ProposedVariables) -> Result<(), Failure> {
        let target = self.0.target_of(Arc::clone(app))?;
        if target.app.form != Form::Static && !target.app.no_web {
            self.run_on(&self.willing_nodes(&target), &target.action, Process::Server, variables).await?;
        }
        self.try_workers(&target, variables).await
    }
}
