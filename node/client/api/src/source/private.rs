//! Recognizes the files that belong to the user's machine: caches and the state of tools.

use std::path::Path;

use whisp_plan::paths::file_name;

/// The project's copy of the manifest's schema, which the first line of each template's manifest names.
pub const SCHEMA_FILE: &str = ".manifest.schema.json";
const TOOL_STATE: &[&str] = &[
    SCHEMA_FILE,
    ".angular",
    ".astro",
    ".build",
    ".cache",
    ".direnv",
    ".docusaurus",
    ".eslintcache",
    ".expo",
    ".gradle",
    ".history",
    ".idea",
    ".ipynb_checkpoints",
    ".m2/repository",
    ".mypy_cache",
    ".netlify",
    ".next",
    ".nox",
    ".npm",
    ".nuxt",
    ".nx/cache",
    ".nx/workspace-data",
    ".output",
    ".parcel-cache",
    ".pdm-python",
    ".pixi",
    ".pnp.cjs",
    ".pnp.js",
    ".pnp.loader.mjs",
    ".pnpm-store",
    ".pytest_cache",
    ".ruff_cache",
    ".serverless",
    ".svelte-kit",
    ".terraform",
    ".tox",
    ".turbo",
    ".venv",
    ".vercel",
    ".vite",
    ".vitepress/cache",
    ".vitepress/dist",
    ".vscode",
    ".whisp-cache",
    ".whisp-packages",
    ".wrangler",
    ".yarn/cache",
    ".yarn/install-state.gz",
    ".yarn/unplugged",
];

/// Whether `path` holds version control data, or what the host installs or compiles for itself.
pub fn is_never_uploaded(path: &Path) -> bool {
    let names = ["node_modules", "__pycache__", ".git", ".hg", ".jj", ".svn"];
    names.iter().any(|name| path.ends_with(name)) || path.join("pyvenv.cfg").is_file()
}

/// A cache, a local build's output or an editor's file.
pub fn is_tool_state(name: &str) -> bool {
    let base = file_name(name);
    let is_temporary = base.starts_with('.') && [".swp", ".swo", "~"].iter().any(|end| base.ends_with(end));
    is_temporary
        || base.starts_with(".#")
        || base.starts_with("._")
        || TOOL_STATE.iter().any(|it| Path::new(name).ends_with(it))
}
