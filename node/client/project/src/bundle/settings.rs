//! What a user may say about how an app runs. Detection fills in the rest.

use std::path::Path;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use protocol::app::Form;
use whisp_client::platform;
use whisp_plan::{PlanSettings, paths::INDEX};

use super::processes::ProcessFlags;

const FORMS: [Form; 6] = [Form::Server, Form::Fetch, Form::Asgi, Form::Wsgi, Form::Lambda, Form::Static];
const HEADING: &str = "How it runs (detected unless given)";

/// The flags of `whisp app deploy`. A manifest has keys of the same names.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Settings {
    /// Shell command that starts a server, which should listen on $PORT
    #[arg(long, value_name = "CMD", help_heading = HEADING)]
    pub command: Option<String>,
    /// Run no server, only workers and tasks
    #[arg(long, conflicts_with_all = ["command", "form"], help_heading = HEADING)]
    pub no_web: bool,
    /// OCI image of a server, instead of a folder
    #[arg(long, value_name = "REF", conflicts_with_all = ["kind", "entry", "build"], help_heading = HEADING)]
    pub image: Option<String>,
    /// What kind of program the app is
    #[arg(long, help_heading = HEADING)]
    #[arg(value_parser = PossibleValuesParser::new(FORMS.map(Form::as_str)).try_map(|name| form(&name).ok_or("unknown form")))]
    pub form: Option<Form>,
    /// What to load: src/index.ts (fetch), main:app (ASGI, WSGI), index.handler (Lambda) or ./cmd/api (Go)
    #[arg(long, help_heading = HEADING)]
    pub entry: Option<String>,
    /// Language or runtime: nodejs, python, go, java, rust, native, or a version such as nodejs:20
    #[arg(long, help_heading = HEADING)]
    pub kind: Option<String>,
    /// Where the server listens if it ignores $PORT
    #[arg(long, help_heading = HEADING)]
    pub port: Option<u16>,
    /// Path that must answer below 400 before a new container gets requests
    #[arg(long, value_name = "PATH", help_heading = HEADING)]
    pub probe: Option<String>,
    /// Send all requests to one node, for sessions in memory
    #[arg(long, overrides_with = "no_sticky", help_heading = HEADING)]
    pub sticky: bool,
    /// Spread requests over the nodes, even for Socket.IO
    #[arg(long, help_heading = HEADING)]
    pub no_sticky: bool,
    /// Directory inside the app's folder whose files the nodes serve themselves
    #[arg(long = "static", value_name = "DIR", help_heading = HEADING)]
    pub files: Option<String>,
    /// Answer pages that do not exist with index.html, or with FILE
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = INDEX)]
    #[arg(overrides_with = "no_spa", help_heading = HEADING)]
    pub spa: Option<String>,
    /// Answer pages that do not exist with 404
    #[arg(long, help_heading = HEADING)]
    pub no_spa: bool,
    /// Shell command that builds the app on the host, after its dependencies are installed
    #[arg(long, value_name = "CMD", overrides_with = "no_build", help_heading = HEADING)]
    pub build: Option<String>,
    /// Do not run the project's own build, such as the `build` script of package.json
    #[arg(long, help_heading = HEADING)]
    pub no_build: bool,
    /// Accept that the app's SQLite files and volumes are lost whenever a container stops
    #[arg(long, help_heading = HEADING)]
    pub temporary_data: bool,
    /// Only a manifest lists them.
    #[arg(skip)]
    pub programs: Vec<String>,
    #[command(flatten)]
    pub processes: ProcessFlags,
}

impl Settings {
    pub fn for_plan(&self, build_secrets: Vec<String>) -> PlanSettings {
        let Self {
            command,
            no_web,
            image: _,
            form,
            entry,
            kind,
            port,
            probe,
            sticky,
            no_sticky,
            files,
            spa,
            no_spa,
            build,
            no_build,
            temporary_data: _,
            programs,
            processes,
        } = self.clone();
        let [entry, files, spa] = [entry, files, spa].map(|path| path.map(|path| platform::slashed(Path::new(&path))));
        PlanSettings {
            kind,
            form,
            command,
            no_web,
            entry,
            port,
            probe,
            sticky,
            no_sticky,
            files,
            spa,
            no_spa,
            build,
            no_build,
            release: processes.release,
            no_release: processes.no_release,
            workers: processes.workers.into_iter().collect(),
            no_workers: processes.no_workers.into_iter().collect(),
            programs,
            build_secrets,
            ..PlanSettings::default()
        }
    }
}

pub(crate) fn form(name: &str) -> Option<Form> {
    FORMS.into_iter().find(|form| form.as_str().eq_ignore_ascii_case(name))
}
