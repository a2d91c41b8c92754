//! Angular and Nx, whose build targets in `angular.json` and `project.json` say what is written, and where.

use serde_json::Value;

use super::{
    LANGUAGE,
    detect::{Candidate, CandidateSearch},
    framework::serve_below,
    project::{Package, Project, jsonc},
    scripts::{self, ProgramCall},
    steps::in_directory,
};
use crate::{
    BuildPlan, PlanRefusal,
    paths::{INDEX, file_name, join, parent},
    shell::{quote, quote_path},
};

struct BuildTarget {
    file: String,
    /// The name of its project.
    name: String,
    program: &'static str,
    definition: Value,
}

pub(super) fn find(project: &Project, package: &Package) -> CandidateSearch {
    let calls = ["build", "start"].map(|script| scripts::calls_of(project, package, script)).concat();
    let mut targets = read(project, package)?;
    let is_named = |target: &BuildTarget| {
        calls.iter().any(|call| call.has(&target.name) || call.option(&["--project"]) == Some(&target.name))
    };
    targets.sort_by_key(|target| !is_named(target));
    let build = calls.iter().find(|call| matches!(call.program.as_str(), "ng" | "nx") && call.has("build"));
    let mut apps = targets.iter().filter_map(|target| Some((&target.name, target.candidate(package, build)?)));
    let Some((name, mut found)) = apps.next() else { return Ok(None) };
    for (other, _) in apps {
        found
            .plan
            .warnings
            .push(format!("{name} is deployed, and {other} is not; choose with --build, and --static or --command"));
    }
    Ok(Some(found))
}

fn read(project: &Project, package: &Package) -> Result<Vec<BuildTarget>, PlanRefusal> {
    let tree = &project.tree;
    let mut targets = Vec::new();
    let mut add = |file: &str, name: &str, program, described: &Value| {
        let definition = described.get("architect").unwrap_or(&described["targets"])["build"].clone();
        if described["projectType"] != "library" {
            targets.push(BuildTarget { file: file.to_owned(), name: name.to_owned(), program, definition });
        }
    };
    let file = package.path("angular.json");
    for (name, described) in jsonc(tree, &file)?["projects"].as_object().into_iter().flatten() {
        add(&file, name, "ng", described);
    }
    if package.dir == "." && tree.has("nx.json") {
        for file in tree.find(3, &[], |file| file_name(file) == "project.json") {
            let described = jsonc(tree, &file)?;
            add(&file, described["name"].as_str().unwrap_or(file_name(parent(&file))), "nx", &described);
        }
    }
    Ok(targets)
}

impl BuildTarget {
    fn option(&self, name: &str) -> &Value {
        let configuration = self.definition["defaultConfiguration"].as_str().unwrap_or_default();
        self.definition["configurations"][configuration].get(name).unwrap_or(&self.definition["options"][name])
    }

    /// `None` if the builder is unknown. `call` is the one in the package's `build` script.
    fn candidate(&self, package: &Package, call: Option<&ProgramCall>) -> Option<Candidate> {
        let builder = self.definition["builder"].as_str().or(self.definition["executor"].as_str())?;
        let output = self.option("outputPath");
        let dir = call.and_then(|call| call.option(&["--output-path"])).or(output.as_str()).or(output["base"].as_str());
        let dir = dir.map_or_else(|| format!("dist/{}", self.name), str::to_owned);
        let reason = format!("{} builds {}", self.file, self.name);
        let server = |program: &str, file: &str| {
            Candidate::server(&package.dir, &format!("{program} {}", quote_path(&join(&dir, file))), &reason)
        };
        let site = |subdirectory: &str| {
            Candidate::new(&package.dir, BuildPlan::site(LANGUAGE, &package.path(&join(&dir, subdirectory)), &reason))
        };
        let has_server = self.option("ssr")["entry"].is_string() && self.option("outputMode") != "static";
        let mut found = match builder.split_once(':')? {
            (_, "application") if has_server => {
                server("node", &join(output["server"].as_str().unwrap_or("server"), "server.mjs"))
            }
            (_, "application") => site(output["browser"].as_str().unwrap_or("browser")),
            ("@nx/next" | "@nrwl/next", _) => server("next start", "."),
            _ if self.option("platform") == "node" || self.option("target") == "node" => server("node", "main.js"),
            (_, "browser" | "browser-esbuild" | "webpack-browser" | "webpack") | ("@nx/vite", _) => site("."),
            _ => return None,
        };
        if let Some(files) = &mut found.plan.app_mut().files {
            files.fallback = Some(INDEX.to_owned());
        }
        if let Some(base) = call.and_then(|call| call.option(&["--base-href"])).or(self.option("baseHref").as_str()) {
            serve_below(&mut found, base);
        }
        found.default_build =
            Some(in_directory(&package.dir, &format!("{} build {}", self.program, quote(&self.name))));
        Some(found)
    }
}
