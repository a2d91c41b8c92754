use super::*;
use crate::{BuildNeed, action_need, plan_action, plan_app};

fn python(programs: &[&str]) -> PlanSettings {
    let programs = programs.iter().map(ToString::to_string).collect();
    PlanSettings { kind: Some("python".to_owned()), programs, ..PlanSettings::default() }
}

fn with_file(text: &str) -> FileTree {
    FileTree::memory([("job/__main__.py", ""), ("job/environment.yml", text)])
}

#[test]
fn a_spec_has_versions_but_no_channel_or_file() {
    for (text, spec) in [(" FFmpeg ", "ffmpeg"), ("a >= 6, <8", "a>=6,<8"), ("a 7.1 lgpl*", "a=7.1=lgpl*")] {
        assert_eq!(parse_spec(text).as_deref(), Some(spec));
    }
    for text in ["", "a b", "a,b", "a=", "*", "c::a", "a[channel=c]", "https://c.test/a", "./a", "a-1-0.conda"] {
        assert_eq!(parse_spec(text), None, "{text}");
        assert!(plan_action(&with_file(""), &python(&[text])).is_err(), "{text}");
    }
}

#[test]
fn the_file_gives_programs_python_and_pips_packages_and_the_settings_win() {
    let text = "\u{feff}dependencies:\r\n- python=3.12.1=h1_0\r\n- pip\r\n- conda-forge::sox=14=h2_0\r\n- ffmpeg=6\r\n- pip: [six]";
    let plan = plan_action(&with_file(text), &python(&["ffmpeg=7"])).unwrap();
    assert_eq!(plan.programs, Programs { required: vec!["ffmpeg=7".into()], optional: vec!["sox=14".into()] });
    assert_eq!(plan.toolchains[0].range.to_string(), "3.12");
    assert!(format!("{:?}", plan.install.steps).contains("six"));
    assert_eq!(plan.warnings, [""; 0]);
    assert_eq!(action_need(&with_file("dependencies: [sox]"), &python(&[])), BuildNeed::Dependencies);
}

#[test]
fn what_cannot_be_used_is_a_warning() {
    for (text, warning) in [
        ("dependencies: [", "not valid YAML"),
        ("stage: test", "has no list `dependencies`"),
        ("dependencies: [pip, 'https://token@c.test/a.conda']", "dependency 2 of job/environment.yml is ignored"),
        ("dependencies: []\nchannels: [bioconda]", "all packages come from conda-forge"),
        ("dependencies: []\nvariables: {A: b}", "`variables` in job/environment.yml is not read"),
        ("dependencies: [{pip: [-r absent.txt]}]", "which is not in the folder"),
        (&format!("dependencies: [{}]", "a,".repeat(65)), "more than 64"),
    ] {
        let plan = plan_action(&with_file(text), &python(&[])).unwrap();
        assert!(matches!(&plan.warnings[..], [only] if only.contains(warning)), "{:?}", plan.warnings);
        assert!(!plan.needs_build(), "{text}");
    }
}

#[test]
fn a_finished_site_gets_no_programs() {
    let tree = FileTree::memory([("index.html", ""), ("environment.yml", "dependencies: [sox]")]);
    assert!(!plan_app(&tree, &PlanSettings::default()).unwrap().needs_build());
    assert!(plan_app(&tree, &PlanSettings { kind: None, ..python(&["sox"]) }).is_err());
}
