//! Names the files that tell other platforms how to build or start a project.

use crate::{BuildPlan, FileTree};

const USE_FLAGS: &str = "if the app needs its commands or variables, give them with --build, --command and --env";
const USE_IMAGE: &str = "if the app needs system packages that the nodes lack, deploy an image with --image";

/// Each with what replaces it.
const FILES: [(&str, &str); 9] = [
    ("railpack.json", USE_FLAGS),
    ("railway.json", USE_FLAGS),
    ("railway.toml", USE_FLAGS),
    ("nixpacks.toml", USE_FLAGS),
    ("heroku.yml", USE_FLAGS),
    ("render.yaml", USE_FLAGS),
    ("fly.toml", USE_FLAGS),
    ("Aptfile", USE_IMAGE),
    (".buildpacks", USE_IMAGE),
];

pub(crate) fn name_unread_files(tree: &FileTree, plan: &mut BuildPlan) {
    let present = FILES.into_iter().filter(|(file, _)| tree.has(file));
    plan.warnings.extend(present.map(|(file, advice)| format!("{file} is not read; {advice}")));
}
