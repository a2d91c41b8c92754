//! Makes an app sticky if its sessions are valid in only one container.

use protocol::app::Form;

use crate::{BuildPlan, FileTree, PlanSettings};

const EXTENSIONS: [&str; 5] = ["py", "js", "mjs", "cjs", "ts"];

pub(crate) fn add_stickiness(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) {
    if settings.no_sticky || plan.is_without_web() || plan.form() == Some(Form::Static) {
        return;
    }
    let sources = tree.sources(&EXTENSIONS);
    if let Some((path, _)) = sources.iter().find(|(_, text)| has_local_sessions(text)) {
        plan.app_mut().sticky = true;
        plan.reasons.push(format!("{path} keeps sessions in the container"));
    }
}

fn has_local_sessions(source: &str) -> bool {
    let middleware = pattern!(r#"(?:require\(|from )["'](?:express-session|@fastify/session)["']"#);
    let has_default_store =
        middleware.is_match(source) && source.contains("secret") && !pattern!(r"\bstore\b").is_match(source);
    let local_store = pattern!(r#"["'](?:memorystore|session-file-store)["']|SESSION_TYPE\W+filesystem"#);
    let random_key = pattern!(r"(?i)secret_key\W+(?:os\.urandom|secrets\.token_|get_random_secret_key)");
    has_default_store || local_store.is_match(source) || random_key.is_match(source)
}
