use whisp_plan::{FileTree, PlanSettings};

const NODE: [(&str, &str); 2] = [
    ("package.json", r#"{"scripts": {"start": "node server.js", "build": "node pack.js", "migrate": "node up.js"}}"#),
    ("server.js", "app.listen(process.env.PORT); process.env.STORE"),
];

/// Asserts that each of `expected` is in one note, and that only the offer follows.
#[track_caller]
fn check(files: &[(&str, &str)], instructions: &str, settings: &PlanSettings, expected: &[&str]) {
    let dockerfile = format!("FROM base\nWORKDIR /app\nCOPY . .\n{instructions}\n");
    let tree = FileTree::memory(files.iter().copied().chain([("Dockerfile", dockerfile.as_str())]));
    let uploaded: Vec<String> = files.iter().map(|(path, _)| (*path).to_owned()).collect();
    let plan = whisp_plan::plan_app(&tree, settings).unwrap();
    let mut notes = super::notes(&tree, &plan, &uploaded, &|name| name == "GIVEN");
    assert_eq!(notes.pop().map(|offer| offer.ends_with("--dockerfile")), expected.first().map(|_| true), "{notes:#?}");
    assert_eq!(notes.len(), expected.len(), "{notes:#?}");
    assert!(notes.iter().zip(expected).all(|(note, part)| note.contains(part)), "{notes:#?}");
}

#[track_caller]
fn check_node(files: &[(&str, &str)], instructions: &str, expected: &[&str]) {
    check(&[&NODE[..], files].concat(), instructions, &PlanSettings::default(), expected);
}

#[test]
fn an_ordinary_dockerfile_gets_no_note() {
    let instructions = "ENV NODE_ENV=production PORT=80\nRUN apk add curl tini && adduser app && mkdir -p /app\n\
                        RUN npm ci && yarn build && node pack.js\nCMD [\"tini\", \"--\", \"npm\", \"start\"]";
    check_node(&[(".dockerignore", "*.md\ntests"), ("README.md", ""), ("tests/local.js", "")], instructions, &[]);
}

#[test]
fn variables_are_named_without_their_secrets() {
    let instructions = "ENV GIVEN=1 OWN=/x STORE=/y API_KEY=\"a b\" DB=pg://a:b@c/d\nRUN mkdir $OWN $STORE";
    check_node(&[], instructions, &["`API_KEY=***`", "`DB=pg://***@c/d`", "`STORE=/y`"]);
}

#[test]
fn steps_are_named_until_flags_give_them() {
    let instructions = "RUN npm ci && node join.js\nCMD npm run migrate && node server.js";
    check_node(&[], instructions, &["runs `node join.js`, and", "`npm run migrate` at the start"]);
    let (build, release) = (Some("node join.js".to_owned()), Some("node up.js".to_owned()));
    check(&NODE, instructions, &PlanSettings { build, release, ..PlanSettings::default() }, &[]);
}

#[test]
fn packages_copies_and_arguments_are_named() {
    let instructions = "RUN apt-get install -y gcc ffmpeg\nCOPY live.json config.json\nCMD node server.js --safe";
    check_node(&[("live.json", "")], instructions, &["installs `ffmpeg`,", "live.json to config.json", "--safe"]);
}

#[test]
fn start_scripts_and_server_configurations_are_followed() {
    let files = [
        ("app.py", "from flask import Flask\napp = Flask(__name__)\n"),
        ("docker/boot.sh", "set -e\necho starting\nmkdir -p data\nexec \"$@\""),
        ("web.ini", "attach-daemon = python alerts.py"),
    ];
    let instructions = "COPY docker/boot.sh /boot\nENTRYPOINT [\"/boot\"]\nCMD [\"uwsgi\", \"/app/web.ini\"]";
    check(&files, instructions, &PlanSettings::default(), &["boot.sh runs `mkdir -p data` at", "`python alerts.py`"]);
}

#[test]
fn ignored_settings_follow_dockers_rules() {
    let with = |rules| [(".dockerignore", rules), ("settings/dev.js", "")];
    for rules in ["/settings/dev.js\r\n", "**/dev.*", "**.js", "*\n!server.js"] {
        check_node(&with(rules), "", &[".dockerignore keeps settings/dev.js out"]);
    }
    for rules in ["dev.js", "*\n!settings/dev.js"] {
        check_node(&with(rules), "", &[]);
    }
    check_node(&with(""), "RUN rm -f /app/settings/dev.js", &["Dockerfile keeps settings/dev.js out"]);
}

#[test]
fn a_compose_file_names_its_variables_and_workers() {
    let compose = "services:
  web: { build: ., command: npm start, environment: [GIVEN=1, TOKEN=hidden, PORT=80, 'EMPTY=${EMPTY:-}'] }
  mail: { build: ., command: [node, mail.js], environment: { RETRIES: 3 } }
  db: { image: postgres, command: postgres -d 1, environment: [POSTGRES_DB=a] }";
    let tree = FileTree::memory(NODE.into_iter().chain([("compose.yaml", compose)]));
    let plan = whisp_plan::plan_app(&tree, &PlanSettings::default()).unwrap();
    let notes = super::services::notes(&tree, &plan, &|name| name == "GIVEN");
    let mut names: Vec<_> = notes[0].split('`').skip(1).step_by(2).collect();
    names.sort_unstable();
    assert_eq!((names, notes.len()), (vec!["RETRIES", "TOKEN"], 2), "{notes:#?}");
    assert!(notes[1].contains("runs `node mail.js` as `mail`"), "{notes:#?}");
}

#[test]
fn python_extras_are_named() {
    let files = [("app.py", "from flask import Flask\napp = Flask(__name__)\n")];
    for command in ["pip install -e /app[database]", "uv sync --extra database"] {
        check(&files, &format!("RUN {command}"), &PlanSettings::default(), &["database"]);
    }
    check(&files, "RUN pip install --extra-index-url https://a.test .", &PlanSettings::default(), &[]);
}
