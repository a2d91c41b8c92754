use serde_json::{Value, json};

use super::*;
use crate::tests::{Files, detected, refused, tree};

const GO_MOD: (&str, &str) = ("go.mod", "module example.com/shelf\n\ngo 1.22\n");
const FLASK: &str = "from flask import Flask\napp = Flask(__name__)\n";

fn recipe(text: &str) -> Recipe {
    Recipe::of(&tree(&[("Dockerfile", text)])).unwrap().unwrap()
}

fn app(files: Files<'_>, instructions: &str) -> Value {
    let text = format!("FROM base\nWORKDIR /app\n{instructions}\n");
    detected(&[files, &[("Dockerfile", text.as_str())]].concat(), Value::Null)
}

#[test]
fn the_production_dockerfile_is_found() {
    for (paths, expected) in [
        ("Containerfile Dockerfile Dockerfile.dev docker/Dockerfile", Some("Dockerfile")),
        ("Dockerfile Dockerfile.prod", Some("Dockerfile.prod")),
        ("Dockerfile.dev docker/alpine.Dockerfile docker/default.Dockerfile", Some("docker/default.Dockerfile")),
        ("docker/nginx/Dockerfile docker/php/Dockerfile", Some("docker/php/Dockerfile")),
        (".devcontainer/Dockerfile Dockerfile.dockerignore examples/Dockerfile", None),
    ] {
        let files = FileTree::memory(paths.split(' ').map(|path| (path, "FROM base")));
        assert_eq!(find_dockerfile(&files).as_deref(), expected);
    }
    let compose = ("compose.yaml", "services: {a: {build: {dockerfile: x/image, target: prod}}}");
    let location = locate(&tree(&[compose, ("x/image", "")])).unwrap();
    assert_eq!((location.file.as_str(), location.target.as_deref()), ("x/image", Some("prod")));
    let server = "packaging/docker/alpine/Dockerfile";
    let variants = tree(&[("packaging/debian/Dockerfile", "FROM base"), (server, "FROM base\nEXPOSE 80")]);
    assert_eq!(find_dockerfile(&variants).as_deref(), Some(server));
    let beside = tree(&[("docker/Dockerfile", "FROM base\nCOPY run.sh /"), ("docker/run.sh", "")]);
    assert_eq!(locate(&beside).unwrap().context, "docker");
}

#[test]
fn only_the_stages_of_the_image_count() {
    let text = "ARG DIR=/srv\nFROM a AS Base\nARG DIR\nENV A=$DIR/a \\\n  B=\"b c\"\nCMD old\n\
                FROM a AS assets\nENV C d\nRUN one \\\n # why\n && two\nFROM a AS unused\nRUN three\nVOLUME /x\n\
                FROM base\nCOPY --from=assets /a /b\nRUN <<END\nfour\nEND\nvolume [\"${A}\"]\nENTRYPOINT [\"new\"]\n";
    for text in [text.to_owned(), text.replace('\n', "\r\n")] {
        let recipe = recipe(&text);
        assert_eq!(json!(recipe.variables), json!({"A": "/srv/a", "B": "b c"}));
        assert_eq!(recipe.build_variables["C"], "d");
        assert_eq!(recipe.steps.iter().map(|it| it.commands.join(",")).collect::<Vec<_>>(), ["one,two", "four"]);
        assert_eq!(recipe.volumes, ["/srv/a"]);
        assert_eq!(recipe.command.trim(), "new");
    }
}

#[test]
fn variables_and_scripts_cannot_grow_without_bound() {
    assert!(recipe(&format!("FROM a\nENV A=a\n{}", "ENV A=$A$A$A\n".repeat(100))).variables["A"].len() < 2000);
    assert!(recipe("FROM a\nCMD ./a.sh").start(&tree(&[("a.sh", "./a.sh; ./a.sh")])).len() < 20);
}

#[test]
fn a_script_is_split_into_its_commands() {
    let script = "# it's\nif [ -d a ]; then\n  a 'b;c' \\\n d 2>&1 || e | f # g\nfi\ncat <<END\nh\nEND\nexec i";
    assert_eq!(commands(script), ["a 'b;c' d 2>&1", "e | f", "cat <<END", "exec i"]);
}

#[test]
fn a_compiled_program_gets_its_subcommand() {
    let files = [GO_MOD, ("main.go", "package main")];
    for (instructions, expected) in [
        ("COPY x /x\nENTRYPOINT [\"/x\"]\nCMD [\"serve\", \"-c\", \"/etc/x\"]", "./whisp-app serve"),
        ("CMD tini -- shelf daemon", "./whisp-app daemon"),
        ("CMD shelf help", "./whisp-app"),
        ("CMD make run", "./whisp-app"),
    ] {
        assert_eq!(app(&files, instructions)["command"], expected, "{instructions}");
    }
}

#[test]
fn the_command_answers_what_detection_asks() {
    let programs = [GO_MOD, ("cmd/a/main.go", "package main"), ("cmd/b/main.go", "package main")];
    assert_eq!(app(&programs, "RUN go build -o /x ./cmd/b\nCMD /x up")["command"], "bin/b up");
    let both = [("app.py", FLASK), ("index.js", "app.listen(3000)"), ("run.sh", "exec \"$@\"")];
    assert_eq!(app(&both, "CMD node /app/index.js")["command"], "node index.js");
    assert_eq!(app(&both, "CMD ./run.sh gunicorn -w 2 -b :80 app:app")["command"], "gunicorn -w 2 -b :$PORT app:app");
    refused(
        &[both[0], both[1], ("Dockerfile", "FROM a\nCMD node /opt/x.js")],
        Value::Null,
        &["--kind", "--dockerfile"],
    );
}

#[test]
fn the_command_replaces_a_guess_but_no_declaration() {
    let modules = [("app.py", FLASK), ("shop.py", FLASK), ("Procfile", "web: gunicorn app:app")];
    assert_eq!(app(&modules[..2], "CMD gunicorn shop:app")["entry"], "shop:app");
    assert_eq!(app(&modules, "CMD gunicorn shop:app")["command"], "gunicorn app:app");
    let package = ("package.json", r#"{"scripts": {"start": "node index.js"}}"#);
    let files = [("index.js", "app.listen(3000)"), ("shop.js", ""), package];
    assert_eq!(app(&files[..2], "CMD node shop.js")["command"], "node shop.js");
    assert_eq!(app(&files, "CMD node shop.js")["command"], "node index.js");
    assert_eq!(app(&files, "NONSENSE")["command"], "node index.js");
}

#[test]
fn only_volumes_with_the_apps_data_are_warned_of() {
    let warning = |service: &str| {
        let text = format!("services:\n  a: {service}\n  b: {{image: 'postgres:16', volumes: ['pg:/pg']}}");
        volume_warning(&tree(&[("compose.yml", text.as_str()), ("src/a.js", "")]), None, &[])
    };
    assert_eq!(warning("{build: ., volumes: ['.:/app', './src:/s', /app/node_modules, 'x:/x:ro']}"), None);
    for volume in ["'${DIR:-./saved}:/saved'", "'named:/saved:rw'", "{source: x, target: /saved}"] {
        let warning = warning(&format!("{{image: me/shop, volumes: [{volume}]}}")).unwrap();
        assert!(warning.contains("at /saved (`a` in compose.yml), but"), "{warning}");
    }
    assert!(warning("[").unwrap().contains("not valid YAML"));
    let files = tree(&[("Dockerfile", "FROM a\nVOLUME /tmp /a")]);
    let warning = volume_warning(&files, None, &["/a/".to_owned(), "/b".to_owned()]).unwrap();
    assert!(warning.contains("at /a (Dockerfile), /b (the image), but"), "{warning}");
}

#[test]
fn templates_settings_credentials_and_caches_are_no_data() {
    let is_data = |volume: &str| {
        let compose = format!("services: {{a: {{build: ., volumes: ['{volume}']}}}}");
        let files = ["templates/a.html", "config/a.yaml", "locales/en.json", "db/a.json"].map(|path| (path, ""));
        volume_warning(&tree(&[&files[..], &[("compose.yml", compose.as_str())]].concat()), None, &[]).is_some()
    };
    for volume in [
        "./templates:/app/templates",
        "./config:/app/config",
        "./locales:/app/locales",
        "./certs:/certs",
        "./key.json:/app/key.json",
        "/path/to/a.yaml:/app/a.yaml",
        "~/.aws:/root/.aws",
        "npm:/root/.npm",
        "pip:/root/.cache/pip",
        "cargo:/usr/local/cargo/registry",
        "/app/build",
    ] {
        assert!(!is_data(volume), "{volume}");
    }
    for volume in ["./db:/app/db", "./conf:/config", "config:/config", "shop:/root/.shop", "./a.json:/app/a.json"] {
        assert!(is_data(volume), "{volume}");
    }
}

#[test]
fn the_readme_and_the_source_imply_volumes() {
    let warning = |file, text| volume_warning(&tree(&[(file, text)]), None, &[]);
    let documented = warning("README.md", "docker run -d \\\r\n  -v \"$(pwd)/data:/app/data\" me/shop").unwrap();
    assert!(documented.contains("at /app/data (the README), but"), "{documented}");
    assert_eq!(warning("README.md", "docker run -v pg:/pg postgres:16\ndocker run -v ./a.yml:/a.yml me/shop"), None);
    assert!(warning("a/models.py", "photo = models.ImageField()").unwrap().starts_with("a/models.py stores uploads"));
    assert_eq!(warning("a.js", "multer({ storage: multer.memoryStorage() })"), None);
    assert_eq!(warning("a_test.go", "bolt.Open(path)"), None);
}

#[test]
fn an_unusual_instruction_hides_none_of_the_others() {
    let unusual = ["RUN cat > /a <<EOF\nVOLUME /no\nEOF", "ENTRYPOINT []", "FROM a AS b", "INCLUDE+ x", "COPY", "ENV"];
    for instruction in unusual {
        let text = format!("FROM a AS b\n{instruction}\nVOLUME /data\nCMD [\"serve\"]");
        let recipe = Recipe::of(&tree(&[("Dockerfile", &text)])).unwrap().unwrap();
        assert_eq!((recipe.volumes, recipe.command.trim()), (vec!["/data".to_owned()], "serve"), "{instruction}");
    }
}
