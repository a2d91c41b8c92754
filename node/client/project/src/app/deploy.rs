//! `whisp app deploy`.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use protocol::{
    annotations::{MIN_WARM, SECRETS},
    app::{
        Form,
        ingress::{AppAccess, IngressChange},
    },
};
use serde_json::{Map, Value, json};
use whisp_client::{
    Connection,
    build::{BuildFlags, PLAN_ANNOTATION},
    commands::removal,
    image::{DockerBuild, FILES_ANNOTATION, ImageSource},
    output::{self, bold},
    secrets,
};
use whisp_plan::PlanSettings;

use super::{
    certificates, commit,
    completeness::Surroundings,
    dependents,
    environment::{self, Changes},
    hosts::{self, Hosts},
    ingress::{self, RedirectFlags},
    is_app, losses,
    own_image::OwnImageFlags,
    own_name,
    release::Release,
    rollout, stopped_workers,
    version_flags::{self, OmissionFlags, VersionFlag},
};
use crate::{
    Error,
    bundle::{AppSource, Bundle, FileUse, describe, processes, settings::Settings, tags::TagFlags},
    host::{Host, Lookup, Parameter, Stored},
    host_name,
    manifest::MANIFEST_READER,
    problem::one_line,
    project::{DEFAULT_PACKAGE, secrets_in, split_package},
    rolled_back,
    text_file::MANIFESTS,
};

const HOSTS: &str = "Host names (kept by later deployments)";
const LIMITS: &str = "Limits (kept by later deployments)";

#[derive(clap::Args)]
pub struct Arguments {
    /// The app, as [PACKAGE/]NAME
    name: String,
    /// Folder of the project, an executable, a jar or a zip file [default: the current folder]
    #[arg(value_name = "DIR")]
    source: Option<PathBuf>,
    /// Send only this percentage of requests to the new version, until `whisp action canary promote`
    #[arg(long, value_name = "PERCENT", value_parser = whisp_client::units::percentage)]
    canary: Option<u8>,
    /// Git commit to record for this version [default: that of DIR]
    #[arg(long, value_name = "HASH", value_parser = commit::parse)]
    commit: Option<String>,
    /// Show the plan and the files to upload; it asks the host only for the current version's flags
    #[arg(long)]
    dry_run: bool,
    /// Replace the app even if it belongs to a project that DIR is not part of
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    own_image: OwnImageFlags,
    #[command(flatten)]
    omission: OmissionFlags,
    #[command(flatten)]
    environment: environment::Flags,
    #[command(flatten)]
    secrets: secrets::Flags,
    #[command(flatten)]
    build: BuildFlags,
    /// Serve the app at this label under the host's apps domain [default for a new app: its name]
    #[arg(long, value_name = "LABEL", value_parser = host_name::label, help_heading = HOSTS)]
    host: Vec<String>,
    /// Serve the app at this domain, which an operator has granted to the namespace
    #[arg(long, value_parser = host_name::domain, help_heading = HOSTS)]
    domain: Vec<String>,
    /// Give the app no host name, so that only the gateway and the namespace's code reach it
    #[arg(long, conflicts_with_all = ["host", "domain"], help_heading = HOSTS)]
    no_host: bool,
    /// Who may reach the app: public, team or private [default for a new app: public]
    #[arg(long, value_name = "LEVEL", help_heading = ingress::HEADING)]
    access: Option<AppAccess>,
    #[command(flatten)]
    redirect: RedirectFlags,
    /// Memory of each container, such as 1GB; a bare number is in megabytes
    #[arg(short, long, value_name = "SIZE", value_parser = whisp_client::units::megabytes, help_heading = LIMITS)]
    memory: Option<u32>,
    /// Longest wait for the start of a response, such as 30s; a bare number is in milliseconds
    #[arg(short, long, value_name = "DURATION", value_parser = whisp_client::units::milliseconds, help_heading = LIMITS)]
    timeout: Option<u32>,
    /// Requests that one container serves at a time [default for a new app: 100]
    #[arg(short, long, value_name = "N", help_heading = LIMITS)]
    concurrency: Option<u32>,
    /// Most servers in the cluster; further requests wait (0: no cap)
    #[arg(long, value_name = "N", help_heading = LIMITS)]
    instances: Option<u32>,
    /// Containers that stay ready without requests
    #[arg(long, value_name = "N", help_heading = LIMITS)]
    min_warm: Option<u32>,
    #[command(flatten)]
    tags: TagFlags,
    #[command(flatten)]
    connection: Connection,
}

/// A new version, before it is fitted to the host.
struct Draft {
    bundle: Bundle,
    /// What the user has typed or kept. Bundling can add to the bundle's own.
    settings: PlanSettings,
    /// The current version's flags that were not typed.
    omitted: Vec<VersionFlag>,
}

/// What a dry run learns from the host.
struct Current {
    host: Host,
    stored: Option<Stored>,
    /// The parameters of the app's package.
    inherited: Vec<Parameter>,
}

impl Arguments {
    pub(super) fn run(self) -> Result<(), Error> {
        let variables = self.environment.read().map_err(failed)?;
        if self.dry_run {
            return self.preview(&variables);
        }
        let host = Host::open(&self.connection)?;
        let name = own_name(&host, &self.name)?;
        let support = host.client.build_support()?;
        rollout::wait_for_earlier(&host, &name)?;
        let hosts = Hosts::read(&host)?;
        let (stored, inherited) = self.stored(&host, &name)?;
        if let Some(stored) = &stored {
            dependents::find_for_app(&host, stored, self.path())?.enforce(self.force)?;
        }
        if stored.is_none() && self.access.is_none() {
            super::declared_access::check(self.path()).map_err(failed)?;
        }
        let named =
            stored.as_ref().and_then(|stored| serde_json::from_value(json!(stored.annotation_map().get(SECRETS))).ok());
        let named: Vec<String> = named.unwrap_or_default();
        let secrets = self.secrets.apply(&host.client, named.iter().cloned().collect())?;
        let own = stored.iter().flat_map(|stored| &stored.parameters).filter(|it| !inherited.contains(it));
        let own: Vec<_> = own.cloned().collect();
        variables.check(&own, &self.secrets, &named, &secrets)?;
        let stored_variables = stored.as_ref().map_or(&inherited, |stored| &stored.parameters);
        let all_variables = variables.resulting(stored_variables, &secrets);
        let secrets = (!self.secrets.is_empty()).then_some(secrets);

        let annotations = stored.as_ref().map(Stored::annotation_map).unwrap_or_default();
        let kept_values = stored.iter().flat_map(|stored| &stored.parameters).map(|it| it.value.as_str().to_owned());
        removal::check_build_secrets(&self.build, annotations.get(PLAN_ANNOTATION))?;
        let build_secrets = self.build.secrets(annotations.get(PLAN_ANNOTATION));
        let source = self.source(build_secrets, variables.values().chain(kept_values).collect(), stored.as_ref())?;
        let Draft { bundle, settings, omitted } = self.draft(&host, source, stored.as_ref())?;
        let bundle = bundle.with_variables(&all_variables);
        bundle.variable_files.check(&|name| all_variables.contains_key(name)).map_err(failed)?;
        let has_schedule = stored.is_some() && bundle.has_stored_schedule(&host, &name)?;
        let surroundings = Surroundings { variables: &all_variables, is_new: stored.is_none(), has_schedule };
        bundle.check_complete(&surroundings).map_err(failed)?;
        stored.iter().try_for_each(|stored| bundle.check_keeps_web(&stored.annotation_map())).map_err(failed)?;
        if bundle.login.is_some() {
            let kept = stored.as_ref().map(|_| ingress::read(&host, &name)).transpose()?.unwrap_or_default();
            bundle.check_access(kept.settings.with(self.ingress()).access).map_err(failed)?;
        }
        let wanted = [self.host.as_slice(), &self.domain].concat();
        let wanted = (self.no_host || !wanted.is_empty()).then_some(wanted.as_slice());
        let default = (stored.is_none() && bundle.has_web()).then(|| host_name::default_label(&name));
        let claims = hosts.missing(&host, &name, wanted, default)?.map_err(failed)?;
        let bundle = Arc::new(bundle).fit(&support).map_err(failed)?;
        self.announce(&bundle, &variables)?;
        let notes = bundle.print_recipe_notes(&|name| all_variables.contains_key(name));
        let bundle = self.upload_image(&host, bundle, annotations.get(FILES_ANNOTATION))?;
        // Only the finished image shows the volumes of its base.
        if !bundle.image_volumes.is_empty() {
            bundle.check_complete(&surroundings).map_err(failed)?;
        }

        let mut body = self.body(&bundle, &settings, secrets);
        let without_kind = stored.as_ref().filter(|_| settings.kind.is_none());
        if let Some(kind) = without_kind.and_then(|stored| Self::kept_kind(&host, stored, &bundle)) {
            body["exec"]["kind"] = kind.into();
        }
        if let Some(parameters) = variables.apply(&own) {
            body["parameters"] = parameters;
        }
        if let Some(stored) = &stored {
            losses::warnings(stored, &bundle, &omitted).iter().for_each(output::warning);
            rolled_back::warning(&host, &name, &body["exec"]).iter().for_each(output::warning);
        }
        let repeats_variables = body.get("parameters").is_some() || !self.secrets.is_empty();
        let is_update = stored.is_some();
        let release = Release {
            name: name.clone(),
            body,
            bundle: Arc::clone(&bundle),
            no_cache: self.build.no_cache,
            is_update,
            weight: self.canary,
            restriction: self.access,
            commit: self.commit.clone(),
            if_match: stored.as_ref().filter(|_| repeats_variables).and_then(Stored::precondition),
        };
        rollout::explain_interruption(&name);
        if is_update {
            ingress::narrow(&host, &name, self.access)?;
        }
        let mut warnings = Vec::new();
        let started = hosts::claim_for(&host, &name, &claims, || release.run(&host, &mut warnings));
        warnings.iter().for_each(output::warning);
        let started = started?;
        stopped_workers::note(&host, &name, &bundle.processes);

        let after_deployment = |error: whisp_client::Error| error.context(format_args!("app {name} is deployed"));
        let ingress = ingress::apply(&host, &name, self.ingress()).map_err(after_deployment)?;
        ingress.warnings.iter().for_each(output::warning);
        warnings.extend(ingress.warnings);
        let hosts = Hosts::read(&host).map_err(after_deployment)?;
        warnings.extend(certificates::wait(&host, &[&name]).into_iter().inspect(|warning| output::warning(warning)));
        let urls: Vec<&str> = hosts.open_urls(&name).collect();
        if self.connection.json {
            let mut document = summary(&name, &bundle);
            document["warnings"] = bundle.warnings.iter().cloned().chain(warnings).collect();
            (document["namespace"], document["canary"]) = (json!(host.namespace), json!(self.canary));
            (document["version"], document["startMs"]) = (json!(started.version), json!(started.start_ms));
            document["notes"] = json!(notes);
            document["access"] = json!(ingress.settings.access);
            (document["url"], document["urls"]) = (json!(urls.first()), json!(urls));
            return Ok(output::json(&document)?);
        }
        let share = self.canary.map(|weight| format!(" for {weight}% of its requests")).unwrap_or_default();
        output::ok(format_args!("deployed version {} of app {}{share}", bold(&started.version), bold(&name)))?;
        urls.iter().try_for_each(|url| output::line(&output::clean(url)))?;
        let access =
            hosts.closure(&name).unwrap_or_else(|| ingress::describe(ingress.settings, hosts.has_certificate(&name)));
        note(&format!("Access: {access}."));
        if self.canary.is_some() {
            note(&format!("End the canary with `whisp action canary promote {name}` or `abort`."));
        }
        if hosts.of(&name).next().is_none() && bundle.has_web() {
            note(&format!("The app has no host name; `whisp app host add {name} LABEL` gives it one."));
        }
        hosts.local_note(&name).into_iter().for_each(note);
        bundle.state_advice().filter(|_| !is_update).for_each(note);
        bundle.repeat_volume_warning();
        Ok(())
    }

    fn ingress(&self) -> IngressChange {
        self.redirect.change(self.access)
    }

    fn path(&self) -> &Path {
        self.source.as_deref().unwrap_or(Path::new("."))
    }

    fn preview(&self, variables: &Changes) -> Result<(), Error> {
        let source = |stored| self.source(self.build.build_secret.clone(), variables.values().collect(), stored);
        let current = self.current_version()?;
        let bundle = match &current {
            Some(Current { host, stored: Some(stored), .. }) => {
                let findings = dependents::find_for_app(host, stored, self.path())?;
                if self.connection.json {
                    findings.all().iter().for_each(output::warning);
                } else {
                    findings.show(self.force)?;
                }
                self.draft(host, source(Some(stored))?, Some(stored))?.bundle
            }
            _ => self.bundle(&source(None)?).map_err(failed)?,
        };
        bundle.check_access(self.access.unwrap_or(AppAccess::Public)).map_err(failed)?;
        bundle.source.own_image.iter().filter_map(ImageSource::build).try_for_each(DockerBuild::check_context)?;
        let stored = current.as_ref().and_then(|current| current.stored.as_ref());
        let inherited = current.as_ref().map(|current| current.inherited.as_slice()).unwrap_or_default();
        let annotations = stored.map(Stored::annotation_map).unwrap_or_default();
        let mut secrets: Vec<String> = secrets_in(&annotations).map(str::to_owned).collect();
        secrets.extend_from_slice(self.secrets.added());
        secrets.retain(|name| !self.secrets.removed().contains(name));
        let all_variables = variables.resulting(stored.map_or(inherited, |stored| &stored.parameters), &secrets);
        let bundle = bundle.with_variables(&all_variables);
        let has_schedule = match &current {
            Some(Current { host, stored: Some(it), .. }) => bundle.has_stored_schedule(host, &it.relative_name())?,
            _ => false,
        };
        match bundle.check_complete(&Surroundings { variables: &all_variables, is_new: stored.is_none(), has_schedule })
        {
            Err(cause) if current.is_none() => output::warning(format_args!("a new app would be refused: {cause}")),
            checked => checked.map_err(failed)?,
        }
        self.announce(&bundle, variables)?;
        if let Err(cause) = bundle.variable_files.check(&|name| all_variables.contains_key(name)) {
            output::warning(format_args!("the deployment stops unless the app has these variables already: {cause}"));
        }
        let notes = bundle.print_recipe_notes(&|name| all_variables.contains_key(name));
        self.describe(&bundle, &notes)
    }

    /// The app that a dry run would replace. A dry run also works without a host.
    fn current_version(&self) -> Result<Option<Current>, Error> {
        if !self.omission.keep_flags && self.connection.client().is_err() {
            return Ok(None);
        }
        let read = || -> Result<_, Error> {
            let host = Host::open(&self.connection)?;
            let (stored, inherited) = self.stored(&host, &own_name(&host, &self.name)?)?;
            Ok(Some(Current { host, stored, inherited }))
        };
        match read() {
            Err(error) if !self.omission.keep_flags => {
                note(&format!("The plan lacks any flags that a current version would add: {error}"));
                Ok(None)
            }
            outcome => outcome,
        }
    }

    /// Bundles `source` with those flags of the `stored` app that the user keeps.
    fn draft(&self, host: &Host, mut source: AppSource, stored: Option<&Stored>) -> Result<Draft, Error> {
        let previous = stored.map(|stored| version_flags::of_version(host, stored, &source)).transpose()?;
        let previous = previous.unwrap_or_default();
        let omitted = source.omitted(previous.clone());
        source.forget_ended_processes(&previous);
        let kept = self.omission.kept(&omitted);
        if kept.is_empty() {
            return Ok(Draft { bundle: self.bundle(&source).map_err(failed)?, settings: source.settings, omitted });
        }
        let with_remedy = |cause| match self.bundle(&source) {
            Ok(_) => failed(format!("{cause} (--unset-flag FLAG drops one of the kept flags, and --drop-flags all)")),
            Err(_) => failed(cause),
        };
        let complete = source.clone().with_flags(&kept).map_err(with_remedy)?;
        Ok(Draft { bundle: self.bundle(&complete).map_err(with_remedy)?, settings: complete.settings, omitted })
    }

    fn bundle(&self, source: &AppSource) -> Result<Bundle, String> {
        if !source.is_from_path() && self.source.is_some() && source.settings.files.is_none() {
            return Err("an image brings its own files; leave out DIR, or add --static".to_owned());
        }
        source.bundle()
    }

    pub(super) fn source(
        &self,
        build_secrets: Vec<String>,
        values: Vec<String>,
        stored: Option<&Stored>,
    ) -> Result<AppSource, Error> {
        let is_from_registry = self.settings.image.is_some();
        let own_image = self.own_image.source(self.source.as_deref(), stored.filter(|_| !is_from_registry))?;
        if is_from_registry && own_image.is_some() {
            return Err(failed("--image names an image in a registry; leave it out to upload your own".to_owned()));
        }
        let source = AppSource::new(self.path(), &self.settings, build_secrets, values, MANIFEST_READER)
            .with_own_image(own_image);
        let previous_processes = stored.map(|stored| processes::of(&stored.annotation_map())).unwrap_or_default();
        let used_files = self.environment.env_file.iter().map(|path| (path.clone(), FileUse::Configuration)).collect();
        Ok(AppSource { previous_processes, used_files, ..source })
    }

    /// Builds and uploads the app's own image, if it has one. `previous` lists the files of the replaced version.
    fn upload_image(&self, host: &Host, bundle: Arc<Bundle>, previous: Option<&Value>) -> Result<Arc<Bundle>, Error> {
        let Some(source) = &bundle.source.own_image else { return Ok(bundle) };
        let complete = bundle.with_image(source.upload(&host.client, previous, self.build.no_cache)?);
        complete.warnings_beyond(&bundle).iter().for_each(output::warning);
        Ok(Arc::new(complete))
    }

    /// Says what was chosen, and refuses the flags that would have no effect on it.
    fn announce(&self, bundle: &Bundle, variables: &Changes) -> Result<(), Error> {
        note(&format!("Detected {}.", bundle.detected()));
        if !bundle.ignored.is_empty() {
            note(&format!("Left out by .gitignore: {}.", bundle.ignored));
        }
        bundle.warnings.iter().for_each(output::warning);
        self.tags.warning(bundle).into_iter().for_each(output::warning);
        if MANIFESTS.iter().any(|file| self.path().join(file).is_file()) {
            output::warning("this command does not read the folder's manifest; `whisp deploy` does");
        }
        let has_limits =
            self.limits().iter().any(|(_, limit)| limit.is_some()) || self.min_warm.is_some_and(|it| it > 0);
        let is_for_requests = !(self.host.is_empty() && self.domain.is_empty())
            || self.canary.is_some()
            || self.concurrency.is_some()
            || self.instances.is_some_and(|cap| cap > 0)
            || self.min_warm.is_some_and(|count| count > 0);
        if is_for_requests && !bundle.has_web() {
            let flags = "--host, --domain, --canary, --instances, --concurrency or --min-warm";
            return Err(failed(format!("an app without a web process takes no {flags}")));
        }
        if let Some(image) = &bundle.source.own_image {
            image.check_flags(&self.build)?;
        } else if !bundle.needs_build {
            self.build.check_without_build().map_err(failed)?;
        }
        bundle.check_use(has_limits, variables.sets_any()).map_err(failed)?.iter().for_each(output::warning);
        Ok(())
    }

    fn describe(&self, bundle: &Bundle, notes: &[String]) -> Result<(), Error> {
        if self.connection.json {
            let mut document = summary(&self.name, bundle);
            document["notes"] = json!(notes);
            document["files"] = json!(bundle.files);
            document["plan"] = json!(bundle.plan);
            return Ok(output::json(&document)?);
        }
        describe::plan(bundle).iter().try_for_each(|line| output::line(&one_line(line)))?;
        Ok(bundle.files.iter().try_for_each(|file| output::line(&format!("would upload {}", one_line(file))))?)
    }

    /// The app that is replaced, and the parameters of its package.
    fn stored(&self, host: &Host, name: &str) -> Result<(Option<Stored>, Vec<Parameter>), Error> {
        let inherited = match split_package(name).0 {
            DEFAULT_PACKAGE => Vec::new(),
            package => match host.get_brief("packages", &host.own(package))?.found() {
                Some(stored) => stored.parameters.iter().map(Parameter::as_variable).collect(),
                None => {
                    return Err(failed(format!(
                        "there is no package `{package}`; run `whisp package create {package}`"
                    )));
                }
            },
        };
        let cause = match host.get_brief("actions", &host.own(name))? {
            Lookup::Found(stored) if is_app(&stored) => return Ok((Some(*stored), inherited)),
            Lookup::Found(_) => {
                format!("`{name}` is a plain action; choose another name, or run `whisp action delete {name}`")
            }
            Lookup::OtherKind => format!("`{name}` is a package, trigger or rule; choose another name"),
            _ if self.canary.is_some() => {
                format!("a canary needs an earlier version, and there is no app `{name}` yet")
            }
            _ => return Ok((None, inherited)),
        };
        Err(failed(cause))
    }

    fn limits(&self) -> [(&'static str, Option<u32>); 4] {
        [
            ("memory", self.memory),
            ("timeout", self.timeout),
            ("concurrency", self.concurrency),
            ("instances", self.instances),
        ]
    }

    /// The app stays on its version of the language, unless the project declares another.
    fn kept_kind<'a>(host: &Host, stored: &'a Stored, bundle: &Bundle) -> Option<&'a str> {
        let family = bundle.kind.strip_suffix(":default")?;
        let kind = stored.exec["kind"].as_str().filter(|kind| kind.starts_with(family))?;
        // A declaration can lead to a version that the host does not offer as a kind.
        let is_unlisted = |info: Value| {
            info["runtimes"][family].as_array().is_some_and(|all| all.iter().all(|runtime| runtime["kind"] != kind))
        };
        let is_dropped = stored.has_chosen_toolchain() && host.client.host_info().is_ok_and(is_unlisted);
        (!is_dropped).then_some(kind)
    }

    /// The action without its parameters. The host keeps the limits and annotations that are left out.
    fn body(&self, bundle: &Bundle, settings: &PlanSettings, secrets: Option<Vec<String>>) -> Value {
        let mut annotations = bundle.annotations();
        annotations.insert(version_flags::ANNOTATION.to_owned(), version_flags::record(settings, &annotations));
        let has_server = bundle.app.form != Form::Static && bundle.has_web();
        let min_warm = self.min_warm.filter(|_| has_server);
        annotations.extend(min_warm.map(|count| (MIN_WARM.to_owned(), json!(count))));
        annotations.extend(secrets.map(|names| (SECRETS.to_owned(), json!(names))));
        annotations.extend(self.tags.annotation());
        let (exec, mut removed) = (bundle.exec(), bundle.absent_annotations());
        removed.extend((!has_server).then_some(MIN_WARM));
        removed.extend(self.tags.removed_annotation());
        let annotations: Value =
            annotations.into_iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
        let limits = self.limits().into_iter().filter_map(|(member, limit)| Some((member.to_owned(), json!(limit?))));
        json!({ "exec": exec, "annotations": annotations, "limits": limits.collect::<Map<_, _>>(), "delAnnotations": removed })
    }
}

fn summary(name: &str, bundle: &Bundle) -> Value {
    json!({
        "name": name, "form": bundle.app.form, "kind": bundle.kind, "settings": bundle.app, "build": bundle.build,
        "reason": bundle.reason(), "warnings": bundle.warnings, "processes": bundle.processes,
    })
}

fn note(text: &str) {
    output::stderr_line(&one_line(text));
}

fn failed(cause: String) -> Error {
    Error::Failed(cause)
}
