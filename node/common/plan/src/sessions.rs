//! Makes an app sticky if its sessions or files exist in only one container, or its clients must meet in one.

use protocol::app::Form;

use crate::{
    BuildPlan, FileTree, PlanSettings,
    recipe::{is_data_loss, volume_warning},
};

/// The reason of a plan that is sticky only because of a volume.
pub const STICKY_FOR_FILES: &str = "it keeps data in files";
const EXTENSIONS: [&str; 8] = ["py", "js", "mjs", "cjs", "ts", "go", "rs", "java"];

pub(crate) fn add_stickiness(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) {
    let is_decided = settings.no_sticky || plan.app_mut().sticky;
    if is_decided || plan.is_without_web() || plan.form() == Some(Form::Static) {
        return;
    }
    let sources = tree.sources(&EXTENSIONS);
    let sign = |is_sign: fn(&str) -> bool, meaning: &str| {
        sources.iter().find(|(_, text)| is_sign(text)).map(|(path, _)| format!("{path} {meaning}"))
    };
    let sessions = sign(has_local_sessions, "keeps sessions in the container");
    let has_volume = volume_warning(tree, None, &[]).is_some_and(|warning| is_data_loss(&warning));
    let volume = has_volume.then(|| STICKY_FOR_FILES.to_owned());
    if let Some(reason) = sessions.or_else(|| sign(serves_websockets, "serves WebSockets")).or(volume) {
        plan.app_mut().sticky = true;
        plan.reasons.push(reason);
    }
}

fn serves_websockets(source: &str) -> bool {
    let server = pattern!(
        r#"(?x)\bWebSocket\.?Server\b | \bws["')]*\.Server\b | ["'](?:express-ws|@fastify/websocket|sockjs)["']
        | @\w+\.websocket\( | \bWebSocketHandler\b | \bWebSocketResponse\( | \bflask_sock\b | \bInMemoryChannelLayer\b
        | \bwebsocket\.(?:Upgrader|Accept|Handler)\b | \bWebSocketUpgrade\b"#
    );
    server.is_match(source)
}

fn has_local_sessions(source: &str) -> bool {
    let middleware = pattern!(r#"(?:require\(|from )["'](?:express-session|@fastify/session)["']"#);
    let has_default_store =
        middleware.is_match(source) && source.contains("secret") && !pattern!(r"\bstore\b").is_match(source);
    let local_store = pattern!(r#"["'](?:memorystore|session-file-store)["']|SESSION_TYPE\W+filesystem"#);
    let random_key = pattern!(r"(?i)secret_key\W+(?:os\.urandom|secrets\.token_|get_random_secret_key)");
    has_default_store || local_store.is_match(source) || random_key.is_match(source)
}
