//! Real packages from the registries, in the archives that their users would send.

use std::{
    io::{Cursor, Write},
    path::Path,
    process::Command,
    time::Duration,
};

use protocol::ByteSize;
use serde_json::{Value, json};
use whisp_containers::runtime::InitVerdict;
use whisp_testkit::{cache, skip};
use zip::{ZipWriter, write::SimpleFileOptions};

use crate::{
    suite::{ABNORMAL_INIT, ABNORMAL_RUN, Running, Subject},
    support::{Fixture, binary},
};

const LONG: Duration = Duration::from_secs(60);

/// A zip of the installed `packages` and the action's `own` files. Links stay links, as with `zip -y`.
fn archive(packages: &Path, own: &[(&str, &[u8])]) -> (String, bool) {
    let options = SimpleFileOptions::default().unix_permissions(0o755);
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    let mut folders = vec![packages.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in std::fs::read_dir(&next).expect("a folder") {
            let path = entry.expect("an entry").path();
            let name = path.strip_prefix(packages).expect("below it").to_str().expect("UTF-8");
            if let Ok(target) = path.read_link() {
                writer.add_symlink(name, target.to_str().expect("UTF-8"), options).expect("a link");
            } else if path.is_dir() {
                folders.push(path);
            } else {
                writer.start_file(name, options).expect("an entry");
                writer.write_all(&std::fs::read(&path).expect("a file")).expect("its content");
            }
        }
    }
    for (name, content) in own {
        writer.start_file(*name, options).expect("an entry");
        writer.write_all(content).expect("its content");
    }
    binary(writer.finish().expect("a zip").into_inner())
}

fn install(command: &mut Command) -> Result<(), String> {
    let done = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if done.status.success() { Ok(()) } else { Err(format!("{command:?}: {}", String::from_utf8_lossy(&done.stderr))) }
}

async fn run(kind: impl Fn(&Fixture) -> &str, code: &(String, bool), arguments: Value) -> Value {
    let fixture = Fixture::start().await;
    let subject = Subject {
        backend: &fixture.backend,
        kind: kind(&fixture),
        image: None,
        memory: ByteSize::mib(256),
        code: &|_| None,
        limits_memory: true,
        exited: ABNORMAL_RUN,
        exited_in_init: ABNORMAL_INIT,
    };
    let mut running = Running::start(&subject).await;
    let verdict = running.init(code, LONG).await;
    assert_eq!(verdict, InitVerdict::Initialized, "{:?}", running.failed_logs().await);
    let finished = running.run(arguments).await;
    let result = finished.result();
    running.destroy().await;
    fixture.stop().await;
    result
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn virtual_environments_of_real_tools_work_at_another_path() {
        const TOOL: &str = "virtualenv==20.26.3";
        const REQUIREMENT: &str = "six==1.16.0";
        let installed = cache::directory("python-virtualenvs", format!("{TOOL} {REQUIREMENT}").as_bytes(), |folder| {
            let tools = tempfile::tempdir().expect("a folder");
            let python = tools.path().join("bin/python");
            let pip_install = ["install", "--quiet", "--disable-pip-version-check"];
            install(Command::new("/usr/bin/python3").args(["-m", "venv"]).arg(tools.path()))?;
            install(Command::new(&python).args(["-m", "pip"]).args(pip_install).arg(TOOL))?;
            for (tool, option) in [("venv", "--without-pip"), ("virtualenv", "--no-seed")] {
                let environment = folder.join(tool).join("virtualenv");
                install(Command::new(&python).args(["-m", tool, option]).arg(&environment))?;
                install(
                    Command::new(&python)
                        .args(["-m", "pip", "--python"])
                        .arg(&environment)
                        .args(pip_install)
                        .arg(REQUIREMENT),
                )?;
            }
            Ok(())
        });
        let folder = match installed {
            Ok(folder) => folder,
            Err(reason) => return skip(reason),
        };
        let code = "import os, six\n\
        def main(args):\n    \
            own = os.path.abspath('virtualenv')\n    \
            return {'six': six.__version__, 'own': [six.__file__.startswith(own), os.environ['VIRTUAL_ENV'] == own]}";
        for tool in ["venv", "virtualenv"] {
            let code = archive(&folder.join(tool), &[("__main__.py", code.as_bytes())]);
            let result = run(|_| "python:3.11", &code, json!({})).await;
            assert_eq!(result, json!({"six": "1.16.0", "own": [true, true]}), "{tool}");
        }
    }

    #[tokio::test]
    async fn npm_packages_render_a_document_and_calculate() {
        const MANIFEST: &str = r#"{"name": "report", "version": "1.0.0", "main": "report.js",
        "dependencies": {"marked": "12", "mathjs": "12"}}"#;
        let installed = cache::directory("npm-report", MANIFEST.as_bytes(), |folder| {
            std::fs::write(folder.join("package.json"), MANIFEST).expect("a file");
            install(
                Command::new("npm")
                    .args(["install", "--ignore-scripts", "--no-audit", "--no-fund"])
                    .current_dir(folder),
            )
        });
        let packages = match installed {
            Ok(folder) => folder,
            Err(reason) => return skip(reason),
        };
        let code = "const { marked } = require('marked'); const { evaluate } = require('mathjs');
         exports.main = ({ text, formula }) => ({ html: marked.parse(text), value: evaluate(formula) })";
        let code = archive(&packages, &[("report.js", code.as_bytes())]);
        let document = include_str!("../../../LICENSE");
        let text = format!("# The licence\n\n{document}\n\n- one\n- **two**\n");
        let result = run(Fixture::nodejs, &code, json!({"text": text, "formula": "sqrt(3^2 + 4^2)"})).await;
        assert_eq!(result["value"], json!(5));
        let html = result["html"].as_str().expect("HTML");
        assert!(html.starts_with("<h1>The licence</h1>"), "{html}");
        assert!(html.contains("<strong>two</strong>") && html.contains("TERMS AND CONDITIONS"), "{html}");
    }

    #[tokio::test]
    async fn vendored_python_packages_render_a_template() {
        const REQUIREMENT: &str = "jinja2==3.1.4";
        let code = "from jinja2 import Environment\n\
        def main(args):\n    \
            page = Environment(autoescape=True).from_string(args['template'])\n    \
            return {'page': page.render(items=args['items'])}\n";
        let installed = cache::directory("python-vendored", REQUIREMENT.as_bytes(), |folder| {
            // Debian's Python has no pip of its own.
            let tools = tempfile::tempdir().expect("a folder");
            install(Command::new("/usr/bin/python3").args(["-m", "venv"]).arg(tools.path()))?;
            install(
                Command::new(tools.path().join("bin/pip"))
                    .args(["install", "--quiet", "--disable-pip-version-check", "--no-compile", "--target"])
                    .arg(folder)
                    .arg(REQUIREMENT),
            )
        });
        let packages = match installed {
            Ok(folder) => folder,
            Err(reason) => return skip(reason),
        };
        let code = archive(&packages, &[("__main__.py", code.as_bytes())]);
        let template = "{% for item in items %}<li>{{ loop.index }} {{ item }}</li>{% endfor %}";
        let arguments = json!({"template": template, "items": ["é", "<b>"]});
        let result = run(|_| "python:3.11", &code, arguments).await;
        assert_eq!(result, json!({"page": "<li>1 é</li><li>2 &lt;b&gt;</li>"}));
    }
}
