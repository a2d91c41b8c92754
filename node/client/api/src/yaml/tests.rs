use proptest::prelude::*;
use serde_json::json;

use super::*;

fn read(text: &str) -> Result<Value, String> {
    parse("f", text).map(|node| node.to_json()).map_err(|problem| problem.to_string())
}

#[test]
fn plain_settings_follow_yaml_1_1_without_octal_numbers() {
    let text = "[0, -7, 010, 089, 0x1f, 1_000, 1.50, .5, 1e3, no, On, ~, 1.2.3, -inf, 1e999, 0+1, '1', !!str 2, 1:30]";
    let expected = json!([
        0, -7, "010", "089", 31, 1000, 1.5, 0.5, 1000.0, false, true, null, "1.2.3", "-inf", "1e999", "0+1", "1", "2",
        "1:30"
    ]);
    assert_eq!(read(text), Ok(expected));
}

#[test]
fn own_keys_win_over_merged_ones() {
    assert_eq!(read("a: &a {x: 1, z: 2}\nb: {<<: *a, x: 3}\n").unwrap()["b"], json!({ "x": 3, "z": 2 }));
}

#[test]
fn errors_have_a_location() {
    for (text, start) in [
        ("a: 1\nb: 2\na: 3\n", "f:3:1: the key `a` appears twice"),
        ("a:\n  b: 1\n c: 2\n", "f:3:"),
        ("a: 1\n---\nb: 2\n", "f:3:1: the file has a second YAML document"),
        ("a:\u{a0}1\nb: 2\n", "f:1:1: this line has a no-break space"),
        ("a:\n  b:\u{a0}1\n", "f:2:1: this line has a no-break space"),
        ("a: !secret x\n", "f:1:"),
        ("a: &a [*a]\n", "f:1:8: an alias cannot refer"),
        ("{a: 1}: 2\n", "f:1:1: a key must be text"),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.starts_with(start), "{text:?}: {error}");
    }
}

#[test]
fn an_unquoted_cron_pattern_gets_advice() {
    for pattern in ["* * * * *", "*/5 * * * *", "@daily"] {
        let error = read(&format!("cron: {pattern}\n")).unwrap_err();
        assert!(error.contains("quote a value"), "{error}");
    }
}

#[test]
fn nesting_and_alias_expansion_are_bounded() {
    assert!(read(&format!("{}{}", "[".repeat(150), "]".repeat(150))).unwrap_err().contains("100 levels"));
    let mut bomb = format!("a0: &a0 {}\n", "x".repeat(10_000));
    for level in 1..40 {
        bomb.push_str(&format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1));
    }
    assert!(read(&bomb).unwrap_err().contains("with its aliases expanded"));
}

proptest! {
    #[test]
    fn no_text_panics(text in "[a-c0-9 \n\t:#&*!|>'\"%,?<\\[\\]{}-]{0,60}") {
        let _ = read(&text);
    }
}
