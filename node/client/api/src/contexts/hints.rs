//! Keeps a user of several contexts from acting on the wrong one: a suggested command names the selected context, and a
//! success or error names a context that the command line does not.

use std::sync::OnceLock;

use super::{DEFAULT, active, find};

/// Says whether the command with these words, after the program's name, takes `--context`.
pub type TakesContext = fn(&[&str]) -> bool;

static TAKES_CONTEXT: OnceLock<TakesContext> = OnceLock::new();
static CONTEXT: OnceLock<String> = OnceLock::new();
static STAGE: OnceLock<String> = OnceLock::new();
/// The key of the command's first client. A flag or a variable may have replaced the context's.
static USED_KEY: OnceLock<String> = OnceLock::new();

pub fn set_grammar(takes_context: TakesContext) {
    TAKES_CONTEXT.get_or_init(|| takes_context);
}

pub fn note_context(name: &str) {
    CONTEXT.get_or_init(|| name.to_owned());
}

pub fn note_stage(name: &str) {
    STAGE.get_or_init(|| name.to_owned());
}

pub(crate) fn note_key(key: &str) {
    USED_KEY.get_or_init(|| key.to_owned());
}

/// `message` with the selected stage or context in the commands that it quotes.
pub(crate) fn with_context(message: &str) -> String {
    let mut message = message.to_owned();
    if let Some(stage) = STAGE.get() {
        message = add_flag(&message, &format!("--stage {stage}"), |words| {
            matches!(words, ["deploy" | "rollback" | "undeploy", ..])
        });
    }
    if let Some((context, takes_context)) = CONTEXT.get().zip(TAKES_CONTEXT.get()) {
        message = add_flag(&message, &format!("--context {context}"), *takes_context);
    }
    message
}

/// The named context whose key the command has used, unless the command line selects it.
pub(crate) fn implicit_context() -> Option<String> {
    let key = USED_KEY.get().filter(|_| CONTEXT.get().is_none())?;
    let name = active(None).ok()?.filter(|name| name != DEFAULT)?;
    let is_used = find(&name).ok()??.get("AUTH") == Some(key.as_str());
    is_used.then_some(name)
}

fn add_flag(message: &str, flag: &str, takes_flag: fn(&[&str]) -> bool) -> String {
    let mut parts: Vec<String> = message.split('`').map(str::to_owned).collect();
    for part in parts.iter_mut().skip(1) {
        let Some(command) = part.strip_prefix("whisp ") else { continue };
        let words: Vec<&str> = command.split(' ').collect();
        if !words.contains(&"--context") && !words.contains(&"--stage") && takes_flag(&words) {
            let end = part.find(" -- ").unwrap_or(part.len());
            part.insert_str(end, &format!(" {flag}"));
        }
    }
    parts.join("`")
}

#[cfg(test)]
mod tests {
    use super::add_flag;

    #[test]
    fn a_suggested_deployment_keeps_its_stage() {
        super::note_stage("live");
        assert_eq!(super::with_context("`whisp deploy --prune`"), "`whisp deploy --prune --stage live`");
    }

    #[test]
    fn only_commands_that_take_the_flag_get_it() {
        let hinted =
            add_flag("run `whisp app run a -- ls` or `whisp status`", "--context live", |words| words[0] == "app");
        assert_eq!(hinted, "run `whisp app run a --context live -- ls` or `whisp status`");
    }
}
