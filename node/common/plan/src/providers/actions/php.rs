//! PHP: a function in `index.php`, with the packages of its `vendor` directory or its composer.json.

use protocol::toolchain::Tool;
use serde_json::Value;

use super::{ActionBuild, ActionLanguage, LAUNCHER_DIR};
use crate::{PlanRefusal, shell::quote};

const ENTRY: &str = "index.php";
/// Errors go to the logs once, `$_ENV` is filled, and only the container limits the memory.
const OPTIONS: &str = "-d display_errors=0 -d log_errors=1 -d error_log= -d variables_order=EGPCS -d memory_limit=-1";

pub(crate) const PHP: ActionLanguage = ActionLanguage {
    tool: Tool::Php,
    source_file: ENTRY,
    top_entries: &[ENTRY],
    top_extensions: &[],
    takes_executables: false,
    add_steps,
};

fn add_steps(build: &mut ActionBuild<'_>) -> Result<(), PlanRefusal> {
    let main = build.main(pattern!(r"^[\w\\]+(::\w+)?$"))?;
    build.require_file(ENTRY)?;
    if build.settings.build.is_none() && !build.tree.is_dir("vendor") && requires_packages(build)? {
        install_packages(build);
    }
    build.require_tool(Tool::Php, build.settings.kind_version().unwrap_or("8.1"), "the action is written in PHP");
    build
        .run(format!("php -n -d display_errors=0 -d log_errors=1 -l {ENTRY}"), "a syntax error should fail the update");
    let launcher = format!("{LAUNCHER_DIR}/launcher.php");
    build.write_launcher(&launcher, include_str!("../../../../../launchers/actions/launcher.php"));
    build.write_start_script(&format!("exec php {OPTIONS} {launcher} {}", quote(&main)));
    Ok(())
}

fn install_packages(build: &mut ActionBuild<'_>) {
    let reason = "composer.json requires packages, and the archive has no `vendor`";
    let refusal = quote(
        "error: composer.json requires packages, but the node has no Composer; install it (apt install composer), or \
         run `composer install` and include `vendor`",
    );
    // The output shows only a command's first line.
    build.run(format!("command -v composer ||\n{{ echo {refusal}; exit 1; }}"), reason);
    build.run("composer install --no-dev --no-interaction --no-progress --optimize-autoloader", reason);
}

/// A name without a vendor, such as `php` or `ext-json`, is a part of the platform.
fn requires_packages(build: &ActionBuild<'_>) -> Result<bool, PlanRefusal> {
    let Some(text) = build.tree.configuration("composer.json")? else { return Ok(false) };
    let manifest: Value =
        serde_json::from_str(&text).map_err(|error| format!("composer.json is not valid JSON: {error}"))?;
    Ok(manifest["require"].as_object().is_some_and(|required| required.keys().any(|name| name.contains('/'))))
}
