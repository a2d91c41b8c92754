//! Takes an authenticated request to its handler, after applying the role, the relay and the audit rule of its route.

use actix_web::HttpResponse;
use protocol::{EntityName, messages};
use whisp_cluster::audit::acting;
use whisp_public_api::routes::{ApiRoute, Audit, NamespaceRoute, PathArguments, Relay, RouteTable};

use super::{
    openwhisk::{
        actions,
        activations::{self, Part},
        fire, invoke, namespaces, packages, rules, triggers,
    },
    request::{body::Body, delay, error::ApiError, extract::Call, ordered_calls, roles},
    transport::relay,
    whisp::{
        activation_search, activation_stats, active,
        api_keys::KeyCall,
        api_reports, app_ingress, app_list, app_trials, audit, builds, checks, dead_letters, delayed_calls, dependents,
        deployment_locks, feeds, hosts, incidents, keys, last_deployments, logs, lookup,
        maps::{self, MapCall},
        ordering_keys, records, restarts, rollout, scales, schedules, secrets, tasks, uploads, usage, versions,
    },
};

/// `path` follows `/api/v1`. An empty last segment is a trailing slash.
pub(super) async fn route(call: &Call, path: &[&str], body: &mut Body) -> Result<HttpResponse, ApiError> {
    let method = call.method().as_str();
    let (namespace, path) = match *path {
        ["namespaces", namespace, ref rest @ ..] if !namespace.is_empty() && !rest.is_empty() => {
            (call.namespace(namespace)?, rest)
        }
        _ if matches!(ApiRoute::find(method, path), Some((ApiRoute::ListNamespaces, _))) => {
            return Ok(namespaces::list(call));
        }
        _ => return Err(ApiError::no_route()),
    };
    let (route, arguments) = NamespaceRoute::find(method, path).ok_or_else(ApiError::no_route)?;
    let access = roles::require_for(&call.access, route);
    if access.is_ok() {
        delay::refuse_elsewhere(call, route)?;
    }
    // Every other route is boxed, which keeps the future of an invocation small.
    if route != NamespaceRoute::InvokeAction {
        access?;
        let actor = (route.spec().audit == Audit::Audited).then(|| audit::actor(call, path));
        return Box::pin(acting(actor, manage(call, route, namespace, arguments, body))).await;
    }
    let name = call.entity(namespace, arguments.package, arguments.name);
    match (access, name) {
        (Ok(()), name) => invoke::invoke(call, name?, body).await,
        (Err(refusal), Ok(name)) => Err(Box::pin(roles::feed_action_refusal(call, name)).await.unwrap_or(refusal)),
        (Err(refusal), Err(_)) => Err(refusal),
    }
}

async fn manage(
    call: &Call,
    route: NamespaceRoute,
    namespace: EntityName,
    PathArguments { package, name }: PathArguments<'_>,
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    use NamespaceRoute as R;
    ordered_calls::refuse_elsewhere(call, route)?;
    if route.spec().relay == Relay::Relayed
        && let Some(peers) = relay::targets(call)
    {
        return relay::forward(call, &peers, body).await;
    }
    let in_namespace = namespace.clone();
    let entity = || call.entity(in_namespace, package, name);
    match route {
        R::InvokeAction => Box::pin(invoke::invoke(call, entity()?, body)).await,
        R::ListActions => actions::list(call, namespace).await,
        R::ListPackageActions => actions::list_package(call, entity()?).await,
        R::GetAction => actions::get(call, entity()?).await,
        R::PutAction => actions::put(call, entity()?, body).await,
        R::DeleteAction => actions::delete(call, entity()?).await,
        R::ListPackages => packages::list(call, namespace).await,
        R::GetPackage => packages::get(call, entity()?).await,
        R::PutPackage => packages::put(call, entity()?, body).await,
        R::DeletePackage => packages::delete(call, entity()?).await,
        R::ListTriggers => triggers::list(call, namespace).await,
        R::GetTrigger => triggers::get(call, entity()?).await,
        R::PutTrigger => triggers::put(call, entity()?, body).await,
        R::FireTrigger => fire::fire(call, entity()?, body).await,
        R::DeleteTrigger => triggers::delete(call, entity()?).await,
        R::ListRules => rules::list(call, namespace).await,
        R::GetRule => rules::get(call, entity()?).await,
        R::PutRule => rules::put(call, entity()?, body).await,
        R::SetRuleStatus => rules::set_status(call, entity()?, body).await,
        R::DeleteRule => rules::delete(call, entity()?).await,
        R::ListActivations => activations::list(call, namespace).await,
        R::GetActivation => activations::get(call, namespace, name, Part::Record).await,
        R::GetActivationLogs => activations::get(call, namespace, name, Part::Logs).await,
        R::GetActivationResult => activations::get(call, namespace, name, Part::Result).await,
        R::GetLimits => namespaces::limits(call, namespace).await,
        R::GetEntityLimits => Err(ApiError::bad_request(messages::NO_INNER_LIMITS)),

        R::GetBuildSupport => builds::get(call, &namespace),
        R::GetBuildLogs => builds::history::get(call, namespace).await,
        R::CheckFunction => Box::pin(checks::put(call, entity()?, body)).await,
        R::ListVersions => versions::list(call, entity()?).await,
        R::RollBack => versions::rollback(call, entity()?, body).await,
        R::DeleteVersions => versions::delete(call, entity()?).await,
        R::CheckRollback => Box::pin(versions::check_rollback(call, entity()?)).await,
        R::GetLastDeployment => Box::pin(last_deployments::get(call, namespace, name)).await,
        R::PutLastDeployment => Box::pin(last_deployments::put(call, namespace, name, body)).await,
        R::DeleteLastDeployment => Box::pin(last_deployments::delete(call, namespace, name)).await,
        R::GetCanary => versions::canary(call, entity()?).await,
        R::SetCanary => versions::set_canary(call, entity()?, body).await,
        R::EndCanary => versions::end_canary(call, entity()?, body).await,
        R::RestartFunction => Box::pin(restarts::post(call, entity()?)).await,
        R::GetUnusedUploads => uploads::unused(call, namespace).await,
        R::FindMissingChunks => Box::pin(uploads::missing(call, namespace, body)).await,
        R::DiscardUploads => Box::pin(uploads::discard(call, namespace)).await,
        R::GetChunk => Box::pin(uploads::get(call, namespace, name)).await,
        R::PutChunk => Box::pin(uploads::put(call, namespace, name, body)).await,
        R::ListSecrets => secrets::list(call, namespace).await,
        R::PutSecret => secrets::put(call, namespace, name, body).await,
        R::DeleteSecret => secrets::delete(call, namespace, name).await,

        R::TakeDeploymentLock => deployment_locks::put(call, namespace).await,
        R::ReleaseDeploymentLock => deployment_locks::delete(call, namespace).await,
        R::FindDependents => Box::pin(dependents::post(call, namespace, body)).await,
        R::ListActive => active::list(call, namespace).await,
        R::CancelActivation => active::cancel(call, namespace, name).await,
        R::RetryActivation => active::retry(call, namespace, name).await,
        R::DeleteRecords => records::delete(call, namespace).await,
        R::ListDelayedCalls => Box::pin(delayed_calls::list(call, namespace)).await,
        R::CancelDelayedCalls => Box::pin(delayed_calls::cancel_batch(call, namespace)).await,
        R::DelayCall => Box::pin(delayed_calls::post(call, entity()?, body)).await,
        R::CancelKeyedCall => Box::pin(delayed_calls::cancel_by_key(call, entity()?)).await,
        R::ListOrderingKeys => ordering_keys::list(call, namespace).await,
        R::ListDeadLetters => dead_letters::list(call, &namespace).await,
        R::PurgeDeadLetters => dead_letters::purge_all(call, &namespace).await,
        R::GetDeadLetter => dead_letters::get(call, &namespace, name).await,
        R::PurgeDeadLetter => dead_letters::purge(call, &namespace, name).await,
        R::RedriveDeadLetter => dead_letters::redrive(call, &namespace, name).await,
        R::ListMaps => MapCall::new(call, &namespace)?.list().await,
        R::CreateMap => Box::pin(MapCall::new(call, &namespace)?.create(body)).await,
        R::GetMapLimits => MapCall::new(call, &namespace)?.limits().await,
        R::GetMap => MapCall::new(call, &namespace)?.get(name).await,
        R::DeleteMap => MapCall::new(call, &namespace)?.delete(name).await,
        R::GetMapResults => Box::pin(maps::results(call, &namespace, name)).await,
        R::UploadMapInputs => Box::pin(MapCall::new(call, &namespace)?.upload(name, body)).await,
        R::StartMap => Box::pin(MapCall::new(call, &namespace)?.start(name, body)).await,
        R::RerunMap => Box::pin(MapCall::new(call, &namespace)?.rerun(name, body)).await,
        R::CancelMap => MapCall::new(call, &namespace)?.cancel(name).await,

        R::ListFeeds => feeds::list(call, namespace).await,
        R::ListSchedules => schedules::namespace::get(call, namespace).await,
        R::ControlSchedule => schedules::namespace::operate(call, namespace).await,
        R::ListAppSchedules => schedules::list(call, entity()?).await,
        R::PutAppSchedule => schedules::put(call, entity()?, body).await,
        R::DeleteAppSchedule => schedules::delete(call, entity()?).await,

        R::LookUpId => Box::pin(lookup::get(call, namespace)).await,
        R::SearchActivations => activation_search::get(call, namespace).await,
        R::GetStatistics => Box::pin(activation_stats::get(call, namespace)).await,
        R::ScrapeMetrics => Box::pin(activation_stats::scrape(call, namespace)).await,
        R::FollowLogs => logs::follow(call, namespace).await,
        R::SearchLogs => logs::search::get(call, namespace).await,
        R::ListIncidents => Box::pin(incidents::list(call, namespace)).await,
        R::DismissIncidents => Box::pin(incidents::dismiss(call, namespace)).await,
        R::ListTargets => incidents::targets(call, namespace).await,
        R::AddTarget => Box::pin(incidents::add_target(call, namespace, body)).await,
        R::TestTarget => Box::pin(incidents::test_target(call, namespace)).await,
        R::RemoveTarget => Box::pin(incidents::remove_target(call, namespace)).await,
        R::GetUsage => usage::get(call, namespace).await,

        R::ListApps => app_list::list(call, namespace).await,
        R::GetApp => app_list::get(call, entity()?).await,
        R::GetAppStats => app_list::stats(call, entity()?).await,
        R::TryApps => app_trials::post(call, namespace, body).await,
        R::GetRollout => rollout::get(call, entity()?).await,
        R::StartRollout => rollout::change(call, entity()?, body).await,
        R::ProbeVersion => rollout::probe_current(call, entity()?).await,
        R::CancelRollout => rollout::cancel(call, entity()?).await,
        R::GetIngress => app_ingress::get(call, entity()?).await,
        R::SetIngress => app_ingress::put(call, entity()?, body).await,
        R::GetScale => scales::get(call, entity()?).await,
        R::SetScale => scales::put(call, entity()?, body).await,
        R::ListTasks => tasks::list(call, namespace).await,
        R::SubmitTask => tasks::submit(call, namespace, body).await,
        R::GetTask => tasks::get(call, namespace, name).await,
        R::GetTaskOutput => tasks::output(call, namespace, name).await,
        R::ListHosts => hosts::list(call, namespace),
        R::CheckHost => hosts::check(call, namespace, name).await,
        R::BindHost => hosts::put(call, namespace, name, body).await,
        R::UnbindHost => hosts::delete(call, namespace, name).await,

        R::ListApis => api_reports::apis(call, namespace).await,
        R::GetApiUsage => api_reports::usage(call, namespace).await,
        R::ListApiResponses => api_reports::logs(call, namespace).await,
        R::ListApiKeys => KeyCall::new(call, &namespace)?.list(),
        R::IssueApiKey => KeyCall::new(call, &namespace)?.issue(body).await,
        R::RevokeApiKey => KeyCall::new(call, &namespace)?.revoke(name).await,
        R::GetApiSharing => KeyCall::new(call, &namespace)?.sharing(),
        R::SetApiSharing => KeyCall::new(call, &namespace)?.share(body).await,
        R::ListSharedApis => KeyCall::new(call, &namespace)?.shared(),

        R::ListKeys => keys::list(call, namespace).await,
        R::CreateKey => keys::create(call, namespace, body).await,
        R::RevokeKey => keys::revoke(call, namespace, name).await,
        R::ListAuditEntries => audit::get(call, namespace).await,
    }
}
