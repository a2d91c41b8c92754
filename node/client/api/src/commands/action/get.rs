//! `whisp action get`.

use std::{
    fs::{self, File},
    io::ErrorKind,
    path::{self, PathBuf},
};

use protocol::annotations::WEB_EXPORT;
use serde_json::json;

use crate::{
    Collection, Connection, Error, LargeCode, Name, Reply, Route,
    build::BUILT_ANNOTATION,
    commands::{
        api::closed_actions,
        entity::{Entity, Target},
        summary,
    },
    output::{self, bold},
    platform, source,
};

#[derive(Debug, clap::Args)]
pub struct Get {
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    /// Print only this field, such as limits or parameters
    field: Option<String>,
    /// Print the description and parameters; * marks a bound parameter and ** a final one
    #[arg(short, long)]
    summary: bool,
    /// Print the action's URL
    #[arg(short = 'r', long)]
    url: bool,
    /// Save the code in a new file named after the action
    #[arg(long)]
    save: bool,
    /// Save the code in this new file
    #[arg(long, value_name = "FILE")]
    save_as: Option<PathBuf>,
    /// Get this version, such as 0.0.3, or this revision, such as r1234
    #[arg(long, value_name = "VERSION", conflicts_with = "url")]
    version: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl Get {
    pub fn run(self) -> Result<(), Error> {
        let target = Target::new(&self.connection, Collection::Actions, &self.name)?;
        let field = target.field(self.field.as_deref())?;
        let route = target.name.route(Collection::Actions);
        let route = self.version.iter().fold(route, |route, version| route.query("version", version));
        let get = |code: bool| {
            LargeCode(&target.client).get(&route.clone().query("code", code)).map_err(target.unable("get"))
        };
        if self.url {
            print_url(&target)
        } else if self.summary && !target.json {
            let action: Entity = get(false)?.json()?;
            summary::print("action", &action.full_name(), &action)
        } else if self.save || self.save_as.is_some() {
            save(&target, &get(true)?, self.save_as)
        } else {
            target.show(&get(false)?, field)
        }
    }
}

fn print_url(target: &Target) -> Result<(), Error> {
    let action: Entity = target.get()?.json()?;
    // An action that is reached through a binding reports the namespace of the original package.
    let namespace = match (target.name.namespace.as_str(), &target.name.package) {
        (crate::DEFAULT_NAMESPACE, Some(_)) => target.client.namespace()?,
        (crate::DEFAULT_NAMESPACE, None) => action.namespace.clone(),
        (namespace, _) => namespace.to_owned(),
    };
    let name = Name { namespace, ..target.name.clone() };
    let route = if action.annotation::<bool>(WEB_EXPORT) == Some(true) {
        require_open(target, &action)?;
        Route::new(["web", &name.namespace, name.package.as_deref().unwrap_or("default"), &name.entity])
    } else {
        name.route(Collection::Actions)
    };
    let url = target.client.url(&route);
    if target.json {
        return output::json(&json!({ "url": url }));
    }
    output::ok(format_args!("got action {}", bold(&name.entity)))?;
    output::line(&url)
}

/// `wsk` prints the URL in any case.
fn require_open(target: &Target, action: &Entity) -> Result<(), Error> {
    if crate::platform::is_wsk() {
        return Ok(());
    }
    let name = format!("/{}/{}", action.namespace, action.name);
    closed_actions(&target.client)?.into_iter().find(|closed| closed.action == name).map_or(Ok(()), |closed| {
        Err(Error::Failed(format!(
            "the policy of the API {0} closes the own URL of {name}; `whisp api list {0}` shows the API's URLs",
            closed.api
        )))
    })
}

fn save(target: &Target, action: &Reply, path: Option<PathBuf>) -> Result<(), Error> {
    let action: Entity = action.json()?;
    let (exec, is_built) = (&action.exec, action.annotations.iter().any(|pair| pair.key == BUILT_ANNOTATION));
    let code = match (exec.kind.as_str(), &exec.code) {
        ("sequence", _) => return Err(Error::Usage("Cannot save action sequences".to_owned())),
        ("blackbox", None) => return Err(Error::Usage("Cannot save Docker images".to_owned())),
        (_, code) => code.as_deref().unwrap_or_default(),
    };
    let (bytes, extension) = source::unpack(&exec.kind, code, exec.binary)?;
    let extension = if is_built && !exec.binary { ".ts" } else { &extension };
    if cfg!(windows) && path.is_none() && platform::is_device_name(&target.name.entity) {
        return Err(Error::Usage("Windows reserves the action's name; choose a file with --save-as".to_owned()));
    }
    // The file name comes from the command line, so that a host cannot choose where to write.
    let path = path.unwrap_or_else(|| format!("{}{extension}", target.name.entity).into());
    let failed = |error: std::io::Error| {
        Error::Usage(match error.kind() {
            ErrorKind::AlreadyExists => {
                format!("The file '{}' already exists; choose another with --save-as", path.display())
            }
            _ => format!("Cannot create file '{}': {error}", path.display()),
        })
    };
    if let Err(error) = LargeCode(&target.client).save(&bytes, File::create_new(&path).map_err(failed)?) {
        // A partial file would pass for the action's code.
        let _ = fs::remove_file(&path);
        return Err(error);
    }
    let path = path::absolute(&path).map_err(failed)?.display().to_string();
    if target.json {
        return output::json(&json!({ "path": path }));
    }
    output::ok(format_args!("saved action code to {}", bold(&path)))
}
