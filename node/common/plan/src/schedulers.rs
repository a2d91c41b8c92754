//! Finds the work of a server that a pause would stop: schedulers, and background tasks that no launcher waits for.

use protocol::app::Form;

use crate::{BuildPlan, FileTree, paths::has_extension, shell};

const EXTENSIONS: [&str; 8] = ["py", "js", "mjs", "cjs", "ts", "go", "rs", "rb"];
/// Each part of a package's name is a directory.
const JVM_DEPTH: usize = 12;

/// Why the app should be always on. It continues "because ...".
pub fn work_between_requests(tree: &FileTree, plan: &BuildPlan) -> Option<String> {
    if plan.is_without_web() || plan.form() == Some(Form::Static) {
        return None;
    }
    let jvm = tree.find(JVM_DEPTH, &["test", "target", "build"], |path| has_extension(path, &["java", "kt"]));
    let jvm = jvm.into_iter().filter_map(|path| tree.read(&path).map(|text| (path, text)));
    let sources = tree.sources(&EXTENSIONS).into_iter().chain(jvm);
    sources.filter(|(path, _)| !is_other_process(plan, path)).find_map(|(path, text)| {
        if has_scheduler(&text) {
            return Some(format!("{path} has a scheduler"));
        }
        let has_task = has_detached_task(&text) || plan.form() != Some(Form::Asgi) && has_response_task(&text);
        has_task.then(|| format!("{path} starts background tasks"))
    })
}

/// Whether a worker or the release command starts the file, and the server does not. Those are never paused.
fn is_other_process(plan: &BuildPlan, path: &str) -> bool {
    let starts = |command: &str| shell::words(command).iter().any(|word| word.trim_start_matches("./") == path);
    let is_server = plan.command().is_some_and(starts) || plan.command().is_none() && is_entry(plan, path);
    !is_server && plan.processes.iter().any(|process| starts(&process.command))
}

fn is_entry(plan: &BuildPlan, path: &str) -> bool {
    let entry = plan.app.as_ref().and_then(|app| app.entry.as_deref()).unwrap_or_default();
    entry == path || entry.split_once(':').is_some_and(|(module, _)| format!("{}.py", module.replace('.', "/")) == path)
}

fn has_scheduler(source: &str) -> bool {
    let library = pattern!(
        r#"(?mx)(?:require\(|import\(|\bfrom\s*)["'](?:node-cron|cron|croner|node-schedule|toad-scheduler|agenda|bree
            |fastify-cron|@fastify/schedule|@nestjs/schedule|@hokify/agenda)["']
        | ^\s*(?:from|import)\s+(?:(?:flask_|django_)?apscheduler|aiocron|aioschedule|rocketry|timeloop)\b
        | \bschedule\.every\( | ^\s*from\s+schedule\s+import\b.*\bevery\b | ^\s*@repeat_every\b
        | "github\.com/(?:robfig/cron|go-co-op/gocron|jasonlvhit/gocron|reugn/go-quartz)\b
        | \b(?:tokio_cron_scheduler|clokwerk):: | \bRufus::Scheduler\b
        | ^\s*@Scheduled\b | ^import\s+org\.quartz\."#
    );
    library.is_match(source)
}

/// A task that outlives the call of an ASGI app, because nothing awaits it.
fn has_detached_task(source: &str) -> bool {
    pattern!(r"(?m)^\s*asyncio\.(?:create_task|ensure_future)\(.*\)\s*$|\.add_background_task\(").is_match(source)
}

/// A task that follows a response. Only the launcher of the form `asgi` tells the node about it.
fn has_response_task(source: &str) -> bool {
    pattern!(r"\bBackgroundTasks?\b").is_match(source)
        && pattern!(r"\b(?:fastapi|starlette|litestar)\b").is_match(source)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DeclaredProcess, tests::tree};

    #[test]
    fn known_schedulers_are_found() {
        let server = BuildPlan::server("nodejs", "./start", "");
        for (path, text, is_found) in [
            ("a.js", "require('node-cron').schedule('* * * * *', run)", true),
            ("src/a.ts", "import { CronJob } from \"cron\";", true),
            ("a.mjs", "import schedule from 'node-schedule'", true),
            ("a.py", "from apscheduler.schedulers.background import BackgroundScheduler", true),
            ("a.py", "import schedule\nschedule.every(5).minutes.do(job)", true),
            ("a.py", "async def start():\n    asyncio.create_task(poll())\n", true),
            ("a.go", "import \"github.com/robfig/cron/v3\"", true),
            ("src/main/java/com/shop/jobs/A.java", "class A {\n  @Scheduled(fixedRate = 5)", true),
            ("src/test/java/A.java", "@Scheduled(fixedRate = 5)", false),
            ("a.js", "require('cron-parser'); require('./cron')", false),
            ("a.py", "from schedule import views", false),
            ("a.py", "task = asyncio.create_task(poll())\nawait task", false),
        ] {
            assert_eq!(work_between_requests(&tree(&[(path, text)]), &server).is_some(), is_found, "{text}");
        }
    }

    #[test]
    fn work_that_is_not_paused_does_not_count() {
        let tasks = tree(&[("main.py", "from fastapi import BackgroundTasks")]);
        let mut asgi = BuildPlan::loading(Form::Asgi, "python", "main:app", "");
        assert_eq!(work_between_requests(&tasks, &asgi), None);
        assert!(work_between_requests(&tasks, &BuildPlan::server("python", "uvicorn main:app", "")).is_some());

        let clock = tree(&[("clock.py", "import apscheduler")]);
        assert_eq!(work_between_requests(&clock, &BuildPlan::site("python", ".", "")), None);
        asgi.processes.push(DeclaredProcess { name: "clock".to_owned(), command: "python clock.py".to_owned() });
        assert_eq!(work_between_requests(&clock, &asgi), None);
    }
}
