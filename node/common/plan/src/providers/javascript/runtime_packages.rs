//! Finds the development dependencies that a server needs in its container.

use std::collections::BTreeSet;

use super::{
    project::Project,
    scripts::ProgramCall,
    source::{find_module, imports, package_of},
};
use crate::paths::{join, parent, resolve};

/// Of the files whose imports are followed.
const MAX_MODULES: usize = 500;
const SYSTEM_PROGRAMS: [&str; 22] = [
    "node", "npx", "bunx", "sh", "bash", "env", "exec", "export", "set", "echo", "true", "test", "[", "if", "fi",
    "sleep", "mkdir", "cp", "mv", "rm", "touch", "cat",
];
/// Programs whose package has another name.
const PACKAGES: [(&str, &str); 7] = [
    ("remix-serve", "@remix-run/serve"),
    ("react-router-serve", "@react-router/serve"),
    ("fastify", "fastify-cli"),
    ("sequelize", "sequelize-cli"),
    ("dotenv", "dotenv-cli"),
    ("sirv", "sirv-cli"),
    ("pm2-runtime", "pm2"),
];
/// Programs that load plugins, presets or types.
const EXTENSIBLE: [&str; 6] = ["ts-node", "ts-node-dev", "nodemon", "nuxt", "vite", "gatsby"];

pub(super) enum RuntimePackages {
    /// The server runs a development tool, which may load any other.
    All,
    /// The server's code imports these.
    Imported(BTreeSet<String>),
}

/// `calls` are those of the app's commands, and `entries` are further modules that the server loads.
pub(super) fn find(project: &Project, calls: &[ProgramCall], entries: &[String]) -> RuntimePackages {
    let is_production = |name: &str| project.packages().any(|package| package.needs(name));
    let is_development = |name: &str| project.packages().any(|package| package.uses(name) && !package.needs(name));
    let mut modules = entries.to_vec();
    let mut imported = BTreeSet::new();
    for call in calls {
        let program = call.program.as_str();
        let package = PACKAGES.iter().find(|(name, _)| *name == program).map_or(program, |(_, package)| package);
        let is_provided = call.is_manager()
            || SYSTEM_PROGRAMS.contains(&program)
            || program.ends_with(".sh")
            || is_production(package);
        let mut words = call.arguments.iter().flat_map(|word| word.split(['=', ' ']));
        let tool = words.find(|word| is_development(package_of(word.rsplit("node_modules/").next().unwrap_or(word))));
        if !is_provided
            || tool.is_some()
            || EXTENSIBLE.contains(&program)
            || call.is_compiler()
            || call.is_development_server()
        {
            return RuntimePackages::All;
        }
        imported.insert(package.to_owned());
        for word in &call.arguments {
            // The imports of a build's output are those of its source.
            let built = pattern!(r"^(?:\./)?(?:dist|build|out|lib)/");
            modules.extend(
                ["$0", "", "src/", "server/"]
                    .iter()
                    .filter_map(|source| resolve(&call.dir, &built.replace(word, *source))),
            );
        }
        if project.uses(program) {
            modules.push(join(&call.dir, &format!("{program}.config")));
            imported.extend(
                project.tree.has(&join(&call.dir, &format!("{program}.config.ts"))).then(|| "typescript".to_owned()),
            );
        }
    }
    imported.extend(imported_packages(project, modules));
    imported.retain(|name| is_development(name));
    RuntimePackages::Imported(imported)
}

fn imported_packages(project: &Project, mut modules: Vec<String>) -> BTreeSet<String> {
    let mut visited = BTreeSet::new();
    let mut packages = BTreeSet::new();
    while let Some(module) = modules.pop().filter(|_| visited.len() < MAX_MODULES) {
        let Some(file) = find_module(&project.tree, &module).filter(|file| visited.insert(file.clone())) else {
            continue;
        };
        for specifier in imports(&project.tree.read(&file).unwrap_or_default()) {
            if specifier.starts_with('.') {
                modules.extend(resolve(parent(&file), &specifier));
            } else {
                packages.insert(package_of(&specifier).to_owned());
            }
        }
    }
    packages
}
