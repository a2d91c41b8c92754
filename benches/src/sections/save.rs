//! The time from saving a function's file to its new answer, in `whisp dev` and in `wrangler dev`.
//!
//! Each TypeScript function imports a file of its project, which imports a package.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use rustix::process::Signal;

use super::{Bench, deploy::run};
use crate::{
    http::{self, Address, Client},
    load::histogram,
    process::Owned,
    report::{Budget, Row, Section},
    whisp::free_port,
};

const MANY: u32 = 20;
const PACKAGE: &str = r#"{"private": true, "type": "module", "dependencies": {"zod": "3.25.76"}}"#;
const SHARED: &str =
    "import { z } from 'zod';\nexport const checked = (text: unknown): string => z.string().parse(text);\n";
const WRANGLER: &str = "wrangler@4.40.0";
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(5);
/// Lets a server finish what follows a reload.
const PAUSE: Duration = Duration::from_secs(1);

/// A development server, which watches `file`.
struct DevServer {
    name: String,
    process: Owned,
    address: Address,
    path: &'static str,
    file: PathBuf,
    /// The text of `file` with which it gives an answer.
    source: fn(&str) -> String,
}

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let binary = bench.whisp.as_ref().context("it has no floors")?;
    let rounds = bench.rounds(15, 2);
    let mut section = Section::new("save", format!("from a save to the new answer, medians of {rounds} rounds"));
    let mut servers = Vec::new();
    for functions in [1, MANY] {
        servers.push(DevServer::whisp(binary, &bench.folder, functions)?);
    }
    servers.push(DevServer::wrangler(&bench.folder)?);
    for server in &mut servers {
        server.wait_for("first").await?;
    }
    let mut timings = [histogram(), histogram(), histogram()];
    for round in 0..rounds {
        for (server, timings) in servers.iter_mut().zip(&mut timings) {
            tokio::time::sleep(PAUSE).await;
            timings.saturating_record(server.time_save(&format!("round {round}")).await?.as_nanos() as u64);
        }
    }
    let [one, many, wrangler] = [0, 1, 2].map(|at| Row::of_timings(&servers[at].name, "one save", &timings[at]));
    section.budgets.push(Budget::at_most("20 functions against one", many.p50_us / one.p50_us, 1.5, "x"));
    section.budgets.push(Budget::at_most("20 functions against wrangler", many.p50_us / wrangler.p50_us, 2.0, "x"));
    section.rows.extend([one.over(Some(&wrangler)), many.over(Some(&wrangler)), wrangler]);
    for server in &mut servers {
        server.process.end(Duration::from_secs(15));
    }
    Ok(section)
}

impl DevServer {
    fn whisp(binary: &Path, folder: &Path, functions: u32) -> anyhow::Result<Self> {
        let project = create_project(folder, &format!("save-{functions}"))?;
        let source =
            |answer: &str| with_import(&format!("export const main = () => ({{ body: checked('{answer}') }});"));
        let mut manifest = String::from("packages:\n  shop:\n    actions:\n");
        for number in 0..functions {
            manifest += &format!("      f{number}: {{function: functions/f{number}.ts, web: true}}\n");
            fs::write(project.join(format!("functions/f{number}.ts")), source("first"))?;
        }
        fs::write(project.join("manifest.yaml"), manifest)?;
        let mut command = Command::new(binary);
        command.arg("dev").env("XDG_STATE_HOME", folder);
        let (process, address) = serve(&mut command, &project)?;
        let (name, file) = (format!("whisp dev, {functions} in the project"), project.join("functions/f0.ts"));
        Ok(Self { name, process, address, path: "/api/v1/web/guest/shop/f0", file, source })
    }

    fn wrangler(folder: &Path) -> anyhow::Result<Self> {
        let project = create_project(folder, "save-wrangler")?;
        run(Command::new("npm").args(["install", "--no-audit", "--save-dev", WRANGLER]).current_dir(&project))?;
        let source = |answer: &str| {
            with_import(&format!("export default {{ fetch: () => new Response(checked('{answer}')) }};"))
        };
        let file = project.join("functions/f0.ts");
        fs::write(&file, source("first"))?;
        // Miniflare would otherwise download this file from Cloudflare.
        fs::create_dir(project.join("node_modules/.mf"))?;
        fs::write(project.join("node_modules/.mf/cf.json"), "{}")?;
        let mut command = Command::new(project.join("node_modules/.bin/wrangler"));
        command.args(["dev", "functions/f0.ts", "--ip", "127.0.0.1", "--compatibility-date", "2025-09-01"]);
        command
            .env("WRANGLER_SEND_METRICS", "false")
            .env("WRANGLER_HIDE_BANNER", "true")
            .env("XDG_CONFIG_HOME", folder);
        let (process, address) = serve(&mut command, &project)?;
        Ok(Self { name: "wrangler dev".to_owned(), process, address, path: "/", file, source })
    }

    async fn time_save(&mut self, answer: &str) -> anyhow::Result<Duration> {
        let start = Instant::now();
        fs::write(&self.file, (self.source)(answer))?;
        self.wait_for(answer).await?;
        Ok(start.elapsed())
    }

    async fn wait_for(&mut self, answer: &str) -> anyhow::Result<()> {
        let (request, deadline) = (http::request("GET", self.path, None, b""), Instant::now() + TIMEOUT);
        loop {
            // A server that starts or reloads may close the connection.
            if let Ok(mut client) = Client::open(&self.address).await
                && client.call(&request).await.is_ok_and(|response| response.body == answer.as_bytes())
            {
                return Ok(());
            }
            ensure!(self.process.ended()?.is_none(), "{} has exited", self.name);
            ensure!(Instant::now() < deadline, "{} did not answer `{answer}`", self.name);
            tokio::time::sleep(POLL).await;
        }
    }
}

fn with_import(statement: &str) -> String {
    format!("import {{ checked }} from '../lib/shared.js';\n{statement}\n")
}

fn create_project(folder: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let project = folder.join(name);
    fs::create_dir_all(project.join("functions"))?;
    fs::create_dir(project.join("lib"))?;
    fs::write(project.join("package.json"), PACKAGE)?;
    fs::write(project.join("lib/shared.ts"), SHARED)?;
    run(Command::new("npm").args(["install", "--no-audit"]).current_dir(&project))?;
    Ok(project)
}

/// Starts `command` in `project` on a free port.
fn serve(command: &mut Command, project: &Path) -> anyhow::Result<(Owned, Address)> {
    let (port, log) = (free_port()?, File::create(project.with_extension("log"))?);
    command.args(["--port", &port.to_string()]).current_dir(project);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok((Owned::spawn(command, Signal::TERM)?, Address::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))))
}
