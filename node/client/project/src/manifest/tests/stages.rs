use super::*;
use crate::stage::StageChoice;

const MANIFEST: &str = "\
project:
  inputs: {region: local}
  packages:
    p:
      actions:
        a: {code: x, runtime: nodejs, inputs: {where: $region, currency: none}, limits: {timeout: 500, memorySize: 128}}
      sequences: {s: {actions: a}}
  apps: {site: }
stages:
  test: {apihost: test.test, inputs: {region: $UNSET}}
";

fn case(stage: Option<&str>) -> Case<'_> {
    Case { stage, files: &["index.html"], ..Case::default() }
}

fn with_live(stage: &str) -> String {
    format!("{MANIFEST}  live: {{{stage}}}")
}

#[test]
fn only_the_chosen_stage_sets_values_limits_and_host_names() {
    let manifest = with_live(
        "namespace: shop, inputs: {region: eu}, apps: {site: {hosts: shop.example.com}}, \
         packages: {p: {actions: {a: {inputs: {currency: EUR}, env: {MODE: live}, limits: {memorySize: 512}}}}}",
    );
    let project = case(Some("live")).project(&manifest);
    assert_eq!(inputs(&project, "p/a"), json!({ "where": "eu", "currency": "EUR", "MODE": "live" }));
    assert_eq!(project.namespaces[0].0, "shop");
    let entity = |name: &str| project.entities.iter().find(|entity| entity.name == name).unwrap();
    assert_eq!(json!(entity("site").app().unwrap().hosts), json!(["shop.example.com"]));
    let Spec::Action(action) = &entity("p/a").spec else { panic!("not an action") };
    let limits: Value = action.limits.iter().map(|limit| (limit.kind.key, limit.value)).collect();
    assert_eq!(limits, json!({ "timeout": 500, "memorySize": 512 }));

    let local = case(None).project(&manifest);
    assert_eq!(inputs(&local, "p/a"), json!({ "where": "local", "currency": "none" }));
    assert!(matches!(local.stage, StageChoice::Refused(_)));
}

#[test]
fn a_mistake_in_a_stage_is_reported_with_its_line() {
    for (stage, expected) in [
        ("apiHost: a.test", "did you mean `apihost`?"),
        ("apihost: ftp://a.test", "expected a URL"),
        ("apihost: ", "expected a single value"),
        ("namespace: ''", "expected the name of a namespace"),
        ("context: ../a", "expected up to 64"),
        ("apihost: 'https://test.test/'", "shares its host with `test`"),
        ("apps: {sites: {hosts: a}}", "did you mean `site`?"),
        ("packages: {p: {actions: {a: {code: y}}}}", "unsupported key `code` in a stage's action"),
        ("packages: {p: {actions: {a: {limits: {timeout: soon}}}}}", "expected"),
        ("packages: {p: {actions: {s: {limits: {timeout: 1}}}}}", "a sequence has no `limits`"),
    ] {
        let problems = lines(&case(Some("live")).read(&with_live(stage)).problems);
        assert!(problems.iter().any(|it| it.starts_with("m:11:") && it.contains(expected)), "{stage}: {problems:?}");
    }
}

#[test]
fn a_misspelled_input_of_a_stage_is_refused_unless_both_names_are_meant() {
    let problems = lines(&case(Some("live")).read(&with_live("inputs: {regions: eu}")).problems);
    assert!(problems.len() == 1 && problems[0].contains("did you mean `region`?"), "{problems:?}");
    for inputs in ["inputs: {regions: eu, region: eu}", "inputs: {region2: eu}"] {
        case(Some("live")).project(&with_live(inputs));
    }
    Case { undeploy: true, ..case(Some("live")) }.project(&with_live("inputs: {regions: eu}"));
}

#[test]
fn a_stage_must_exist_and_excludes_a_deployment_file() {
    case(Some("tests")).refuses(MANIFEST, &["--stage: the manifest has no stage `tests`; did you mean `test`?"]);
    case(Some("live")).refuses("packages: {p: }", &["--stage: the manifest has no stage `live`; declare it"]);
    Case { deployment: Some("packages: {p: }"), ..case(Some("live")) }
        .refuses(&with_live(""), &["d: a deployment file cannot be combined with --stage"]);
}
