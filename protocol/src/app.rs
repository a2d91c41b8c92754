//! Apps: actions that speak HTTP. The annotation [`ANNOTATION`] marks one and says how it is run.

pub mod ingress;
pub mod processes;
pub mod server_files;

use serde::{Deserialize, Serialize};

use crate::{
    RawJson,
    annotations::{self, CONDUCTOR, FEED, REQUIRE_WHISK_AUTH, RETRY, WEB_EXPORT},
    entity::{Action, Exec, Parameters},
};

pub const ANNOTATION: &str = "whisp-app";

/// The image that OpenWhisk names for "any executable". Executables and static sites have it, and never run in it.
pub const NATIVE_IMAGE: &str = "openwhisk/dockerskeleton";

/// The port of an app that names none, as in OpenFaaS and Knative.
pub const DEFAULT_PORT: u16 = 8080;

/// Requests per container of a new app that names no `concurrency`.
pub const DEFAULT_CONCURRENCY: u32 = 100;

/// The longest command, entry or path.
const MAX_TEXT: usize = 4096;

/// The value of [`ANNOTATION`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct App {
    pub form: Form,
    /// A [`Form::Server`] that has only workers and tasks. From feature level 4. It is not among the [`processes`],
    /// which a client of release 0.3.0 keeps when it deploys a server.
    #[serde(default, rename = "noWeb", skip_serializing_if = "std::ops::Not::not")]
    pub no_web: bool,
    /// A shell command that starts a [`Form::Server`]. An image has a default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// What the other container forms load: `src/index.js` (fetch), `main:app` (ASGI, WSGI) or `index.handler` (Lambda).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<String>,
    /// Where a server listens if it ignores `$PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// A path that must answer below 400 before a new version is promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<String>,
    /// All requests go to one node, for apps that keep sessions in memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sticky: bool,
    #[serde(default, rename = "static", skip_serializing_if = "Option::is_none")]
    pub files: Option<StaticFiles>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Form {
    Server,
    Fetch,
    Asgi,
    Wsgi,
    Lambda,
    Static,
}

impl Form {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Fetch => "fetch",
            Self::Asgi => "asgi",
            Self::Wsgi => "wsgi",
            Self::Lambda => "lambda",
            Self::Static => "static",
        }
    }
}

/// The files of the app's archive that the node serves itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StaticFiles {
    /// A directory of the archive, or `.`.
    pub dir: String,
    /// The file in `dir` that a single-page app gets for pages that do not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
}

/// What an app's container is made from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Base<'a> {
    NodeJs,
    Python,
    /// The host's system libraries and shell.
    Native,
    Image(&'a str),
}

impl<'a> Base<'a> {
    /// `None` if no app can have `exec`.
    pub fn of(exec: &'a Exec) -> Option<Self> {
        match exec {
            Exec::Managed { kind, .. } if kind.starts_with("nodejs:") => Some(Self::NodeJs),
            Exec::Managed { kind, .. } if kind.starts_with("python:") => Some(Self::Python),
            Exec::Blackbox { image, .. } if image == NATIVE_IMAGE => Some(Self::Native),
            Exec::Blackbox { image, .. } => Some(Self::Image(image)),
            Exec::Managed { .. } | Exec::Sequence { .. } => None,
        }
    }
}

impl App {
    /// An app of `form` with nothing else set.
    pub const fn new(form: Form) -> Self {
        Self { form, no_web: false, command: None, entry: None, port: None, probe: None, sticky: false, files: None }
    }

    /// An app that has only workers and tasks.
    pub fn without_web() -> Self {
        Self { no_web: true, ..Self::new(Form::Server) }
    }

    /// The app that `action` is, or `None` if it lacks the annotation.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn of(action: &Action) -> Result<Option<Self>, String> {
        let Some(value) = action.annotations.get(ANNOTATION) else { return Ok(None) };
        let checked = || {
            if !value.as_str().starts_with('{') {
                return Err(r#"it must be an object such as {"form": "server", "command": "npm start"}"#.to_owned());
            }
            let app: Self = value.read().map_err(|error| error.to_string())?;
            app.check()?;
            app.check_exec(&action.exec)?;
            if let Some(name) = unsupported_annotations(&action.annotations).next() {
                return Err(format!("an app cannot also have the annotation '{name}'"));
            }
            Ok(Some(app))
        };
        checked().map_err(|cause| format!("The annotation '{ANNOTATION}' is not valid: {cause}."))
    }

    /// Checks what does not depend on the action.
    ///
    /// # Errors
    /// The cause, as a clause.
    pub fn check(&self) -> Result<(), String> {
        let form = self.form.as_str();
        let (is_server, is_static) = (self.form == Form::Server, self.form == Form::Static);
        for (field, is_set, is_allowed) in [
            ("command", self.command.is_some(), is_server),
            ("port", self.port.is_some(), is_server),
            ("entry", self.entry.is_some(), !is_server && !is_static),
            ("probe", self.probe.is_some(), !is_static),
            ("sticky", self.sticky, !is_static),
        ] {
            if is_set && !is_allowed {
                return Err(format!("the form {form} takes no `{field}`"));
            }
        }
        if self.no_web && *self != Self::without_web() {
            return Err("`noWeb` takes the form server and no other setting".to_owned());
        }
        if is_static && self.files.is_none() {
            return Err("the form static needs `static`, such as {\"dir\": \".\"}".to_owned());
        }
        if !is_server && !is_static && self.entry.is_none() {
            return Err(format!("the form {form} needs an `entry`"));
        }
        let (dir, fallback) = self.files.as_ref().map(|files| (&files.dir, files.fallback.as_ref())).unzip();
        let paths = [("entry", self.entry.as_ref()), ("static.dir", dir), ("static.fallback", fallback.flatten())];
        let texts = [("command", self.command.as_ref()), ("probe", self.probe.as_ref())];
        for (field, text) in texts.into_iter().chain(paths) {
            if text.is_some_and(|text| text.trim().is_empty() || text.len() > MAX_TEXT || text.contains('\0')) {
                return Err(format!("`{field}` must have 1 to {MAX_TEXT} bytes and no NUL"));
            }
        }
        for (field, path) in paths {
            if path.is_some_and(|path| path.starts_with(['/', '-']) || path.split('/').any(|part| part == "..")) {
                return Err(format!("`{field}` must be a relative path inside the app's folder"));
            }
        }
        let is_target = |path: &String| path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
        if self.probe.as_ref().is_some_and(|path| !is_target(path)) {
            return Err("`probe` must be a percent-encoded path such as /healthz".to_owned());
        }
        if self.port == Some(0) {
            return Err("`port` must be from 1 to 65535".to_owned());
        }
        Ok(())
    }

    fn check_exec(&self, exec: &Exec) -> Result<(), String> {
        let (form, kind) = (self.form.as_str(), exec.kind());
        let base = Base::of(exec).ok_or_else(|| format!("an app cannot have the kind {kind}"))?;
        let needed = match (self.form, base) {
            (Form::Fetch, Base::Python | Base::Native | Base::Image(_)) => Some("a Node.js kind"),
            (Form::Asgi | Form::Wsgi, Base::NodeJs | Base::Native | Base::Image(_)) => Some("a Python kind"),
            (Form::Lambda, Base::Native | Base::Image(_)) => Some("a Node.js or Python kind"),
            (Form::Static, Base::Image(_)) => Some("an archive instead of an image"),
            _ => None,
        };
        if let Some(needed) = needed {
            return Err(format!("the form {form} needs {needed}"));
        }
        let is_image = matches!(base, Base::Image(_));
        let needs_command = self.form == Form::Server && !is_image && !self.no_web;
        match exec.code() {
            None if is_image && self.files.is_none() => Ok(()),
            Some(_) if is_image && self.files.is_none() => Err("an image takes code only for `static`".to_owned()),
            Some(code) if code.binary => match needs_command && self.command.is_none() {
                true => Err("the form server needs a `command`".to_owned()),
                false => Ok(()),
            },
            _ => Err("the app's code must be a zip archive".to_owned()),
        }
    }
}

/// The annotations among `given` that would make an action something that an app cannot be.
pub fn unsupported_annotations(given: &Parameters) -> impl Iterator<Item = &'static str> {
    let candidates = [
        (WEB_EXPORT, annotations::is_web_exported(given)),
        (REQUIRE_WHISK_AUTH, annotations::required_web_auth(given).is_some()),
        (CONDUCTOR, given.get(CONDUCTOR).is_some_and(RawJson::is_truthy)),
        (FEED, annotations::is_feed(given)),
        (RETRY, given.get(RETRY).is_some()),
    ];
    candidates.into_iter().filter_map(|(name, is_set)| is_set.then_some(name))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        FullyQualifiedName,
        entity::{ActionLimits, CodeRef, Parameter, Parameters, SemVer},
    };

    const ZIP: CodeRef = CodeRef { sha256: [0; 32], size: 1, binary: true, inline: true };

    fn managed(kind: &str) -> Exec {
        Exec::Managed { kind: kind.to_owned(), main: None, code: ZIP }
    }

    fn image(image: &str, code: Option<CodeRef>) -> Exec {
        Exec::Blackbox { image: image.to_owned(), main: None, code }
    }

    fn action(exec: Exec, app: Value) -> Action {
        let FullyQualifiedName { path, name } = FullyQualifiedName::parse("guest/shop").unwrap();
        Action {
            path,
            name,
            version: SemVer::FIRST,
            publish: false,
            exec,
            parameters: Parameters::default(),
            annotations: Parameters(vec![Parameter::new(ANNOTATION, app)]),
            limits: ActionLimits::default(),
            updated_ms: 0,
        }
    }

    #[test]
    fn every_form_is_read_and_written_unchanged() {
        for (exec, app) in [
            (managed("nodejs:20"), json!({"form": "server", "command": "npm start", "port": 3000, "sticky": true})),
            (managed("nodejs:20"), json!({"form": "fetch", "entry": "src/a.js", "static": {"dir": "public"}})),
            (managed("python:3.11"), json!({"form": "asgi", "entry": "main:app", "probe": "/healthz"})),
            (managed("python:3.11"), json!({"form": "lambda", "entry": "index.handler"})),
            (managed("python:3.11"), json!({"form": "server", "noWeb": true})),
            (image("shop:1", None), json!({"form": "server"})),
            (image(NATIVE_IMAGE, Some(ZIP)), json!({"form": "static", "static": {"dir": ".", "fallback": "a.html"}})),
        ] {
            assert_eq!(json!(App::of(&action(exec, app.clone())).unwrap()), app);
        }
    }

    #[test]
    fn a_setting_that_would_be_ignored_or_fail_is_refused() {
        let node = || managed("nodejs:20");
        for (exec, app, cause) in [
            (node(), json!(true), "must be an object"),
            (node(), json!(["server"]), "must be an object"),
            (node(), json!({"form": "php"}), "unknown variant `php`"),
            (node(), json!({"form": "server", "comand": "a"}), "unknown field `comand`"),
            (node(), json!({"form": "server"}), "needs a `command`"),
            (node(), json!({"form": "server", "command": " "}), "1 to 4096 bytes"),
            (node(), json!({"form": "server", "command": "a", "port": 0}), "from 1 to 65535"),
            (node(), json!({"form": "server", "command": "a", "probe": "/a\r\nb: c"}), "percent-encoded"),
            (node(), json!({"form": "fetch", "entry": "a.js", "command": "a"}), "takes no `command`"),
            (node(), json!({"form": "fetch", "entry": "../a.js"}), "relative path"),
            (node(), json!({"form": "server", "noWeb": true, "command": "a"}), "no other setting"),
            (node(), json!({"form": "server", "noWeb": true, "probe": "/"}), "no other setting"),
            (node(), json!({"form": "fetch", "noWeb": true}), "takes the form server"),
            (node(), json!({"form": "fetch"}), "needs an `entry`"),
            (node(), json!({"form": "asgi", "entry": "a:b"}), "needs a Python kind"),
            (node(), json!({"form": "static"}), "needs `static`"),
            (node(), json!({"form": "static", "static": {"dir": "/etc"}}), "relative path"),
            (managed("java:8"), json!({"form": "server", "command": "a"}), "cannot have the kind java:8"),
            (image("shop:1", Some(ZIP)), json!({"form": "server"}), "takes code only for `static`"),
            (image(NATIVE_IMAGE, None), json!({"form": "server", "command": "a"}), "must be a zip archive"),
        ] {
            let error = App::of(&action(exec, app.clone())).unwrap_err();
            assert!(error.contains(cause), "{app}: {error}");
        }
        let mut protected = action(node(), json!({"form": "fetch", "entry": "a.js"}));
        protected.annotations.set(REQUIRE_WHISK_AUTH, true);
        assert!(App::of(&protected).unwrap_err().contains(REQUIRE_WHISK_AUTH));
    }
}
