//! Asks the host to install and compile an action's code. `build/need.rs` decides whether there is anything to do.

mod need;

use std::io::IsTerminal;

use serde::{Deserialize, Serialize};

pub use self::need::Need;
use crate::{Client, Error, Method, Reply, Route, output};

/// The annotation that names a build command.
pub const BUILD_ANNOTATION: &str = "whisp-build";
/// The annotation that a host gives a built action.
pub const BUILT_ANNOTATION: &str = "whisp-built";

/// Sends `body` to `route`, that of an action, with a build if the code needs one. The output of a failed build goes
/// to stderr.
///
/// # Errors
/// As [`Client::put`]. A failed build of [`Need::Dependencies`] only adds to `warnings`.
pub fn put(
    client: &Client,
    route: &Route,
    body: &impl Serialize,
    need: Need,
    warnings: &mut Vec<String>,
) -> Result<Reply, Error> {
    if need == Need::Nothing {
        return client.put(route, body);
    }
    match (obstacle(client)?, need) {
        (Some(reason), Need::Compilation) => return Err(Error::Failed(reason)),
        (Some(_), _) => return client.put(route, body),
        (None, _) => {}
    }
    let name = percent_encoding::percent_decode_str(route.path().rsplit('/').next().unwrap_or_default());
    let name = output::clean(&name.decode_utf8_lossy()).into_owned();
    if std::io::stderr().is_terminal() {
        output::stderr_line(&format!("building {name}"));
    }
    let reply = client.put_unchecked(&route.clone().query("build", true), body)?;
    let lines = reply.json::<Failure>().ok().filter(|_| !reply.is_success()).map(|failure| failure.output);
    lines.iter().flatten().for_each(|line| output::stderr_line(&format!("  {}", output::clean(line))));
    if need == Need::Compilation || !matches!(reply.status, 400 | 429 | 503) {
        return reply.success();
    }
    // If the request itself is at fault, this one fails too.
    let stored = client.put(route, body)?;
    let cause = reply.error();
    warnings.push(format!("{name} was stored without its dependencies, which each node will try to install. {cause}"));
    Ok(stored)
}

#[derive(Deserialize)]
struct Failure {
    output: Vec<String>,
}

/// Why the host cannot build, if so. OpenWhisk and older nodes would ignore `build=true` and store the source.
///
/// # Errors
/// If the host does not answer.
pub fn obstacle(client: &Client) -> Result<Option<String>, Error> {
    #[derive(Deserialize)]
    struct Builds {
        reason: Option<String>,
    }
    let reply = client.send(Method::GET, &Route::new(["namespaces", crate::DEFAULT_NAMESPACE, "builds"]), None)?;
    if matches!(reply.status, 400 | 404 | 405) {
        return Ok(Some("The host cannot build code. Upgrade it, or upload code that is already built.".to_owned()));
    }
    Ok(reply.success()?.json::<Builds>()?.reason.map(|reason| output::clean(&reason).into_owned()))
}
