//! What `gunicorn.conf.py` does to an app. The launchers of ASGI and WSGI do not read it.

use protocol::app::Form;

use super::{Declarations, Omission, exclusion};
use crate::shell;

const FILE: &str = "gunicorn.conf.py";

/// Addresses, workers, timeouts and logs are the node's to decide, so they do not count.
pub(super) fn omission(declarations: &Declarations<'_>) -> Option<Omission> {
    let app = declarations.plan.app.as_ref().filter(|app| matches!(app.form, Form::Wsgi | Form::Asgi))?;
    let text = declarations.project.read(FILE).filter(|_| !(declarations.is_excluded)(FILE))?;
    let entry = app.entry.as_deref()?;
    let other_app = pattern!(r#"(?m)^(wsgi_app)\s*=\s*["'](.+?)["']"#).captures(&text).filter(|it| &it[2] != entry);
    let setting = other_app.or_else(|| {
        pattern!(r"(?m)^(raw_env|os\.environ)(?:\s*=\s*\[\s*[^\s\]]|\[.*\]\s*=[^=]|\.setdefault)").captures(&text)
    });
    let name = setting.map(|found| found[1].to_owned()).or_else(|| hook_with_effect(&text))?;
    let command = shell::quote(&format!("gunicorn -b :$PORT {}", shell::quote(entry)));
    Some(Omission::always(format!(
        "`{name}` in {FILE} would have no effect, because Whisp starts the app itself; start gunicorn with --command \
         {command}. {}",
        exclusion(FILE)
    )))
}

/// The first hook of a start or a request that does more than log.
fn hook_with_effect(text: &str) -> Option<String> {
    let hook = pattern!(
        r"(?m)^def (on_starting|when_ready|pre_fork|post_fork|post_worker_init|pre_request|post_request)\(.*?\).*?:(.*(?:\n(?:[ \t].*|\r?$))*)"
    );
    let is_idle = pattern!(r#"^\s*(?:$|#|pass\b|print\(|\w+\.log\.|["'])"#);
    let found = hook.captures_iter(text).find(|found| !found[2].lines().all(|line| is_idle.is_match(line)))?;
    Some(found[1].to_owned())
}
