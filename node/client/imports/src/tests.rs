//! What is uploaded for a function, in projects on disk.

mod javascript;
mod python;

use std::fs;

use serde_json::Value;
use whisp_plan::FunctionLayout;

use super::*;

/// A Git repository. `files` has a line `NAME: TEXT` for each, in which `\n` is a line break.
struct Project(tempfile::TempDir);

impl Project {
    fn new(files: &str) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        fs::create_dir(project.path(".git")).unwrap();
        project.write(files);
        project
    }

    fn write(&self, files: &str) {
        for line in files.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (name, text) = line.split_once(':').unwrap();
            fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
            fs::write(self.path(name), text.trim().replace("\\n", "\n")).unwrap();
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        dunce::canonicalize(self.0.path()).unwrap().join(name)
    }

    fn try_resolve(&self, function: &str) -> Result<Resolution, String> {
        let (path, base) = (self.path(function), self.path(""));
        let is_python = function.ends_with(".py") || path.join("__main__.py").exists();
        let kind = if is_python { "python:default" } else { "nodejs:default" };
        Resolver::default().resolve(FunctionSource { path: &path, kind, main: None, entry: None, base: &base })
    }

    fn resolve(&self, function: &str) -> Resolution {
        self.try_resolve(function).unwrap()
    }

    /// The names in the upload, without those that every upload has. It must cause no warning.
    #[track_caller]
    fn uploaded(&self, function: &str) -> String {
        let Resolution { upload, warnings, .. } = self.resolve(function);
        assert_eq!(warnings, [""; 0]);
        let is_generated = |name: &str| {
            [FunctionLayout::FILE, "__main__.py", "package.json"].contains(&name) || name.starts_with("whisp-entry.")
        };
        let names = upload.into_iter().flat_map(|upload| upload.files.into_keys());
        Vec::from_iter(names.filter(|name| !is_generated(name))).join(" ")
    }

    #[track_caller]
    fn json_in_upload(&self, function: &str, name: &str) -> Value {
        match &self.resolve(function).upload.unwrap().files[name] {
            UploadedFile::Text(text) => serde_json::from_str(text).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn layout(&self, function: &str) -> Value {
        self.json_in_upload(function, FunctionLayout::FILE)
    }
}

#[test]
fn a_function_that_needs_nothing_from_its_project_has_no_upload() {
    let project = Project::new(
        r#"package.json: {"dependencies": {"zod": "3"}}
        requirements.txt: httpx
        a.js: require('fs'); require('node:test'); require('openwhisk'); require('@whisp/state'); require('@whisp/functions')
        b.ts: import { state } from '@whisp/state'; import type { T } from './types'; import { Z } from 'zod'; let z: Z = state
        types.ts: export type T = 1
        c.py: import json, requests, whisp_state, whisp_functions
        own/package.json: {"dependencies": {"ms": "2"}}
        own/index.js: require('ms'); require('./near')
        own/near.js:
        py/__main__.py: import near, attrs
        py/near.py:
        py/requirements.txt: attrs"#,
    );
    for function in ["a.js", "b.ts", "c.py", "own", "py"] {
        let resolution = project.resolve(function);
        assert!(resolution.upload.is_none() && resolution.warnings.is_empty(), "{function}: {resolution:?}");
    }
}

#[test]
fn an_unresolved_import_is_named_and_watched_unless_it_is_optional() {
    let project = Project::new(
        r"f/a.js: \nrequire('./gone');\nfunction main() { require('left-pad') }\ntry { require('maybe') } catch {}
        f/a.py: def main():\n  import gone\ntry:\n  import maybe\nexcept ImportError:\n  pass",
    );
    let Resolution { warnings, watched, .. } = project.resolve("f/a.js");
    assert_eq!(warnings[0], "f/a.js:2: the import `./gone` is not a file of the project");
    assert!(warnings.len() == 2 && warnings[1].starts_with("f/a.js:3: the import `left-pad`"), "{warnings:?}");
    assert!(watched.contains(&project.path("f/gone.ts")) && watched.contains(&project.path("package.json")));

    let Resolution { warnings, watched, .. } = project.resolve("f/a.py");
    assert!(warnings.len() == 1 && warnings[0].starts_with("f/a.py:2: the import `gone`"), "{warnings:?}");
    assert!(watched.contains(&project.path("f/gone.py")) && watched.contains(&project.path("requirements.txt")));
}

#[test]
fn warnings_are_limited() {
    let imports: String = (0..25).map(|number| format!("require('./{number}');")).collect();
    let warnings = Project::new(&format!("a.js: {imports}")).resolve("a.js").warnings;
    assert_eq!(warnings[10..], ["a.js: 15 more imports cannot be resolved"]);
}

#[test]
fn a_project_ends_at_its_repository() {
    let project = Project::new(
        r#"package.json: {"dependencies": {"zod": "3"}}
        inner/.git: gitdir
        inner/a.js: require('zod')"#,
    );
    let resolution = project.resolve("inner/a.js");
    assert!(resolution.upload.is_none() && resolution.warnings.len() == 1, "{resolution:?}");
}
