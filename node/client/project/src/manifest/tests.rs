mod scheduled;
mod stages;

use std::{fs, io::Cursor};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::json;

use super::*;
use crate::{project::arguments, yaml};

#[derive(Default)]
struct Case<'a> {
    files: &'a [&'a str],
    deployment: Option<&'a str>,
    params: &'a [(&'a str, &'a str)],
    undeploy: bool,
    stage: Option<&'a str>,
}

impl Case<'_> {
    /// The environment has `WHO=env` and `PORT=8080`. Each file holds its own name.
    fn read(&self, manifest: &str) -> Reading {
        let root = tempfile::Builder::new().prefix("a [b]").tempdir().unwrap();
        for file in self.files {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(root.path().join(file), file).unwrap();
        }
        let context = Context {
            root: root.path(),
            stage: self.stage,
            purpose: if self.undeploy { Purpose::Undeploy } else { Purpose::Deploy },
            environment: &|name| json!({ "WHO": "env", "PORT": "8080" })[name].as_str().map(str::to_owned),
            params: self.params.iter().map(|(key, value)| ((*key).to_owned(), Param::argument(value))).collect(),
            used_files: Vec::new(),
        };
        let deployment = self.deployment.map(|text| yaml::parse("d", text).unwrap());
        read(&yaml::parse("m", manifest).unwrap(), deployment.as_ref(), context)
    }

    #[track_caller]
    fn project(&self, manifest: &str) -> Project {
        let reading = self.read(manifest);
        assert_eq!(lines(&reading.problems), [""; 0]);
        reading.project
    }

    /// Each problem must start with the text at its position.
    #[track_caller]
    fn refuses(&self, manifest: &str, expected: &[&str]) {
        let problems = lines(&self.read(manifest).problems);
        let matches = problems.iter().zip(expected).all(|(problem, start)| problem.starts_with(start));
        assert!(matches && problems.len() == expected.len(), "{problems:#?}");
    }
}

fn lines(problems: &[Problem]) -> Vec<String> {
    let mut problems = problems.to_vec();
    problems.sort();
    problems.iter().map(Problem::to_string).collect()
}

fn inputs(project: &Project, name: &str) -> Value {
    json!(arguments(&project.entities.iter().find(|entity| entity.name == name).unwrap().parameters))
}

#[test]
fn a_rule_is_ordered_by_a_boolean_or_a_pointer() {
    let manifest = |ordered: &str| {
        format!(
            "packages: {{p: {{triggers: {{t: {{}}}}, rules: {{r: {{trigger: t, action: /n/p/a, ordered: {ordered}}}}}}}}}"
        )
    };
    for (written, expected) in [
        ("True", json!({ "ordered": true })),
        ("'${UNSET:-true}'", json!({ "ordered": true })),
        ("false", json!({})),
        ("'/${WHO}/$$id'", json!({ "ordered": "/env/$id" })),
    ] {
        let project = Case::default().project(&manifest(written));
        let rule = project.entities.iter().find(|entity| entity.name == "r").unwrap();
        assert_eq!(json!(rule.annotations), expected, "{written}");
    }
    for (written, expected) in [
        ("customer.id", "true, false or a JSON pointer"),
        ("[/a, /b]", "expected a single value"),
        ("true, annotations: {ordered: false}", "remove one of the two"),
    ] {
        let problems = lines(&Case::default().read(&manifest(written)).problems);
        assert!(problems.len() == 1 && problems[0].contains(expected), "{problems:?}");
    }
}

#[test]
fn inputs_have_the_declared_or_the_written_type() {
    let project = Case::default().project(
        r#"
project:
  inputs: {region: eu, size: 3}
  packages:
    p:
      inputs: {WHO: string, url: "https://${region}.${WHO}", count: $size}
      triggers:
        t:
          inputs:
            empty:
            typed: integer
            word: "json"
            zip: {type: string, value: 01230}
            port: {type: integer, value: $PORT}
            text: $PORT
            fallback: {value: $UNSET, default: 1.5}
            optional: {value: $UNSET, required: false}
            parsed: {type: json, value: '{"a": [null]}'}
            object: {host: $url, list: [$WHO, 1], init: true}
            wrapped: {value: {type: car}}
            country: no
"#,
    );
    assert_eq!(inputs(&project, "p"), json!({ "WHO": "env", "url": "https://eu.env", "count": 3 }));
    let expected = json!({
        "empty": "", "typed": 0, "word": "json", "zip": "01230", "port": 8080, "text": "8080", "fallback": 1.5,
        "optional": "", "parsed": { "a": [null] }, "wrapped": { "type": "car" }, "country": "no",
        "object": { "host": "https://eu.env", "list": ["env", 1], "init": true },
    });
    assert_eq!(inputs(&project, "t"), expected);
    assert!(project.warnings.is_empty());
}

#[test]
fn yes_and_no_are_booleans_only_in_settings() {
    let annotations = "{final: yes, require-whisk-auth: on, raw-http: no, country: NO}";
    let inputs_text = "{a: yes, b: {type: boolean, value: yes}, c: {type: float, value: 1e3}, d: [01234], e: 1}";
    let action = format!("{{code: x, runtime: nodejs, web: yes, annotations: {annotations}, inputs: {inputs_text}}}");
    let case = Case { params: &[("e", "81234e5")], ..Case::default() };
    let project = case.project(&format!("packages: {{p: {{actions: {{f: {action}}}}}}}"));
    assert_eq!(inputs(&project, "p/f"), json!({ "a": "yes", "b": true, "c": 1000.0, "d": ["01234"], "e": "81234e5" }));
    let read = ["web-export", "final", "require-whisk-auth", "raw-http", "country"];
    let read = read.map(|key| project.entities[1].annotations[key].clone());
    assert_eq!(json!(read), json!([true, true, true, false, "NO"]));

    let trigger = "{feed: /whisk.system/messaging/kafkaFeed, inputs: {isJSONData: yes, topic: no}}";
    let project = Case::default().project(&format!("packages: {{p: {{triggers: {{t: {trigger}}}}}}}"));
    let crate::project::Spec::Trigger(Some(feed)) = &project.entities[1].spec else { panic!("no feed") };
    assert_eq!(json!(feed.inputs), json!({ "isJSONData": true, "topic": "no" }));
}

#[test]
fn params_override_the_deployment_file_which_overrides_the_manifest() {
    let manifest = "packages:\n p:\n  inputs: {a: $UNSET, b: 1, c: x, d: {type: integer, required: true}, e: $NAME}";
    let deployment = Some("packages:\n p:\n  inputs: {a: file, b: 2, d: $PORT, extra: true}");
    let project =
        Case { deployment, params: &[("b", "3"), ("c", "4"), ("NAME", "$5")], ..Case::default() }.project(manifest);
    assert_eq!(inputs(&project, "p"), json!({ "a": "file", "b": 3, "c": "4", "d": 8080, "e": "$5", "extra": true }));

    let warnings = Case { deployment: Some(""), ..Case::default() }.project("packages: {}").warnings;
    assert_eq!(lines(&warnings), ["d: the deployment file is empty, so the manifest's values apply"]);

    let deployment = Some("packages:\n pp:\n  actions:\n   a: {runtim: go}");
    Case { deployment, params: &[("bb", "3")], ..Case::default() }.refuses(
        manifest,
        &[
            "--param: the project has no input or variable `bb`",
            "d:2:2: the manifest has no package `pp`; did you mean `p`?",
            "d:4:4: the manifest has no action `pp/a`",
            "d:4:8: unsupported key `runtim` in a deployment file's action",
            "m:3:15: the variable `UNSET` is not set",
            "m:3:35: the input `d` is required",
            "m:3:74: the variable `NAME` is not set",
        ],
    );
}

#[test]
fn every_problem_is_reported_once_with_its_line() {
    let manifest = r#"project:
  credential: secret
  packages:
    p:
      version: one
      dependencies:
        lib: {location: github.com/a/b}
      actions:
        a: {fucntion: a.js}
        b: {function: missing.js, web: maybe}
        c: {function: a.js, runtime: python, limits: {memory: 1, timeout: 5x}}
        d: {code: x, inputs: {n: {type: integer, value: hunter2}, m: {type: string, valeu: 1}}}
        e+: {function: a.js, include: [x]}
        f: {function: a.js, web: false, annotations: {require-whisk-auth: ""}}
      sequences:
        s: {actions: t}
        t: {actions: "s, "}
      triggers:
        p:
      rules:
        r: {trigger: p, status: paused}
      apis:
        api: {base: {"x/{id": {f: {method: FETCH}}, y: {f: {method: get}, ff: {method: put}}}}
"#;
    let case = Case { files: &["a.js"], ..Case::default() };
    case.refuses(
        manifest,
        &[
            "m:2:3: unsupported key `credential` in `project`; use `--auth`",
            "m:5:16: expected a version",
            "m:7:25: dependencies on GitHub are not supported",
            "m:9:13: unsupported key `fucntion` in an action; did you mean `function`?",
            "m:10:23: there is no file or folder `missing.js`",
            "m:10:40: expected `true`, `false` or `raw`",
            "m:11:38: the runtime `python` cannot run a nodejs file",
            "m:11:55: unsupported key `memory` in `limits`; did you mean `memorySize`?",
            "m:11:75: expected a duration such as `30s`",
            "m:12:9: the language of `d` is unknown",
            "m:12:31: the input `n` must be an integer",
            "m:12:85: unsupported key `valeu`",
            "m:13:9: `e+` is not a valid name",
            "m:13:39: `include` and `exclude` need a folder",
            "m:14:55: `require-whisk-auth` must be",
            "m:16:9: the steps of the sequence `p/s` form a cycle",
            "m:17:9: the steps of the sequence `p/t` form a cycle",
            "m:17:22: `` is not a valid name",
            "m:19:9: `p` is also the name of the package at m:4:5",
            "m:21:9: `r` needs the key `action`",
            "m:21:33: expected `active` or `inactive`",
            "m:23:22: `x/{id` is not a valid path",
            "m:23:44: expected one of: GET",
            "m:23:57: a route needs a web action",
            "m:23:75: the manifest has no action `p/ff`; did you mean `p/f`?",
        ],
    );
    assert!(!lines(&case.read(manifest).problems).concat().contains("hunter2"));
    Case::default().refuses("", &["m: the manifest declares nothing"]);
    Case::default().refuses("- a", &["m:1:1: the manifest must be a mapping"]);
}

#[test]
fn a_deployment_file_cannot_pretend_to_close_something() {
    let manifest = "packages: {p: {public: true, actions: {a: {code: x, runtime: nodejs, web: true}}}}\napps: {site: }";
    for (deployment, key) in [
        ("packages: {p: {public: false}}", "public"),
        ("packages: {p: {actions: {a: {web: no}}}}", "web"),
        ("packages: {p: {actions: {a: {schedule: false}}}}", "schedule"),
        ("apps: {site: {access: team}}", "access"),
    ] {
        let case = Case { deployment: Some(deployment), files: &["index.html"], ..Case::default() };
        let problems = lines(&case.read(manifest).problems);
        assert!(problems.len() == 1 && problems[0].contains(&format!("`{key}` has no effect")), "{problems:?}");
        Case { undeploy: true, ..case }.project(manifest);
    }
}

#[test]
fn a_deployment_file_replaces_the_limits_that_it_names() {
    let deployment = Some("packages: {p: {actions: {a: {limits: {memorySize: 512}}}}}");
    let manifest =
        "packages: {p: {actions: {a: {code: x, runtime: nodejs, limits: {timeout: 1000, memorySize: 128}}}}}";
    let project = Case { deployment, ..Case::default() }.project(manifest);
    let Spec::Action(action) = &project.entities[1].spec else { panic!("no action") };
    let limits: Vec<_> = action.limits.iter().map(|limit| (limit.kind.key, limit.value)).collect();
    assert_eq!((limits, project.warnings.len()), (vec![("timeout", 1000), ("memorySize", 512)], 0));
}

#[test]
fn a_deployment_file_may_repeat_the_manifests_keys() {
    let deployment = Some("packages:\n p:\n  version: 2.0\n  actions:\n   a: {runtime: go, inputs: {k: 2}}");
    let manifest = "packages: {p: {actions: {a: {code: x, runtime: nodejs, inputs: {k: 1}}}}}";
    let project = Case { deployment, ..Case::default() }.project(manifest);
    assert_eq!(inputs(&project, "p/a"), json!({ "k": 2 }));
    assert_eq!((&project.entities[0].version, project.actions().next().unwrap().kind), (&None, "nodejs:default"));
    let expected = [
        "d:3:3: `version` is ignored in a deployment file's package; set it in the manifest",
        "d:5:8: `runtime` is ignored in a deployment file's action; set it in the manifest",
    ];
    assert_eq!(lines(&project.warnings), expected);
}

#[test]
fn a_nested_annotation_keeps_text_that_does_not_expand() {
    let project = Case::default().project("packages: {p: {annotations: {a: [{name: $column}, '${a b}', $WHO]}}}");
    assert_eq!(project.entities[0].annotations["a"], json!([{ "name": "$column" }, "${a b}", "env"]));
    let warnings = lines(&project.warnings);
    assert!(warnings.len() == 2 && warnings[0].contains("`column` is not set, so this text"), "{warnings:?}");
    let manifest = "packages:\n p:\n  annotations: {a: $NO}\n  inputs: {b: [$NO]}";
    Case::default()
        .refuses(manifest, &["m:3:20: the variable `NO` is not set", "m:4:16: the variable `NO` is not set"]);
}

#[test]
fn web_sequences_and_webhooks_protect_parameters_unless_the_manifest_decides() {
    let manifest = "packages:
 p:
  actions: {a: {docker: i, inputs: {to: me}}}
  sequences: {inner: {actions: a}, outer: {actions: inner, web: true},
    open: {actions: a, web: true, annotations: {protect-parameters: false}}}
  triggers: {hook: {feed: /whisk.system/webhook/receive}, plain: {}}";
    let project = Case::default().project(manifest);
    let protects = |name: &str| {
        let entity = project.entities.iter().find(|entity| entity.name == name).unwrap();
        entity.annotations.get("protect-parameters").map(|value| *value == true)
    };
    let expected = [None, None, Some(true), Some(false), Some(true), None];
    assert_eq!(["p/a", "p/inner", "p/outer", "p/open", "hook", "plain"].map(protects), expected);
    assert_eq!(lines(&project.warnings), [""; 0]);
}

#[test]
fn the_formats_of_other_platforms_are_named() {
    let case = Case::default();
    for manifest in ["application: {runtimeManifest: {}}", "runtimeManifest: {}", "extensions: {a: {$include: b}}"] {
        case.refuses(manifest, &["m:1:1: Whisp does not read the app.config.yaml of Adobe App Builder"]);
    }
    case.refuses("packages: [{name: p}]", &["m:1:1: Whisp does not read the project.yml of DigitalOcean Functions"]);
    case.refuses("application: {name: a}", &["m:1:1: unsupported key `application` in the manifest; did you mean"]);
}

#[test]
fn undeploying_needs_names_only() {
    let case = Case { undeploy: true, ..Case::default() };
    let project = case.project("packages:\n p:\n  inputs: {a: $UNSET}\n  actions:\n   a: {function: gone.js}");
    assert_eq!(project.entities.len(), 2);
    case.refuses("packages:\n $UNSET:", &["m:2:2: the variable `UNSET` is not set"]);
}

#[test]
fn sequences_follow_their_components() {
    let manifest = "packages:
 p:
  dependencies: {alias: {location: /_/p}}
  sequences:
   outer: {actions: 'alias/middle, default/top, /other/lib/x'}
   middle: {actions: [inner]}
   inner: {actions: q/a}";
    let project = Case::default().project(manifest);
    let names: Vec<&str> = project.entities.iter().map(|entity| entity.name.as_str()).collect();
    assert_eq!(names, ["p", "alias", "p/inner", "p/middle", "p/outer"]);
    let Spec::Sequence(components) = &project.entities[4].spec else { panic!("not a sequence") };
    assert_eq!(
        components.iter().map(Reference::to_string).collect::<Vec<_>>(),
        ["alias/middle", "top", "/other/lib/x"]
    );
}

#[test]
fn a_folder_is_zipped_with_its_includes_and_without_its_excludes() {
    let files =
        &["a/index.js", "a/test/t.js", "a/x.md", "a/.env", "lib/u.js", "lib/.secret", "lib/deep/v.js", "top.txt"];
    let manifest = r#"packages:
 default:
  actions:
   a:
    function: ./a/
    exclude: [a/test, "a/*.md", y.md]
    include:
     - [top.txt]
     - [top.txt, data/]
     - [top.txt, renamed.txt]
     - ["lib/*", common/]
     - ["lib/*/v.js"]
     - [lib/deep, d]"#;
    let project = Case { files, ..Case::default() }.project(manifest);
    let Spec::Action(action) = &project.entities[0].spec else { panic!("not an action") };
    let archive = zip::ZipArchive::new(Cursor::new(STANDARD.decode(action.code.as_ref().unwrap()).unwrap())).unwrap();
    let names: Vec<String> = archive.file_names().map(|name| name.unwrap().into_owned()).collect();
    let expected = "common/deep/v.js common/u.js d/v.js data/top.txt index.js lib/deep/v.js renamed.txt top.txt";
    assert_eq!((names.join(" ").as_str(), action.kind.as_str()), (expected, "nodejs:default"));
    let warnings = lines(&project.warnings);
    assert!(warnings.iter().any(|line| line.starts_with("m:6:33: `y.md` matches nothing")), "{warnings:?}");

    let manifest = "packages:\n p:\n  actions:\n   a:\n    function: a\n    exclude: [test, '*.md']";
    let refusals = ["m:6:15: `test` would not be excluded", "m:6:21: `*.md` would not be excluded"];
    Case { files, ..Case::default() }.refuses(manifest, &refusals);

    let manifest = "packages:\n p:\n  actions:\n   a:\n    function: a\n    include: [[none], [top.txt, ../up]]";
    Case { files, ..Case::default() }.refuses(manifest, &["m:6:15: nothing matches `none`", "m:6:23: '../up"]);
}

#[test]
fn inputs_that_repeat_each_other_are_bounded() {
    let mut manifest = format!("packages:\n p:\n  inputs:\n   a0: {}\n", "x".repeat(1 << 20));
    manifest.extend((1..7).map(|level| format!("   a{level}: [$a{0}, $a{0}, $a{0}]\n", level - 1)));
    assert!(lines(&Case::default().read(&manifest).problems)[0].contains("variables expand to more than"));
}

#[test]
fn an_apps_processes_are_read_as_written_or_refused() {
    let app = |keys: &str| format!("apps:\n  a:\n    image: a\n    {keys}");
    let keys = "release: echo $UNSET\n    workers: {a: 'true'}\n    always-on: yes\n    stop-grace: 1m30s";
    assert_eq!(
        Case::default().project(&app(keys)).entities[0].annotations["whisp-processes"],
        json!({ "release": "echo $UNSET", "workers": { "a": "true" }, "alwaysOn": true, "stopGraceMs": 90_000 })
    );
    for (keys, problem) in [
        ("workers: {a: 2}", "m:4:18: expected a shell command"),
        ("workers: {web: a}", "m:4:15: a worker cannot be named `web`"),
        ("release: [a, b]", "m:4:14: expected a shell command"),
        ("stop-grace: 30", "m:4:17: expected a duration"),
        ("task-timeout: 2d", "m:2:3: a task's time limit"),
    ] {
        Case::default().refuses(&app(keys), &[problem]);
    }
}

#[test]
fn the_word_json_does_not_become_an_empty_object() {
    let manifest = "packages: {p: {inputs: {format: json, quoted: 'json', declared: {type: json}}}}";
    Case::default().refuses(manifest, &["m:1:25: the input `format` has a type's name"]);
    Case { params: &[("format", "[1]")], ..Case::default() }.project(manifest);
}
