//! `whisp action create` and `update`.

mod kept;

use std::path::Path;

use protocol::{
    annotations::{FINAL, RAW_HTTP, REQUIRE_WHISK_AUTH, SECRETS, WEB_EXPORT, WEB_STRICT},
    app,
};
use serde_json::Value;
use whisp_imports::{FunctionSource, Resolution, Resolver};
use whisp_public_api::settings::{Annotated, Subject, key_rate};

use super::{build, check::CheckFlags, declared_runtime, limits, parameters};
use crate::{
    Collection, Connection, Error, Name, Route,
    build::{BUILD_ANNOTATION, BuildFlags, BuildRequest, PLAN_ANNOTATION},
    commands::{
        entity::{Definition, Entity, Exec, Target, Write},
        removal, suggest,
        update::{self, Removals, Stored},
        values::{Annotations, Assignments, Pair, Parameters, Values, as_annotations, check_settings, pairs, raw},
    },
    image::{CHOICE_ANNOTATION, DockerfileChoice, FILES_ANNOTATION, ImageFlags, ImageSource, UNBUILT_IMAGE},
    output, platform, secrets,
    source::{self, Code, NATIVE_IMAGE, project, variable_files::VariableFiles},
};

/// The largest integer that JavaScript represents exactly.
const MAX_SECRET: u64 = (1 << 53) - 1;

#[derive(Debug, clap::Args)]
pub struct Put {
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    /// Source file, archive, executable or folder; with --sequence or --copy, names of actions
    #[arg(value_hint = clap::ValueHint::AnyPath)]
    source: Option<String>,
    /// Runtime, such as nodejs:20 or python:default [default: from the file's extension or the folder's contents]
    #[arg(long)]
    kind: Option<String>,
    /// Name of the function or class to call
    #[arg(long, value_name = "NAME")]
    main: Option<String>,
    /// Run the action in this Docker image
    #[arg(long, value_name = "IMAGE")]
    docker: Option<String>,
    /// SOURCE is an executable that runs once per activation and prints its result, or an archive or folder with one
    /// named exec. For one that loops over stdin and writes to descriptor 3, use --kind go:default
    #[arg(long)]
    native: bool,
    /// SOURCE is a comma-separated list of actions that run one after another
    #[arg(long, conflicts_with = "copy")]
    sequence: bool,
    /// SOURCE is an action whose code, parameters and annotations are copied
    #[arg(long)]
    copy: bool,
    #[command(flatten)]
    parameters: Assignments<Parameters>,
    /// Set a parameter that becomes an environment variable; without a value, copy it from this shell
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    #[command(flatten)]
    secrets: secrets::Flags,
    #[command(flatten)]
    build: BuildFlags,
    #[command(flatten)]
    checking: CheckFlags,
    #[command(flatten)]
    annotations: Assignments<Annotations>,
    /// Serve the action over HTTP without a key; raw passes the request body unparsed
    #[arg(long, value_name = "MODE", ignore_case = true)]
    web: Option<Web>,
    /// Require this secret in the X-Require-Whisk-Auth header; true generates one, false removes it
    #[arg(long, value_name = "SECRET", allow_hyphen_values = true)]
    web_secure: Option<String>,
    /// Time limit, such as 30s; a bare number is in milliseconds
    #[arg(short, long, value_name = "DURATION", value_parser = crate::units::milliseconds)]
    timeout: Option<u32>,
    /// Memory limit, such as 1GB; a bare number is in megabytes
    #[arg(short, long, value_name = "SIZE", value_parser = crate::units::megabytes)]
    memory: Option<u32>,
    /// Log limit, such as 5MB; a bare number is in megabytes
    #[arg(short, long, value_name = "SIZE", value_parser = crate::units::megabytes)]
    logsize: Option<u32>,
    /// Activations that one container runs at a time
    #[arg(short, long, value_name = "N")]
    concurrency: Option<u32>,
    /// Most containers in the cluster; further calls wait (0: no cap)
    #[arg(long, value_name = "N")]
    instances: Option<u32>,
    /// Most starts per ordering key, such as 5/s or 100/15m; further calls wait (false: no limit)
    #[arg(long, value_name = "RATE", value_parser = parse_key_rate)]
    key_rate: Option<Value>,
    /// Run a Python function's top level once per node, and start its containers as forks that share that memory
    #[arg(long, overrides_with = "no_fork", conflicts_with = "sequence")]
    fork: bool,
    /// Run the top level in each container again
    #[arg(long, conflicts_with = "sequence")]
    no_fork: bool,
    #[command(flatten)]
    image: ImageFlags,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Web {
    #[value(alias = "yes")]
    True,
    #[value(alias = "no")]
    False,
    Raw,
}

impl Put {
    pub fn run(
        mut self,
        write: Write,
        removals: &Removals,
        del_annotations: Vec<String>,
        canary: Option<u8>,
    ) -> Result<(), Error> {
        // Scripts pass unset variables, which wsk treats as absent flags.
        for flag in [&mut self.kind, &mut self.main, &mut self.docker] {
            flag.take_if(|value| value.is_empty());
        }
        if self.kind.is_some() && self.docker.is_some() {
            return Err(Error::Conflict("Cannot specify both --kind and --docker at the same time.".to_owned()));
        }
        let own_image = self.take_own_image()?;
        let target = Target::new(&self.connection, Collection::Actions, &self.name)?;
        let mut annotations = self.annotations.read()?;
        let has_exec = self.source.is_some() || self.docker.is_some();
        let replaced = if write == Write::Update && has_exec && !platform::is_wsk() { target.find()? } else { None };
        let continued = replaced.as_ref().filter(|_| !self.copy && !self.sequence && own_image.is_none());
        continued.map_or(Ok(()), |stored| self.keep_runtime(&target, stored))?;
        let given_keys: Vec<String> = annotations.keys().cloned().collect();
        let asks_for_final = annotations.get(FINAL).is_some_and(|value| value.get() == "true");
        let mut given = pairs(self.parameters.read()?);
        parameters::add_variables(&mut given, &self.env)?;
        let given_parameters: Vec<(String, bool)> = given.iter().map(|pair| (pair.key.clone(), pair.init)).collect();
        let mut definition = Definition {
            parameters: update::given(given),
            limits: self.limits(),
            del_annotations,
            ..Definition::default()
        };
        match self.source.as_deref() {
            Some(original) if self.copy => copy(&target, original, &mut definition, &mut annotations)?,
            Some(components) if self.sequence => definition.exec = Some(sequence(components)?),
            None if self.copy || self.sequence || write == Write::Create && self.docker.is_none() => {
                return Err(Error::Usage("An action name and code artifact are required; see --help".to_owned()));
            }
            None if self.docker.is_none() => {}
            source => {
                let (mut exec, has_import_warnings) = self.exec(source.map(Path::new), &target, write, &annotations)?;
                if let Some(stored) = continued.filter(|_| source.is_none()) {
                    exec.code = kept::code(&target, stored)?;
                }
                self.checking.has_import_warnings = has_import_warnings;
                definition.exec = Some(exec);
            }
        }
        if self.fork {
            check_fork(&target, definition.exec.as_ref())?;
        }
        if self.fork || self.no_fork {
            annotations.insert(protocol::annotations::FORK.to_owned(), raw(self.fork));
        }
        if let Some(rate) = &self.key_rate {
            if rate.is_string() {
                target.client.require_flow_control("--key-rate")?;
            }
            annotations.insert(key_rate::ANNOTATION.to_owned(), raw(rate.clone()));
        }
        if let Some(web) = self.web {
            let is_web = web != Web::False;
            let flags = [(WEB_EXPORT, is_web), (RAW_HTTP, web == Web::Raw), (FINAL, is_web || asks_for_final)];
            annotations.extend(flags.map(|(key, value)| (key.to_owned(), raw(value))));
        }
        check_annotations(&given_keys, &annotations, definition.exec.as_ref(), write)?;
        // The versions of a canary must agree on it.
        if canary.is_none() {
            parameters::protect(&target, write, &definition, &mut annotations)?;
        }
        let path = self.source.as_deref().filter(|_| !self.copy).map(Path::new);
        let names_source = !self.sequence && crate::commands::property::program() != "wsk";
        if let Some(name) = path.and_then(source::trace_name).filter(|_| names_source) {
            annotations.entry(protocol::annotations::SOURCE_FILE.to_owned()).or_insert_with(|| raw(name));
        }
        let request = build::request(&definition, &annotations, path);
        if request.is_none() && own_image.is_none() && !self.build.is_empty() {
            return Err(Error::Usage(
                "Build secrets and --no-cache apply to a build; add the action's source".to_owned(),
            ));
        }
        let may_build = request.as_ref().is_some_and(BuildRequest::builds) || path.is_some_and(source::is_project);
        let may_become_strict = may_become_strict(&definition, &annotations);
        let stored = match write {
            Write::Update if has_exec && !platform::is_wsk() => replaced,
            Write::Update if may_become_strict || !removals.is_empty() => target.find()?,
            Write::Update if may_build || own_image.is_some() || !self.build.is_empty() => target.find()?,
            Write::Update if self.web_secure.is_some() || !self.secrets.is_empty() => target.find()?,
            // The update itself reports what is wrong with the host.
            Write::Update
                if definition.parameters.is_some() || !definition.limits.is_empty() && !platform::is_wsk() =>
            {
                target.find().unwrap_or_default()
            }
            Write::Update | Write::Create => None,
        };
        let stored = stored.unwrap_or_default();
        self.check_flags(definition.exec.as_ref().unwrap_or(&stored.exec).components.is_some())?;
        check_release(&target, &stored, &definition)?;
        if may_become_strict && is_web(&stored, &annotations) && stored.annotation::<Value>(WEB_STRICT).is_none() {
            annotations.insert(WEB_STRICT.to_owned(), raw(true));
        }
        if let Some(secret) = &self.web_secure {
            secure(secret, &stored, &mut annotations, &mut definition.del_annotations)?;
        }
        let names = self.secret_names(&target, &stored, &annotations)?;
        if !definition.del_annotations.iter().any(|key| key == SECRETS) {
            self.check_secrets(&names, &stored, &given_parameters, removals)?;
        }
        if let Some((folder, code)) = path.zip(definition.exec.as_ref().and_then(|exec| exec.code.as_deref())) {
            let secrets = (!self.secrets.is_empty() || annotations.contains_key(SECRETS)).then_some(names.as_slice());
            let files = VariableFiles::of_function(folder, code);
            parameters::check_variable_files(&target, &files, definition.parameters.as_ref(), removals, secrets)?;
        }
        let mut definition = definition.with_annotations(annotations.clone());
        removals.check(&target, &definition)?;
        removal::check_build_secrets(&self.build, stored.annotation(PLAN_ANNOTATION).as_ref())?;
        if let Some((source, exec)) = own_image.zip(definition.exec.as_mut()) {
            let choice = source.build().map(|build| &build.choice);
            let is_dropped = definition.del_annotations.iter().any(|key| key == CHOICE_ANNOTATION);
            let earlier = stored.annotation::<DockerfileChoice>(CHOICE_ANNOTATION).filter(|_| !is_dropped);
            choice.zip(earlier.as_ref()).map_or(Ok(()), |(choice, earlier)| choice.check_repeats(earlier))?;
            match choice.filter(|choice| choice.has_options()) {
                Some(choice) => {
                    definition.del_annotations.retain(|key| key != CHOICE_ANNOTATION);
                    annotations.insert(CHOICE_ANNOTATION.to_owned(), raw(serde_json::json!(choice)));
                }
                None => definition.del_annotations.extend(earlier.map(|_| CHOICE_ANNOTATION.to_owned())),
            }
            let previous = stored.annotation(FILES_ANNOTATION);
            let image = source.upload(&target.client, previous.as_ref(), self.build.no_cache)?;
            exec.image = Some(image.name);
            annotations.insert(FILES_ANNOTATION.to_owned(), raw(image.files));
        }
        if canary.is_some() {
            // A host without versions would ignore the weight and send all invocations to the new code.
            super::history::require_versions(&target)?;
        }

        let merges_parameters = removals.changes_parameters(&definition);
        let keeps_plan = request.is_some() && stored.annotation::<Value>(PLAN_ANNOTATION).is_some();
        let repeats_stored = merges_parameters || keeps_plan || !self.secrets.is_empty() || !self.build.is_empty();
        let (given, mut warnings) = (definition.parameters.clone(), Vec::new());
        // The host merges the annotations, but not the lists of secrets in them.
        let mut send = |route: Route, stored: &Entity, parameters| {
            let (mut annotations, mut request) = (annotations.clone(), request.clone());
            if !self.secrets.is_empty() {
                annotations.insert(SECRETS.to_owned(), raw(self.secret_names(&target, stored, &annotations)?));
            }
            if let Some(request) = &mut request {
                build::apply_flags(&self.build, stored, request, &mut annotations)?;
            }
            definition = Definition { parameters, ..std::mem::take(&mut definition) }.with_annotations(annotations);
            let route = canary.iter().fold(route, |route, weight| route.query("canary", weight));
            warnings.clear();
            self.checking.put(&target, &route, &definition, request.as_ref(), &mut warnings)
        };
        let stored = if write == Write::Update && repeats_stored {
            update::on_stored(&target, |route, stored| {
                let merged = || removals.merge(&stored.parameters, &given.clone().unwrap_or_default());
                send(route, &stored.entity, if merges_parameters { Some(merged()) } else { given.clone() })
            })
        } else {
            send(target.name.route(Collection::Actions).query("overwrite", write == Write::Update), &stored, given)
        };
        warnings.iter().for_each(output::warning);
        let stored = stored.map_err(target.unable(write.verb()))?;
        if write == Write::Update && !platform::is_wsk() {
            limits::warn_if_excluded(&target, &stored);
        }
        target.written(write, &stored)
    }

    /// The action's secrets after this command, whose `annotations` may replace the `stored` list.
    fn secret_names(&self, target: &Target, stored: &Entity, annotations: &Values) -> Result<Vec<String>, Error> {
        let given = annotations.get(SECRETS).and_then(|names| serde_json::from_str(names.get()).ok());
        self.secrets.apply(&target.client, given.or_else(|| stored.annotation(SECRETS)).unwrap_or_default())
    }

    /// Refuses the flags that the secrets `names` would leave without effect. `given` has the key of each parameter that a
    /// flag sets, and whether that flag is `--env`.
    fn check_secrets(
        &self,
        names: &[String],
        stored: &Entity,
        given: &[(String, bool)],
        removals: &Removals,
    ) -> Result<(), Error> {
        let earlier: Vec<String> = stored.annotation(SECRETS).unwrap_or_default();
        removal::check_secrets(&self.secrets, &earlier)?;
        let stays_variable =
            |key: &str| removals.spares(key, None) && stored.parameters.iter().any(|it| it.init && it.key == key);
        let set = given.iter().filter(|(key, is_variable)| *is_variable || stays_variable(key));
        let set: Vec<&str> = set.map(|(key, _)| key.as_str()).collect();
        let present = update::keys(&stored.parameters);
        let absent: Vec<&str> =
            removals.unset_param.iter().map(String::as_str).filter(|it| !present.contains(it)).collect();
        self.secrets.check_variables(names, &set, &absent)
    }

    /// The image to upload, which from here on counts as `--docker`. A Dockerfile takes SOURCE as its context.
    fn take_own_image(&mut self) -> Result<Option<ImageSource>, Error> {
        let has_other_runtime =
            self.kind.is_some() || self.docker.is_some() || self.native || self.sequence || self.copy;
        if self.image.names_image() && has_other_runtime {
            let others = "--kind, --docker, --native, --sequence or --copy";
            return Err(Error::Conflict(format!("Cannot combine --dockerfile or --image-archive with {others}")));
        }
        let Some(image) = self.image.source(self.source.as_deref().map(Path::new), None)? else { return Ok(None) };
        image.check_flags(&self.build)?;
        self.source.take_if(|_| image.build().is_some());
        self.docker = Some(UNBUILT_IMAGE.to_owned());
        Ok(Some(image))
    }

    /// Refuses the flags that would have no effect. `wsk` accepts them.
    fn check_flags(&self, is_sequence: bool) -> Result<(), Error> {
        let of_code = [("--kind", self.kind.is_some()), ("--main", self.main.is_some()), ("--native", self.native)];
        let of_image = [("--docker", self.docker.is_some())];
        let of_containers = [
            ("--param", !self.parameters.is_empty()),
            ("--env", !self.env.is_empty()),
            ("--timeout", self.timeout.is_some()),
            ("--memory", self.memory.is_some()),
            ("--logsize", self.logsize.is_some()),
            ("--concurrency", self.concurrency.is_some()),
            ("--instances", self.instances.is_some()),
        ];
        let (flags, reason) = if is_sequence {
            ([&of_code[..], &of_image, &of_containers].concat(), "on a sequence, whose actions have their own settings")
        } else if self.copy {
            ([&of_code[..], &of_image].concat(), "with --copy")
        } else if self.source.is_none() && self.docker.is_none() {
            (of_code.to_vec(), "without a source")
        } else if self.kind.is_some() {
            (vec![("--native", self.native)], "with --kind")
        } else if self.native {
            (of_image.to_vec(), "with --native")
        } else {
            return Ok(());
        };
        let given: Vec<&str> = flags.into_iter().filter_map(|(flag, is_given)| is_given.then_some(flag)).collect();
        if given.is_empty() {
            return Ok(());
        }
        let verb = if given.len() == 1 { "has" } else { "have" };
        let message = format!("{} {verb} no effect {reason}", given.join(" and "));
        if !platform::is_wsk() {
            return Err(Error::Usage(message));
        }
        output::warning(message);
        Ok(())
    }

    fn limits(&self) -> Values {
        [
            ("timeout", self.timeout),
            ("memory", self.memory),
            ("logs", self.logsize),
            ("concurrency", self.concurrency),
            ("instances", self.instances),
        ]
        .into_iter()
        .filter_map(|(name, limit)| Some((name.to_owned(), raw(limit?))))
        .collect()
    }

    /// The code at `path`, with what it imports from its project, and whether an import is doubtful. `has_build_command` asks
    /// the host.
    fn code(&self, path: &Path, has_build_command: impl Fn() -> Result<bool, Error>) -> Result<(Code, bool), Error> {
        let kind = self.kind.as_deref().or(source::expected_kind(path));
        let Some(kind) = kind.filter(|_| path.exists() && self.docker.is_none() && !self.native) else {
            return Ok((source::load(path)?, false));
        };
        let source = FunctionSource { path, kind, main: self.main.as_deref(), entry: None, base: Path::new(".") };
        let mut resolver = Resolver::default();
        let mut resolution = project::resolve(&mut resolver, source, false)?;
        // A build command expects the folder at the top, and may write what the code imports.
        if (resolution.upload.is_some() || !resolution.warnings.is_empty()) && has_build_command()? {
            resolution = project::resolve(&mut resolver, source, true)?;
        }
        let Resolution { upload, mut warnings, .. } = resolution;
        let has_import_warnings = !warnings.is_empty();
        let code = match upload {
            Some(upload) => project::pack(project::own_files(path, Some(&upload))?, upload, &mut warnings),
            None => source::load(path),
        };
        warnings.iter().for_each(|warning| output::warning(output::clean(warning)));
        Ok((code?, has_import_warnings))
    }

    /// Also returns whether an import of the code is doubtful.
    fn exec(
        &self,
        path: Option<&Path>,
        target: &Target,
        write: Write,
        annotations: &Values,
    ) -> Result<(Exec, bool), Error> {
        let is_stored =
            || Ok(target.find()?.is_some_and(|stored| stored.annotations.iter().any(|it| it.key == BUILD_ANNOTATION)));
        let has_build_command = || match write {
            _ if annotations.contains_key(BUILD_ANNOTATION) => Ok(true),
            Write::Update => is_stored(),
            Write::Create => Ok(false),
        };
        let (code, has_import_warnings) = path.map(|path| self.code(path, has_build_command)).transpose()?.unzip();
        for target in code.iter().flat_map(|code| &code.outside) {
            output::warning(format_args!("the archive includes '{}', which a link points to", target.display()));
        }
        code.iter().flat_map(|code| &code.warnings).for_each(|warning| output::warning(output::clean(warning)));
        if let Some(warning) = code.as_ref().and_then(source::native::foreign_module_warning) {
            output::warning(warning);
        }
        let image = if self.native { Some(NATIVE_IMAGE.to_owned()) } else { self.docker.clone() };
        let (kind, image) = match (&self.kind, image, code.as_ref().and_then(|code| code.kind)) {
            (Some(kind), ..) => (kind.as_str(), None),
            (None, Some(image), _) => ("blackbox", Some(image)),
            (None, None, Some(kind)) => (kind, None),
            (None, None, None) => return Err(source::advice::unknown_kind(path.unwrap_or(Path::new("")))),
        };
        if let Some(advice) = path.filter(|_| kind.starts_with("python")).and_then(source::advice::python_entry) {
            output::warning(advice);
        }
        path.map_or(Ok(()), |path| declared_runtime::check(&target.client, path, kind))?;
        let code = code.map(|code| code.text);
        let exec = Exec { kind: kind.to_owned(), code, image, main: self.main.clone(), ..Exec::default() };
        Ok((exec, has_import_warnings == Some(true)))
    }
}

/// `annotations` also has those that flags have set. Without a new `exec`, the action counts as a function.
fn check_annotations(
    given_keys: &[String],
    annotations: &Values,
    exec: Option<&Exec>,
    write: Write,
) -> Result<(), Error> {
    let (annotations, kind) = (as_annotations(annotations), exec.map(|exec| exec.kind.as_str()));
    let entity = if kind == Some("sequence") { Annotated::Sequence } else { Annotated::Function };
    let subject = Subject { is_complete: write == Write::Create, kind, ..Subject::new(entity, &annotations) };
    check_settings(given_keys, &subject)
}

fn parse_key_rate(text: &str) -> Result<Value, String> {
    key_rate::value_of(text).ok_or_else(|| format!("expected {}", key_rate::EXPECTED))
}

/// Refuses new code for an app that has a release command, which only a rollout runs.
fn check_release(target: &Target, stored: &Entity, definition: &Definition) -> Result<(), Error> {
    let kept =
        |key: &str| stored.annotation::<Value>(key).filter(|_| definition.del_annotations.iter().all(|it| it != key));
    let has_release = kept(app::processes::ANNOTATION).is_some_and(|processes| processes["release"].is_string());
    if has_release && kept(app::ANNOTATION).is_some() && definition.exec.is_some() && !platform::is_wsk() {
        let name = target.name.relative();
        return Err(Error::Usage(format!(
            "'{name}' is an app, and this update would skip its release command; deploy it with `whisp app deploy {name}`"
        )));
    }
    Ok(())
}

/// Without a new `exec`, the stored one decides.
fn check_fork(target: &Target, exec: Option<&Exec>) -> Result<(), Error> {
    let stored = if exec.is_none() { target.find()?.map(|stored| stored.exec) } else { None };
    if let Some(Exec { kind, .. }) = exec.or(stored.as_ref()).filter(|exec| !exec.kind.starts_with("python")) {
        return Err(Error::Usage(format!("--fork applies only to Python functions, and this one has the kind {kind}")));
    }
    target.client.warning_about_forks()?.into_iter().for_each(output::warning);
    Ok(())
}

fn sequence(components: &str) -> Result<Exec, Error> {
    let names = components.split(',').map(|name| Name::parse(name.trim()).map(|name| name.to_string()));
    Ok(Exec { kind: "sequence".to_owned(), components: Some(names.collect::<Result<_, _>>()?), ..Exec::default() })
}

/// Takes the code of `original`, and those of its parameters and annotations that no flag sets.
fn copy(target: &Target, original: &str, definition: &mut Definition, annotations: &mut Values) -> Result<(), Error> {
    let name = Name::parse(original)?;
    let (original, Stored { parameters, .. }): (Entity, Stored) = crate::LargeCode(&target.client)
        .get(&name.route(Collection::Actions))
        .and_then(|reply| Ok((reply.json()?, reply.json()?)))
        .map_err(|error| suggest::explain(error, &target.client, Collection::Actions, Some(&name)))
        .map_err(|error| error.context(format!("Unable to get action '{}'", name.relative())))?;
    if let Some(namespace) = original.purged_namespaces.first() {
        return Err(Error::Failed(format!(
            "Unable to copy action '{}': it calls the namespace '{namespace}', which was purged and may belong to \
             somebody else now. To accept its new user, create the action with --sequence or from its source",
            name.relative()
        )));
    }
    definition.exec = Some(original.exec);
    let parameters = parameters.overlaid_by(&definition.parameters.take().unwrap_or_default());
    definition.parameters = (!parameters.is_empty()).then_some(parameters);
    for Pair { key, value, .. } in original.annotations {
        annotations.entry(key).or_insert(value);
    }
    Ok(())
}

/// Whether a write deploys code or exports the action, and leaves the choice of the web rules to `whisp`.
fn may_become_strict(definition: &Definition, annotations: &Values) -> bool {
    let is_chosen = annotations.contains_key(WEB_STRICT)
        || definition.del_annotations.iter().any(|key| key == WEB_STRICT || key == WEB_EXPORT);
    let exports = annotations.get(WEB_EXPORT).map(|value| value.get() == "true");
    exports.unwrap_or(definition.exec.is_some()) && !is_chosen && !platform::is_wsk()
}

/// Whether the action is a web action once the host has merged `annotations` into those of `stored`.
fn is_web(stored: &Entity, annotations: &Values) -> bool {
    let given = annotations.get(WEB_EXPORT).map(|value| value.get() == "true");
    given.or_else(|| stored.annotation(WEB_EXPORT)) == Some(true)
}

/// Applies `--web-secure`. The host merges `annotations` into those of `stored`.
fn secure(secret: &str, stored: &Entity, annotations: &mut Values, deleted: &mut Vec<String>) -> Result<(), Error> {
    if !is_web(stored, annotations) {
        return Err(Error::Usage("The --web-secure option is only valid when the --web option is enabled.".to_owned()));
    }
    let value = match secret.to_ascii_lowercase().as_str() {
        "" => return Err(Error::Usage("The secret of --web-secure is empty".to_owned())),
        // Callers hold the generated secret, so a repeated deployment must keep it.
        "true" => {
            raw(stored.annotation::<u64>(REQUIRE_WHISK_AUTH).unwrap_or_else(|| rand::random_range(1..=MAX_SECRET)))
        }
        "false" if stored.annotations.iter().any(|pair| pair.key == REQUIRE_WHISK_AUTH) => {
            annotations.remove(REQUIRE_WHISK_AUTH);
            deleted.push(REQUIRE_WHISK_AUTH.to_owned());
            return Ok(());
        }
        "false" => raw(false),
        _ => raw(secret),
    };
    annotations.insert(REQUIRE_WHISK_AUTH.to_owned(), value);
    Ok(())
}
