//! Declares each route: `METHOD Name: lowest role, audit rule, relay rule;` below its path.

use super::{Audit, Relay, RouteSpec, RouteTable};
use crate::Role;

macro_rules! routes {
    (
        $(#[$doc:meta])*
        $table:ident at $prefix:literal;
        $($path:literal { $($($method:ident)|+ $route:ident: $role:ident, $audit:ident, $relay:ident;)+ })*
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $table {
            $($($route,)+)*
        }

        impl RouteTable for $table {
            const PREFIX: &'static str = $prefix;
            const PATHS: &'static [(&'static str, &'static [Self])] = &[$(($path, &[$(Self::$route),+])),*];

            fn spec(self) -> RouteSpec {
                match self {
                    $($(Self::$route => RouteSpec {
                        methods: &[$(stringify!($method)),+],
                        path: $path,
                        role: routes!(@role $role),
                        audit: Audit::$audit,
                        relay: Relay::$relay,
                    },)+)*
                }
            }
        }
    };
    (@role Anyone) => { None };
    (@role $role:ident) => { Some(Role::$role) };
}

routes! {
    /// The routes of a namespace. Their handlers decide what another namespace may read.
    NamespaceRoute at "/api/v1/namespaces/{namespace}";

    // OpenWhisk's routes. Invocations come first, because the paths are tried in order.
    "/actions/{action}" {
        POST InvokeAction: Invoker, Unaudited, Local;
        GET GetAction: Viewer, Unaudited, Local;
        PUT PutAction: Deployer, Audited, Relayed;
        DELETE DeleteAction: Deployer, Audited, Local;
    }
    "/actions[/]" { GET ListActions: Viewer, Unaudited, Local; }
    "/actions/{packageName}/" { GET ListPackageActions: Viewer, Unaudited, Local; }
    "/packages[/]" { GET ListPackages: Viewer, Unaudited, Local; }
    "/packages/{packageName}" {
        GET GetPackage: Viewer, Unaudited, Local;
        PUT PutPackage: Deployer, Audited, Relayed;
        DELETE DeletePackage: Deployer, Audited, Local;
    }
    "/triggers[/]" { GET ListTriggers: Viewer, Unaudited, Local; }
    "/triggers/{triggerName}" {
        POST FireTrigger: Invoker, Unaudited, Local;
        GET GetTrigger: Viewer, Unaudited, Local;
        PUT PutTrigger: Deployer, Audited, Local;
        DELETE DeleteTrigger: Deployer, Audited, Local;
    }
    "/rules[/]" { GET ListRules: Viewer, Unaudited, Local; }
    "/rules/{ruleName}" {
        GET GetRule: Viewer, Unaudited, Local;
        PUT PutRule: Deployer, Audited, Local;
        POST SetRuleStatus: Deployer, Audited, Local;
        DELETE DeleteRule: Deployer, Audited, Local;
    }
    "/activations[/]" { GET ListActivations: Viewer, Unaudited, Local; }
    "/activations/{activationId}[/]" { GET GetActivation: Viewer, Unaudited, Local; }
    "/activations/{activationId}/logs" { GET GetActivationLogs: Viewer, Unaudited, Local; }
    "/activations/{activationId}/result" { GET GetActivationResult: Invoker, Unaudited, Local; }
    "/limits[/]" { GET GetLimits: Viewer, Unaudited, Local; }
    "/limits/{entityName}" { GET GetEntityLimits: Viewer, Unaudited, Local; }

    // Functions.
    "/builds" { GET GetBuildSupport: Viewer, Unaudited, Relayed; }
    // A build may print variables.
    "/buildlogs" { GET GetBuildLogs: Deployer, Unaudited, Local; }
    "/checks/{action}" { PUT CheckFunction: Deployer, Audited, Relayed; }
    "/versions/{action}" {
        GET ListVersions: Viewer, Unaudited, Local;
        POST RollBack: Deployer, Audited, Relayed;
        DELETE DeleteVersions: Deployer, Audited, Local;
    }
    "/rollbacks/{action}" { GET CheckRollback: Viewer, Unaudited, Relayed; }
    "/last-deployments/{projectKey}" {
        GET GetLastDeployment: Viewer, Unaudited, Local;
        PUT PutLastDeployment: Deployer, Audited, Local;
        DELETE DeleteLastDeployment: Deployer, Audited, Local;
    }
    "/canaries/{action}" {
        GET GetCanary: Viewer, Unaudited, Local;
        PUT SetCanary: Deployer, Audited, Local;
        POST EndCanary: Deployer, Audited, Local;
    }
    "/restarts/{action}" { POST RestartFunction: Deployer, Audited, Local; }
    "/deployment-locks" {
        PUT TakeDeploymentLock: Deployer, Unaudited, Local;
        DELETE ReleaseDeploymentLock: Deployer, Unaudited, Local;
    }
    "/uploads" {
        GET GetUnusedUploads: Viewer, Unaudited, Local;
        POST FindMissingChunks: Deployer, Audited, Local;
        DELETE DiscardUploads: Deployer, Audited, Local;
    }
    "/uploads/{sha256}" {
        GET GetChunk: Viewer, Unaudited, Local;
        PUT PutChunk: Deployer, Audited, Local;
    }
    "/secrets" { GET ListSecrets: Viewer, Unaudited, Local; }
    "/secrets/{secretName}" {
        PUT PutSecret: Deployer, Audited, Local;
        DELETE DeleteSecret: Deployer, Audited, Local;
    }

    // Work that has not ended, or has failed.
    "/dependents" { POST FindDependents: Viewer, Unaudited, Local; }
    "/active-activations" { GET ListActive: Viewer, Unaudited, Local; }
    "/activations/{activationId}/cancel" { POST CancelActivation: Deployer, Audited, Local; }
    "/activations/{activationId}/retry" { POST RetryActivation: Deployer, Audited, Local; }
    "/delayed-calls" {
        GET ListDelayedCalls: Viewer, Unaudited, Local;
        DELETE CancelDelayedCalls: Deployer, Audited, Local;
    }
    "/delayed-calls/{action}" {
        POST DelayCall: Invoker, Unaudited, Local;
        DELETE CancelKeyedCall: Invoker, Unaudited, Local;
    }
    "/ordering-keys" { GET ListOrderingKeys: Viewer, Unaudited, Local; }
    // A dead letter shows its payload.
    "/dead-letters" {
        GET ListDeadLetters: Deployer, Unaudited, Local;
        DELETE PurgeDeadLetters: Deployer, Audited, Local;
    }
    "/dead-letters/{activationId}" {
        GET GetDeadLetter: Deployer, Unaudited, Local;
        DELETE PurgeDeadLetter: Deployer, Audited, Local;
    }
    "/dead-letters/{activationId}/redrive" { POST RedriveDeadLetter: Deployer, Audited, Local; }
    "/maps" {
        GET ListMaps: Viewer, Unaudited, Local;
        POST CreateMap: Invoker, Unaudited, Local;
    }
    "/maps/limits[/]" { GET GetMapLimits: Viewer, Unaudited, Local; }
    "/maps/{mapId}" {
        GET GetMap: Viewer, Unaudited, Local;
        DELETE DeleteMap: Deployer, Audited, Local;
    }
    "/maps/{mapId}/results" { GET GetMapResults: Invoker, Unaudited, Local; }
    "/maps/{mapId}/inputs" { POST UploadMapInputs: Invoker, Unaudited, Local; }
    "/maps/{mapId}/start" { POST StartMap: Invoker, Unaudited, Local; }
    "/maps/{mapId}/rerun" { POST RerunMap: Invoker, Unaudited, Local; }
    "/maps/{mapId}/cancel" { POST CancelMap: Deployer, Unaudited, Local; }

    // Events.
    "/feeds[/]" { GET ListFeeds: Viewer, Unaudited, Local; }
    "/schedules" {
        GET ListSchedules: Viewer, Unaudited, Local;
        POST ControlSchedule: Deployer, Audited, Local;
    }
    "/schedules/{action}" {
        GET ListAppSchedules: Viewer, Unaudited, Local;
        PUT PutAppSchedule: Deployer, Audited, Local;
        DELETE DeleteAppSchedule: Deployer, Audited, Local;
    }

    // Monitoring.
    "/lookup" { GET LookUpId: Viewer, Unaudited, Local; }
    "/activationsearch" { GET SearchActivations: Viewer, Unaudited, Local; }
    "/records" { DELETE DeleteRecords: Owner, Audited, Local; }
    "/activationstats" { GET GetStatistics: Viewer, Unaudited, Local; }
    "/metrics" { GET ScrapeMetrics: Viewer, Unaudited, Local; }
    "/livelogs" { GET FollowLogs: Viewer, Unaudited, Local; }
    "/logsearch" { GET SearchLogs: Viewer, Unaudited, Local; }
    "/incidents" {
        GET ListIncidents: Viewer, Unaudited, Local;
        DELETE DismissIncidents: Deployer, Audited, Local;
    }
    "/notifications" {
        GET ListTargets: Viewer, Unaudited, Local;
        PUT AddTarget: Deployer, Audited, Local;
        POST TestTarget: Deployer, Audited, Local;
        DELETE RemoveTarget: Deployer, Audited, Local;
    }
    "/usage[/]" { GET GetUsage: Viewer, Unaudited, Local; }

    // Apps.
    "/apps" { GET ListApps: Viewer, Unaudited, Local; }
    "/apps/{action}" { GET GetApp: Viewer, Unaudited, Local; }
    "/appstats/{action}" { GET GetAppStats: Viewer, Unaudited, Local; }
    "/app-trials" { POST TryApps: Deployer, Audited, Local; }
    "/rollouts/{action}" {
        GET GetRollout: Viewer, Unaudited, Local;
        PUT StartRollout: Deployer, Audited, Relayed;
        POST ProbeVersion: Deployer, Audited, Local;
        DELETE CancelRollout: Deployer, Audited, Local;
    }
    "/ingress/{action}" {
        GET GetIngress: Viewer, Unaudited, Local;
        PUT SetIngress: Deployer, Audited, Local;
    }
    "/scales/{action}" {
        GET GetScale: Viewer, Unaudited, Local;
        PUT SetScale: Deployer, Audited, Local;
    }
    "/tasks" {
        GET ListTasks: Viewer, Unaudited, Local;
        POST SubmitTask: Deployer, Audited, Local;
    }
    "/tasks/{activationId}" { GET GetTask: Viewer, Unaudited, Local; }
    "/tasks/{activationId}/output" { GET GetTaskOutput: Viewer, Unaudited, Local; }
    "/hosts" { GET ListHosts: Viewer, Unaudited, Local; }
    "/hosts/{host}" {
        GET CheckHost: Viewer, Unaudited, Local;
        PUT BindHost: Deployer, Audited, Local;
        DELETE UnbindHost: Deployer, Audited, Local;
    }

    // The gateway.
    "/apis" { GET ListApis: Viewer, Unaudited, Local; }
    "/apiusage" { GET GetApiUsage: Viewer, Unaudited, Local; }
    "/apilogs" { GET ListApiResponses: Viewer, Unaudited, Local; }
    "/apikeys" {
        GET ListApiKeys: Viewer, Unaudited, Local;
        POST IssueApiKey: Deployer, Audited, Local;
    }
    "/apikeys/{keyId}" { DELETE RevokeApiKey: Deployer, Audited, Local; }
    "/apisharing" {
        GET GetApiSharing: Viewer, Unaudited, Local;
        PUT SetApiSharing: Deployer, Audited, Local;
    }
    "/sharedapis" { GET ListSharedApis: Viewer, Unaudited, Local; }

    // The team.
    "/keys" {
        GET ListKeys: Owner, Unaudited, Local;
        POST CreateKey: Owner, Audited, Local;
    }
    "/keys/{keyName}" { DELETE RevokeKey: Owner, Audited, Local; }
    "/audit" { GET ListAuditEntries: Owner, Unaudited, Local; }
}

routes! {
    /// A namespace's key-value store, which also takes a container's token. The names of keys may be secrets, such as
    /// session IDs.
    StateRoute at "/api/v1/state/containers/{namespace}";
    "" {
        GET | HEAD GetSize: Viewer, Unaudited, Local;
        DELETE DeleteMatching: Deployer, Unaudited, Local;
    }
    "/data" { GET ListKeys: Deployer, Unaudited, Local; }
    "/data/{keyName}" {
        GET GetValue: Deployer, Unaudited, Local;
        PUT PutValue: Deployer, Unaudited, Local;
        POST Increment: Deployer, Unaudited, Local;
        DELETE DeleteValue: Deployer, Unaudited, Local;
    }
    "/batch" { POST WriteBatch: Deployer, Unaudited, Local; }
    "/maps/{mapId}/results" { GET GetMapResults: Deployer, Unaudited, Local; }
}

routes! {
    /// Single sign-on.
    SignInRoute at "/api/v1/sso";
    "/providers" { GET ListProviders: Anyone, Unaudited, Local; }
    "/authorize" { POST BeginCodeFlow: Anyone, Unaudited, Local; }
    "/device" { POST BeginDeviceFlow: Anyone, Unaudited, Local; }
    "/login" { POST SignIn: Anyone, Audited, Local; }
    "/logout" { POST SignOut: Viewer, Audited, Local; }
}

routes! {
    /// What a node says about itself. Load balancers check with three methods.
    NodeRoute at "";
    "/" { GET GetRoot: Anyone, Unaudited, Local; }
    "/ping" { GET | HEAD | OPTIONS Ping: Anyone, Unaudited, Local; }
    "/ready" { GET | HEAD | OPTIONS CheckReadiness: Anyone, Unaudited, Local; }
    "/invokers" { GET | HEAD | OPTIONS ListInvokers: Anyone, Unaudited, Local; }
    "/invokers/healthy/count" { GET | HEAD | OPTIONS CountHealthyInvokers: Anyone, Unaudited, Local; }
    "/invokers/ready" { GET | HEAD | OPTIONS CheckInvokers: Anyone, Unaudited, Local; }
    "/metrics" { GET ScrapeMetrics: Anyone, Unaudited, Local; }
    "/api-docs[/]" { GET GetApiDocs: Anyone, Unaudited, Local; }
}

routes! {
    /// The API's own description, and the namespace of a key.
    ApiRoute at "/api/v1";
    "[/]" { GET GetApiInfo: Anyone, Unaudited, Local; }
    "/api-docs[/]" { GET GetApiDocs: Anyone, Unaudited, Local; }
    "/namespaces[/]" { GET ListNamespaces: Viewer, Unaudited, Local; }
}

routes! {
    /// The routes whose handlers read their own paths and credentials, because OpenWhisk's rules for them differ.
    IngressRoute at "/api/v1";
    "/web/whisk.system/apimgmt/createApi" { POST CreateApi: Deployer, Audited, Local; }
    // The documents hold secrets.
    "/web/whisk.system/apimgmt/getApi" { GET GetApi: Deployer, Unaudited, Local; }
    "/web/whisk.system/apimgmt/deleteApi" { DELETE DeleteApi: Deployer, Audited, Local; }
    "/web/{webNamespace}/{webPackage}/{webAction}" {
        GET | PUT | POST | DELETE | PATCH | HEAD | OPTIONS CallWebAction: Anyone, Unaudited, Local;
    }
    "/web/{webNamespace}/{webPackage}/{webAction}/{webPath}" {
        GET | PUT | POST | DELETE | PATCH | HEAD | OPTIONS CallWebActionPath: Anyone, Unaudited, Local;
    }
    "/hooks/{hookNamespace}/{triggerName}/{hookToken}" { POST ReceiveWebhook: Anyone, Unaudited, Local; }
}
