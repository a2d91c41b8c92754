//! The keys that each mapping of a manifest may have. The parser gets their names. Their types and descriptions are
//! compiled only for `reference`, which generates the manual's tables and the JSON Schema. † marks what wskdeploy lacks.

macro_rules! tables {
    ($($names:ident $title:literal { $($name:literal: $kind:expr $(, $description:literal)?;)* })*) => {
        $(pub(super) const $names: &[&str] = &[$($name),*];)*

        #[cfg(test)]
        pub(super) const TABLES: &[super::reference::Table] = {
            use super::reference::{Key, Kind::*, Table};
            use whisp_public_api::settings::Annotated;
            &[$(Table {
                title: $title,
                keys: &[$(Key { name: $name, kind: $kind, description: concat!($($description)?) }),*],
            }),*]
        };
    };
}

/// The keys that both a stage and a deployment file may set.
pub(super) const ENTITY_OVERRIDES: &[&str] = &["inputs", "annotations", "namespace"];
pub(super) const APP_OVERRIDES: &[&str] = &["env", "annotations"];
/// The keys that a stage may set. Of these, a deployment file has only `limits`.
pub(super) const ACTION_SETTINGS: &[&str] = &["limits", "env", "secrets", "schedule", "retries", "key-rate", "fork"];
pub(super) const APP_SETTINGS: &[&str] = &["limits", "hosts", "access", "secrets", "schedules"];

tables! {
    TOP_KEYS "Top level" {
        "project": Keys("Project"), "The project, with its name and its entities.";
        "packages": Named(&Keys("Packages")), "The packages, unless they are under `project`.";
        "apps": Named(&Keys("Apps")), "† Web apps outside any package.";
        "stages": Named(&Keys("Stage settings")), "† The stages, unless they are under `project`.";
    }
    PROJECT_KEYS "Project" {
        "name": Text, "The project's name, which `--prune` needs.";
        "namespace": Text, "Makes the deployment refuse a key of another namespace.";
        "version": Ignored;
        "inputs": Inputs, "Variables for the rest of the manifest. They are not stored on the host.";
        "packages": Named(&Keys("Packages")), "The actions of the package `default` are deployed outside any package.";
        "apps": Named(&Keys("Apps")), "† Web apps outside any package.";
        "config": List, "A Swagger file in JSON or YAML, an OpenAPI 3 file†, or a list† of such files.";
        "stages": Named(&Keys("Stage settings")), "† The stages from which `--stage` chooses.";
    }
    PACKAGE_KEYS "Packages" {
        "actions": Named(&Keys("Actions")), "The package's functions.";
        "apps": Named(&Keys("Apps")), "† The package's web apps.";
        "sequences": Named(&Keys("Sequences")), "Chains of actions.";
        "triggers": Named(&Keys("Triggers")), "Sources of events.";
        "rules": Named(&Keys("Rules")), "Each rule runs an action when a trigger fires.";
        "apis": Named(&Named(&Named(&Named(&Keys("Routes"))))),
            "Routes, nested by API name, base path, path, and action or app. An action that serves a route becomes a \
             web action.";
        "dependencies": Named(&Keys("Dependencies")), "Bindings to other packages.";
        "inputs": Inputs, "Parameters that the package's actions inherit. They are variables too.";
        "annotations": Annotations(Annotated::Package), "The package's annotations.";
        "public": Boolean, "Shares the package with other namespaces.";
        "version": Text, "A version such as `1.2.0`.";
        "namespace": Text, "Makes the deployment refuse a key of another namespace.";
        "name": Ignored;
        "license": Ignored;
        "description": Ignored;
        "repositories": Ignored;
    }
    ACTION_KEYS "Actions" {
        "function": Text, "A source file, archive, executable or folder.";
        "code": Text, "Source text, instead of `function`.";
        "runtime": Text,
            "A kind such as `nodejs:20`, or `nodejs` for the default version. It is optional if the file's extension \
             or the folder's entry point shows the language.";
        "main": Text, "The name of the entry function.";
        "docker": Text, "The image that runs the action. Code is then optional.";
        "dockerfile": Text, "† A Dockerfile that the client builds and uploads, or `true` for the one in `function`.";
        "build-args": Named(&Text), "† Values for the `ARG` lines of the Dockerfile.";
        "target": Text, "† The stage of the Dockerfile to build.";
        "image-archive": Text, "† An image to upload: a file from `docker save`, or an OCI archive.";
        "native": Boolean, "Selects the image `openwhisk/dockerskeleton`. Code is then optional.";
        "include": Lists, "Files to add to a folder, each as `[SOURCE]` or `[SOURCE, DESTINATION]`.";
        "exclude": List, "Files to leave out of a folder.";
        "inputs": Inputs, "The action's default parameters.";
        "env": Named(&Text),
            "† Environment variables. Each is an input with `init: true`, and is overridden and exported as one.";
        "schedule": Either(&Text, &Keys("Function schedules")),
            "† A cron pattern, or `false` for none. Removing the key removes the schedule, also without `--prune`.";
        "retries": Integer, "† `max` of the annotation `retry`, from 0 to 100. The annotation may still set `backoff`.";
        "key-rate": Either(&Text, &Boolean), "† The most starts per ordering key, such as `5/s`, or `false` for no limit.";
        "fork": Boolean, "† Runs a Python function's top level once per node, and starts its containers as forks of that.";
        "secrets": List, "† Names of secrets, which become environment variables.";
        "build-secrets": List, "† Names of secrets that only the build gets.";
        "programs": List, "† System programs from conda-forge, such as `[ffmpeg, tesseract=5]`.";
        "annotations": Annotations(Annotated::Function), "The action's annotations.";
        "limits": Keys("Limits"), "The action's time, memory, log and concurrency limits.";
        "web": Either(&Boolean, &Choice(&["raw"])),
            "Serves the action over HTTP. To require a secret from callers, put it in the annotation \
             `require-whisk-auth`.";
        "web-export": Either(&Boolean, &Choice(&["raw"])), "Another name for `web`.";
        "conductor": Boolean, "Makes the action a conductor, whose result names the action to run next.";
        "version": Text, "A version such as `1.2.0`.";
        "namespace": Text, "Makes the deployment refuse a key of another namespace.";
        "location": Text, "Another name for `function`.";
        "name": Ignored;
        "description": Ignored;
        "outputs": Ignored;
    }
    FUNCTION_SCHEDULE_KEYS "Function schedules" {
        "cron": Required(&Text), "A cron pattern such as `0 3 * * *`.";
        "timezone": Text, "The pattern's time zone, such as `Europe/Berlin`. The default is UTC.";
        "skip-if-running": Boolean, "Skips a tick while the last run, with its retries, has not ended.";
    }
    APP_KEYS "Apps" {
        "source": Text, "The folder, executable, jar or zip file. The default is the manifest's folder.";
        "image": Text, "The OCI image of a server, instead of a folder.";
        "dockerfile": Text, "A Dockerfile that the client builds and uploads, or `true` for the one in `source`.";
        "build-args": Named(&Text), "Values for the `ARG` lines of the Dockerfile.";
        "target": Text, "The stage of the Dockerfile to build.";
        "image-archive": Text, "An image to upload: a file from `docker save`, or an OCI archive.";
        "form": Choice(&["server", "fetch", "asgi", "wsgi", "lambda", "static"]),
            "What kind of program the app is. By default it is detected.";
        "command": Text,
            "The shell command that starts the server. Commands are taken as written, so `$PORT` reaches the shell.";
        "entry": Text,
            "What to load: `src/index.ts` (fetch), `main:app` (ASGI, WSGI), `index.handler` (Lambda) or \
             `./cmd/api` (Go).";
        "kind": Text, "A language such as `python`, or a version such as `nodejs:20`. By default it is detected.";
        "port": Integer, "Where the server listens if it ignores `$PORT`.";
        "probe": Text, "A path that must answer with a status below 400 before a new container gets requests.";
        "sticky": Boolean, "Sends all requests to one node, for sessions in memory.";
        "static": Text, "A directory inside the app's folder whose files the nodes serve themselves.";
        "spa": Text, "The file that answers for pages that do not exist, `true` for `index.html`, or `false` for 404.";
        "build": Text, "The build command, or `false` to skip the build.";
        "temporary-data": Boolean, "Accepts that the app's SQLite files and volumes are lost whenever a container stops.";
        "web": Boolean, "With `false`, the app runs no server, only workers and tasks.";
        "release": Text,
            "A command that runs once before a new version gets requests, or `false` to leave out the Procfile's.";
        "workers": Named(&Text), "The command of each worker, or `false` to leave out its line of the Procfile.";
        "always-on": Boolean, "Keeps the app's idle containers from being paused. A known scheduler implies it.";
        "close-streams": Boolean, "Closes a replaced version's WebSockets and event streams after `stop-grace`.";
        "stop-grace": Quantity("duration"), "The time between SIGTERM and SIGKILL. The default is `30s`.";
        "task-timeout": Quantity("duration"),
            "The time limit of the release command and other tasks. The default is `1h`.";
        "task-memory": Quantity("size"), "The memory of each task. The default is the app's `memorySize`.";
        "worker-memory": Quantity("size"), "The memory of each worker. The default is the app's `memorySize`.";
        "env": Named(&Text), "Environment variables. `--param` and a deployment file's `apps` override them.";
        "secrets": List, "Names of secrets, which become environment variables.";
        "build-secrets": List, "Names of secrets that only the build gets.";
        "programs": List, "System programs from conda-forge, such as `[ffmpeg, tesseract=5]`.";
        "hosts": List, "Labels and domains to add, or `[]` for none. The default for a new app is its name, or `NAME-STAGE` if stages share a cluster.";
        "access": Choice(&["public", "team", "private"]),
            "Who may reach the app. Without the key, a new app is public and an existing one keeps its setting.";
        "https-redirect": Boolean,
            "Redirects HTTP to HTTPS once the host name has a public certificate. Without the key, a new app \
             redirects and an existing one keeps its setting.";
        "schedules": Named(&Keys("App schedules")), "Commands that run periodically.";
        "tags": List,
            "The tags that the app's nodes must have, or `[]` for none. Without the key, tags from an earlier \
             manifest are removed, and others stay.";
        "limits": Keys("Limits"), "The app's time, memory and concurrency limits.";
        "annotations": Annotations(Annotated::App), "The app's annotations, such as `min-warm`.";
        "description": Ignored;
    }
    SCHEDULE_KEYS "App schedules" {
        "cron": Required(&Text), "A cron pattern such as `0 3 * * *`, or a macro such as `@daily`.";
        "command": Required(&Text), "The shell command to run.";
        "timezone": Text, "The pattern's time zone, such as `Europe/Berlin`. The default is UTC.";
        "timeout": Quantity("duration"), "The time limit of each attempt. The default is the app's `task-timeout`.";
        "retries": Integer, "How often a run that failed or was lost is repeated. The default is 0.";
    }
    LIMIT_KEYS "Limits" {
        "timeout": Quantity("duration"),
            "The time limit, in milliseconds or with a unit† such as `30s`. For an app, it is the longest wait for \
             the start of a response.";
        "memorySize": Quantity("size"), "The memory of each container, in megabytes or with a unit† such as `1GB`.";
        "logSize": Quantity("size"), "The size of an activation's logs, in megabytes or with a unit†.";
        "concurrency": Integer, "† The calls that one container serves at a time.";
        "instances": Integer, "† The most containers in the cluster. Further calls wait.";
    }
    SEQUENCE_KEYS "Sequences" {
        "actions": Required(&List), "The steps, separated by commas or as a list†.";
        "retries": Integer, "† `max` of the annotation `retry`, which applies to each step without a policy of its own.";
        "key-rate": Either(&Text, &Boolean), "† The most starts per ordering key, such as `5/s`, or `false` for no limit.";
        "annotations": Annotations(Annotated::Sequence), "The sequence's annotations.";
        "web": Either(&Boolean, &Choice(&["raw"])), "Serves the sequence over HTTP.";
        "description": Ignored;
    }
    TRIGGER_KEYS "Triggers" {
        "feed": Text, "The feed that fires the trigger, such as `/whisk.system/alarms/alarm`.";
        "inputs": Inputs, "The feed's inputs or, without a feed, the trigger's parameters.";
        "annotations": Annotations(Annotated::Trigger), "The trigger's annotations.";
        "parameters": Inputs, "† The trigger's own parameters, if it has a feed.";
        "source": Text, "Another name for `feed`.";
        "namespace": Text, "Makes the deployment refuse a key of another namespace.";
        "name": Ignored;
        "description": Ignored;
    }
    RULE_KEYS "Rules" {
        "trigger": Required(&Text), "The trigger's name.";
        "action": Required(&Text), "The action that runs when the trigger fires.";
        "status": Choice(&["active", "inactive"]), "† Whether the rule applies. The default is `active`.";
        "ordered": Text,
            "† `true` orders events by their source's key, and a JSON pointer by a value in the event. The default \
             is `false`.";
        "annotations": Annotations(Annotated::Rule), "The rule's annotations.";
        "name": Ignored;
        "rule": Ignored;
        "description": Ignored;
    }
    DEPENDENCY_KEYS "Dependencies" {
        "location": Required(&Text), "The package to bind, as `/NAMESPACE/PACKAGE` or `/_/PACKAGE`.";
        "inputs": Inputs, "The binding's parameters.";
        "annotations": Annotations(Annotated::Binding), "The binding's annotations.";
        "version": Ignored;
    }
    ROUTE_KEYS "Routes" {
        "method": Required(&Choice(&crate::swagger::METHODS)), "The HTTP method, in upper or lower case.";
        "response": Choice(&super::apis::RESPONSES),
            "The response type. The default is `json`, or `http` if the path has a `{parameter}`.";
        "own-url": Choice(&whisp_client::swagger::OWN_URL_VALUES),
            "† With `open`, a key or token policy leaves the action's own URL, or the app's host names, open.";
    }
    INPUT_KEYS "Input declarations" {
        "type": Choice(&["string", "integer", "float", "boolean", "json"]), "The type to which the value is converted.";
        "value": Any, "The input's value.";
        "default": Any, "Applies if `value` is missing or has an unset variable.";
        "required": Boolean, "Refuses a missing or empty value.";
        "description": Ignored;
        "status": Ignored;
        "schema": Ignored;
        "init": Boolean, "† Puts the input in the action's environment instead of its arguments.";
    }
    STAGE_KEYS "Stage settings" {
        "apihost": Text,
            "The cluster's URL, or several with commas. Any other host is refused before a request is sent. The \
             scheme, name, port and path must match.";
        "namespace": Text, "Refuses a key of another namespace. Stages that share an `apihost` need it.";
        "context": Text,
            "The context that supplies the host and the key, if it exists. The default is the stage's name.";
        "inputs": Inputs, "Overrides the project's inputs.";
        "packages": Named(&Keys("Package overrides")), "Overrides the values of packages and their entities.";
        "apps": Named(&Subset("Apps", &[APP_OVERRIDES, APP_SETTINGS])), "Overrides apps outside any package.";
    }
    PACKAGE_OVERRIDES "Package overrides" {
        "inputs": Inputs, "Overrides the package's inputs.";
        "annotations": Annotations(Annotated::Package), "Overrides the package's annotations.";
        "actions": Named(&Subset("Actions", &[ENTITY_OVERRIDES, ACTION_SETTINGS])),
            "Overrides its actions, and the annotations of its sequences.";
        "apps": Named(&Subset("Apps", &[APP_OVERRIDES, APP_SETTINGS])), "Overrides its apps.";
        "triggers": Named(&Subset("Triggers", &[ENTITY_OVERRIDES])), "Overrides its triggers.";
        "dependencies": Named(&Subset("Packages", &[ENTITY_OVERRIDES])), "Overrides its bindings.";
        "namespace": Text, "Makes the deployment refuse a key of another namespace.";
    }
}
