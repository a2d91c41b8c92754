//! What the image runs when it starts, and the app does not.

use whisp_plan::{
    paths::{file_name, has_extension},
    recipe::{StartCommand, invocation},
};

use super::{Comparison, commands::task, is_among, listed, quoted};

/// Whisp serves the same app or files without them.
const REPLACED_SERVERS: &str = "gunicorn uvicorn hypercorn daphne granian waitress* uwsgi nginx caddy httpd* serve \
                                http-server http.server pm2* streamlit java";
/// Options that concern only the address or the number of processes.
const ADDRESS_OPTIONS: &str = "*port *host *addr *address *bind *listen -p -b -h -H *workers";

pub(super) fn notes(comparison: &Comparison<'_>) -> Vec<String> {
    let commands = comparison.recipe.start(comparison.tree);
    let Some((server, earlier)) = commands.split_last() else { return Vec::new() };
    let mut notes = Vec::new();
    for group in earlier.chunk_by(|one, other| one.script == other.script) {
        // A script may start the server in each of its branches.
        let preparations = group.iter().map(|it| it.text.clone()).filter(|it| task(it) != task(&server.text));
        let missing = preparations.filter(|command| !is_replaced(command) && comparison.lacks(command));
        let (migrations, others): (Vec<String>, Vec<String>) =
            missing.partition(|command| is_among(command, "*migrat* *upgrade*"));
        let flag = if comparison.is_site() { "--build" } else { "--build, or before the server in --command" };
        for (missing, flag) in [(migrations, "--release"), (others, flag)] {
            let origin = origin(comparison, &group[0]);
            notes.extend(listed(missing).map(|missing| {
                format!("{origin} runs {missing} at the start, and this app does not; give it with {flag}")
            }));
        }
    }
    notes.extend(commands.iter().filter_map(|command| of_configuration(comparison, command)));
    notes.extend(of_server(comparison, server));
    notes
}

fn origin(comparison: &Comparison<'_>, command: &StartCommand) -> String {
    let file = comparison.file;
    command.script.as_ref().map_or(file.to_owned(), |script| format!("{file}'s script {script}"))
}

fn is_replaced(command: &str) -> bool {
    let task = task(command);
    let program = task.first().map_or("", |program| file_name(program));
    is_among(program, REPLACED_SERVERS)
        || is_among(program, "flask fastapi manage.py")
            && invocation(command)
                .iter()
                .skip_while(|it| file_name(it) != program)
                .any(|it| is_among(it, "run dev runserver"))
}

/// A replaced server's configuration file may start further processes.
fn of_configuration(comparison: &Comparison<'_>, command: &StartCommand) -> Option<String> {
    let words = Some(invocation(&command.text)).filter(|_| is_replaced(&command.text))?;
    let paths = words.iter().filter_map(|word| word.rsplit('=').next());
    let mut paths = paths.filter(|path| has_extension(path, &["ini"]) || is_among(path, "*conf.py *config.py"));
    let file = paths.find_map(|path| comparison.recipe.project_file(comparison.tree, path))?;
    let text = comparison.tree.read(&file).filter(|_| !comparison.planned.mention(&file))?;
    let options = text.lines().filter_map(|line| line.split_once('='));
    let started =
        options.filter(|(key, _)| is_among(key.trim(), "attach-daemon smart-attach-daemon hook-* exec-* cron"));
    let started = started.map(|(_, command)| command.trim().trim_start_matches("exec:").to_owned());
    let consequence = match listed(started.filter(|command| comparison.lacks(command)).collect()) {
        Some(missing) => format!("it runs {missing}, which need --worker or --release"),
        None => "to use that server, give its command with --command".to_owned(),
    };
    Some(format!(
        "{} configures its server with {file}, which is not applied; {consequence}",
        origin(comparison, command)
    ))
}

fn of_server(comparison: &Comparison<'_>, server: &StartCommand) -> Option<String> {
    let Comparison { plan, planned, .. } = comparison;
    if is_replaced(&server.text) || comparison.is_site() {
        return None;
    }
    let words = invocation(&server.text);
    let (program, arguments) = words.split_first()?;
    let mut options = arguments.iter().filter(|it| it.starts_with('-')).filter_map(|it| it.split('=').next());
    let lacks_option =
        options.any(|it| !is_among(it, ADDRESS_OPTIONS) && !is_among(it, "-- -u -m") && !planned.mention(it));
    let task = task(&server.text);
    let is_same = if is_among(&plan.language, "go rust") && !is_among(program, "*supervisord") {
        // The plan has its own name for the program.
        program == "go" || program == "cargo" || task.iter().skip(1).all(|word| planned.mention(word))
    } else {
        let is_loaded = |name: &String| plan.needed.iter().any(|file| file_name(file) == file_name(name));
        // A framework's build writes such a file, and the plan starts that framework in its own way.
        let is_output =
            |name: &String| name.ends_with("server.js") && plan.command().is_some_and(|it| it.contains("next"));
        !comparison.lacks(&server.text) || task.len() == 1 && (is_loaded(&task[0]) || is_output(&task[0]))
    };
    (!is_same || lacks_option).then(|| {
        let (origin, command) = (origin(comparison, server), quoted(&words.join(" ")));
        format!("{origin} starts {command}, and this app starts differently; --command changes that")
    })
}
