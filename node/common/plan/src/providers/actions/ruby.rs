//! Ruby: a method in `main.rb`, with the gems of a Gemfile.

use protocol::toolchain::Tool;

use super::{ActionBuild, ActionLanguage, LAUNCHER_DIR};
use crate::{PlanRefusal, shell::quote};

const ENTRY: &str = "main.rb";
const BUNDLER_ENV: [(&str, &str); 2] = [("BUNDLE_PATH", "vendor/bundle"), ("BUNDLE_WITHOUT", "development:test")];
/// Every Ruby has Bundler, but Debian's has no program named `bundle`.
const BUNDLE: &str = r#"ruby -e 'load Gem.bin_path("bundler", "bundle")'"#;

pub(crate) const RUBY: ActionLanguage = ActionLanguage {
    tool: Tool::Ruby,
    source_file: ENTRY,
    top_entries: &[ENTRY],
    top_extensions: &[],
    takes_executables: false,
    add_steps,
};

fn add_steps(build: &mut ActionBuild<'_>) -> Result<(), PlanRefusal> {
    let main = build.main(pattern!(r"^\w+[?!]?$"))?;
    build.require_file(ENTRY)?;
    build.require_tool(Tool::Ruby, build.settings.kind_version().unwrap_or("2.5"), "the action is written in Ruby");
    build.run(format!("ruby -c {ENTRY}"), "a syntax error should fail the update");
    if build.tree.has("Gemfile") {
        let variables = BUNDLER_ENV.map(|(name, value)| (name.to_owned(), value.to_owned()));
        build.plan.build_env.extend(variables.clone());
        build.plan.run_env.extend(variables);
        if build.tree.is_dir("vendor/cache") {
            build.run(format!("{BUNDLE} install --local"), "vendor/cache has the Gemfile's gems");
        } else {
            build.run(format!("{BUNDLE} install"), "the action has a Gemfile");
        }
    }
    let launcher = format!("{LAUNCHER_DIR}/launcher.rb");
    build.write_launcher(&launcher, include_str!("../../../../../launchers/actions/launcher.rb"));
    build.write_start_script(&format!("exec ruby -E UTF-8 {launcher} {}", quote(&main)));
    Ok(())
}
