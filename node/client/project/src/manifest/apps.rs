//! Apps. Their keys are named after the flags of `whisp app deploy`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use protocol::{
    annotations::MIN_WARM,
    app::{
        ANNOTATION, Form,
        ingress::{ACCESS_ANNOTATION, AppAccess, IngressChange},
        processes,
    },
};
use serde_json::{Map, Value};
use whisp_client::build::{BUILD_ANNOTATION, NOTHING_TO_BUILD, PLAN_ANNOTATION};
use whisp_client::commands::reserved;
use whisp_plan::paths::INDEX;

use super::{MANIFEST_READER, Purpose, Reader, fields::Fields, keys::APP_KEYS, overrides::Target, variables::as_text};
use crate::{
    bundle::{
        AppSource, Bundle, FileUse,
        settings::{self, Settings},
        tags,
    },
    dotenv::check_variable,
    host_name,
    project::{Action, App, Entity, Input, Inputs, Spec, in_package, secrets_in},
    yaml::{Entry, Node, plain_value},
};

impl Reader<'_> {
    pub(super) fn apps(&mut self, package: &str, node: Option<&Node>) {
        for entry in self.entries(node, "`apps`") {
            let entry = self.staged(package, entry, Target::App);
            self.app(package, &entry);
        }
    }

    fn app(&mut self, package: &str, entry: &Entry) {
        let fields = self.fields(Some(&entry.value), "an app", APP_KEYS);
        let name = in_package(package, &self.name(entry));
        let target = Target::App(name.clone());

        let problems = self.reading.problems.len();
        let parameters = self.environment(fields.get("env"), &target);
        let (mut annotations, annotation_lines) = self.annotations(fields.get("annotations"), &target);
        for key in [ANNOTATION, processes::ANNOTATION, BUILD_ANNOTATION, PLAN_ANNOTATION] {
            if annotations.remove(key).is_some() {
                self.error(&entry.at, format!("an app cannot be given the annotation `{key}`; remove it"));
            }
        }
        self.secrets(fields.get("secrets"), &mut annotations);
        let required_tags = self.tags(fields.get("tags"), &mut annotations);
        let build_secrets = self.build_secrets(fields.get("build-secrets"));
        let ingress = self.ingress(&fields);
        // The client of release 0.4 exports it beside `access`.
        if annotations.remove(ACCESS_ANNOTATION).is_some() && ingress.access.is_none() {
            self.error(&entry.at, format!("an app cannot be given the annotation `{ACCESS_ANNOTATION}`; use `access`"));
        }
        let schedules = self.schedules(fields.get("schedules"));
        let app = App { hosts: self.hosts(fields.get("hosts")), ingress, schedules, bundle: None };
        let mut action = Action {
            kind: String::new(),
            kind_at: fields.get("kind").map_or(&entry.at, |node| &node.at).clone(),
            code: None,
            image: None,
            own_image: None,
            main: None,
            limits: self.limits(fields.get("limits")),
            source: None,
            app: None,
        };
        let before_settings = self.reading.problems.len();
        let settings = self.settings(&fields);
        action.own_image = self.own_image(&fields, fields.get("source"));
        let source = self.app_source(&fields, &settings);
        if let Some(source) = &source {
            self.record_use(source, FileUse::App);
            if let Some(files) = settings.files.as_ref().filter(|_| ingress.access > Some(AppAccess::Public)) {
                self.record_use(&source.join(files), FileUse::App);
            }
        }
        // Detection would report the gaps that a mistake leaves.
        let is_sound = fields.is_understood() && self.reading.problems.len() == before_settings;
        let mut bundle = None;
        if let Some(source) = source.filter(|_| is_sound && self.context.purpose == Purpose::Deploy) {
            let has_limits = !action.limits.is_empty() || annotations.contains_key(MIN_WARM);
            let values = parameters.values().map(|input| as_text(input.value.clone())).collect();
            let used_files = self.context.used_files.clone();
            let given =
                AppSource { used_files, ..AppSource::new(&source, &settings, build_secrets, values, MANIFEST_READER) };
            let prepared = given.with_own_image(action.own_image.clone()).bundle();
            let known = parameters.iter().map(|(name, input)| (name.clone(), Some(as_text(input.value.clone()))));
            let variables: BTreeMap<_, _> =
                known.chain(secrets_in(&annotations).map(|name| (name.to_owned(), None))).collect();
            let prepared = prepared.map(|bundle| bundle.with_variables(&variables));
            let checked = prepared.and_then(|mut bundle| {
                if let Some(warning) = bundle.check_use(has_limits, !parameters.is_empty())? {
                    bundle.warnings.push(warning);
                    annotations.remove(MIN_WARM);
                }
                bundle.warnings.extend(tags::warning(&required_tags, &bundle).map(str::to_owned));
                let has_hosts = app.hosts.as_ref().is_some_and(|hosts| !hosts.is_empty());
                if !bundle.has_web() && (has_hosts || annotations.contains_key(MIN_WARM)) {
                    return Err("an app without a web process takes no `hosts` or `min-warm`".to_owned());
                }
                Ok(bundle)
            });
            bundle = checked.map_err(|cause| self.error(&entry.at, with_keys(&cause))).ok();
            action.source = Some(source);
        }
        self.forgive_since(problems);
        let spec = Spec::Action(Action { app: Some(app), ..action });
        let mut entity = Entity { parameters, annotations, annotation_lines, ..Entity::new(name, &entry.at, spec) };
        if let Some(bundle) = bundle {
            self.report_bundle(entry, &bundle);
            self.reading.paths.extend(bundle.imported.iter().cloned());
            let secrets: Vec<&str> = secrets_in(&entity.annotations).collect();
            for note in bundle.recipe_notes(&|name| entity.parameters.contains_key(name) || secrets.contains(&name)) {
                // The quoted commands keep their own flags.
                let (quotation, advice) = note.split_at(note.rfind("; ").unwrap_or(0));
                self.warn(&entry.at, format!("{quotation}{}", with_keys(&advice.replace("--release", "`release`"))));
            }
            entity.set_bundle(Arc::new(bundle));
        }
        self.add(entity);
    }

    fn report_bundle(&mut self, entry: &Entry, bundle: &Bundle) {
        bundle.warnings.iter().for_each(|warning| self.warn(&entry.at, with_keys(warning)));
        if bundle.needs_build {
            return;
        }
        if !bundle.source.settings.build_secrets.is_empty() {
            self.error(&entry.at, with_keys(NOTHING_TO_BUILD));
        }
        // No failed build or start would show that a file is missing.
        if bundle.app.form == Form::Static && !bundle.ignored.is_empty() {
            self.warn(&entry.at, format!("the site lacks what Git ignores: {}", bundle.ignored));
        }
    }

    fn settings(&mut self, fields: &Fields<'_>) -> Settings {
        let forms = "server, fetch, asgi, wsgi, lambda or static";
        let (sticky, spa, build) =
            (self.boolean(fields.get("sticky")), self.switch(fields.get("spa")), self.switch(fields.get("build")));
        if let (Some(Err(true)), Some(node)) = (&build, fields.get("build")) {
            self.error(&node.at, "expected a command such as `npm run build`, or `false`");
        }
        let no_web = self.boolean(fields.get("web")) == Some(false);
        if let Some(node) = fields.get("command").filter(|_| no_web) {
            self.error(&node.at, "an app with `web: false` has no server to start; list this command in `workers`");
        }
        Settings {
            no_web,
            // The shell expands the variables of a command, above all `$PORT`.
            command: self.literal(fields.get("command")).map(str::to_owned),
            image: self.string(fields.get("image")),
            form: self.parsed::<Form>(fields.get("form"), forms, settings::form),
            entry: self.string(fields.get("entry")),
            kind: self.string(fields.get("kind")).map(|kind| kind.to_lowercase()),
            port: self.parsed(fields.get("port"), "a port from 1 to 65535", |text| text.parse().ok()),
            probe: self.string(fields.get("probe")),
            sticky: sticky == Some(true),
            no_sticky: sticky == Some(false),
            files: self.string(fields.get("static")),
            no_spa: spa == Some(Err(false)),
            spa: spa.and_then(|spa| spa.map_or_else(|is_on| is_on.then(|| INDEX.to_owned()), Some)),
            no_build: build == Some(Err(false)),
            build: build.and_then(Result::ok),
            temporary_data: self.flag(fields.get("temporary-data")),
            programs: self.programs(fields.get("programs")),
            processes: self.processes(fields),
        }
    }

    /// A text as it was written, or else a boolean.
    fn switch(&mut self, node: Option<&Node>) -> Option<Result<String, bool>> {
        let text = self.literal(node)?;
        Some(plain_value(text).as_bool().map_or_else(|| Ok(text.to_owned()), Err))
    }

    /// The app's folder or file. An image needs one only for its static files.
    fn app_source(&mut self, fields: &Fields<'_>, settings: &Settings) -> Option<PathBuf> {
        let is_used = settings.image.is_none() && fields.get("image-archive").is_none() || settings.files.is_some();
        match fields.get("source") {
            Some(node) if is_used => self.source_path(node),
            Some(node) => {
                self.error(&node.at, "an image brings its own files; remove `source`, or add `static`");
                None
            }
            None => {
                self.reading.paths.extend(is_used.then(|| self.context.root.to_owned()));
                Some(Path::to_owned(self.context.root))
            }
        }
    }

    /// Every value is text as it was written, so that `1.10` and `no` arrive unchanged.
    fn environment(&mut self, node: Option<&Node>, target: &Target) -> Inputs {
        let entries = self.entries(node, "`env`");
        let overrides = self.overriding_inputs(entries, target);
        let merged: BTreeMap<&str, &Entry> = entries.iter().chain(&overrides).map(|it| (&*it.key, it)).collect();
        let mut variables = Inputs::new();
        for Entry { key, at, value } in merged.into_values() {
            if let Err(cause) = check_variable(key).and_then(|()| reserved::check_for_app(key)) {
                self.error(at, with_keys(&cause));
            }
            let param = self.overrides.param(&mut self.context.params, key).map(|param| as_text(param.take()));
            if let Some(text) = param.or_else(|| self.string(Some(value))) {
                variables.insert(key.clone(), Input { value: Value::String(text), init: true });
            }
        }
        variables
    }

    fn ingress(&mut self, fields: &Fields<'_>) -> IngressChange {
        // An empty value, as from a template, must not give a public app.
        if let Some(entry) = fields.entry("access").filter(|entry| entry.value.is_null()) {
            self.error(&entry.at, format!("expected {}", AppAccess::EXPECTED));
        }
        IngressChange {
            access: self.parsed(fields.get("access"), AppAccess::EXPECTED, |text| text.parse().ok()),
            https_redirect: self.boolean(fields.get("https-redirect")),
        }
    }

    fn tags(&mut self, node: Option<&Node>, annotations: &mut Map<String, Value>) -> Vec<String> {
        let Some(node) = node else { return Vec::new() };
        let parse = |text: &str| tags::parse(text).ok();
        let items = Self::items(Some(node)).iter();
        let required: Vec<String> = items.filter_map(|item| self.parsed(Some(item), tags::EXPECTED, parse)).collect();
        if annotations.insert(tags::ANNOTATION.to_owned(), required.clone().into()).is_some() {
            self.error(&node.at, format!("`tags` sets the annotation `{}`; remove one of the two", tags::ANNOTATION));
        }
        required
    }

    fn hosts(&mut self, node: Option<&Node>) -> Option<Vec<String>> {
        let expected = "a label such as `shop` or a domain such as `shop.example.com`; `hosts: []` gives the app none";
        let parse = |text: &str| host_name::label_or_domain(text).ok().filter(|_| !plain_value(text).is_boolean());
        let names = Self::items(Some(node?)).iter().filter_map(|item| self.parsed(Some(item), expected, parse));
        Some(names.collect())
    }
}

/// `message`, with the manifest's keys in place of the flags that it names.
pub(crate) fn with_keys(message: &str) -> String {
    let flags = [
        ("--env or --env-file", "`env`"),
        ("--dockerfile PATH", "`dockerfile: PATH`"),
        ("`--dockerfile`", "`dockerfile: true`"),
        ("--dockerfile", "`dockerfile: true`"),
        ("--image-archive", "`image-archive`"),
        ("--no-web", "`web: false`"),
        ("--no-build", "`build: false`"),
        ("--no-release", "`release: false`"),
        ("give it with --release", "give it as `release`"),
        ("--temporary-data", "`temporary-data: true`"),
        ("--build-secret", "`build-secrets`"),
        ("--release or --worker", "`release` or `workers`"),
        ("setting --worker", "setting `workers`"),
        ("setting --release", "setting `release`"),
        ("--secret", "`secrets`"),
    ];
    let message = flags.into_iter().fold(message.to_owned(), |message, (flag, key)| message.replace(flag, key));
    // A message may quote a command such as `cargo build --release` or `gunicorn --workers 2`.
    let keys = APP_KEYS.iter().filter(|key| !["web", "release", "workers", "access", "tags", "target"].contains(key));
    keys.fold(message, |message, key| message.replace(&format!(" --{key}"), &format!(" `{key}`")))
}
