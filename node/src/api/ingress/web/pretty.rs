//! Indents JSON text without parsing it, so that numbers and member order stay as the action wrote them.

/// The most whitespace to add. Indentation grows with depth, and would let a 1 MiB result take hundreds.
const MAX_ADDED: usize = 4 << 20;

/// Formats valid `json` as OpenWhisk does: one member per line, indented by two spaces, and array elements on one
/// line. Returns it unchanged if that would add more than [`MAX_ADDED`] bytes.
pub fn pretty(json: &str) -> String {
    let bytes = json.as_bytes();
    let mut out = String::with_capacity(json.len() * 2);
    // For each open container, whether it is an object.
    let mut open = Vec::new();
    let mut depth = 0_usize;
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        let end = token_end(bytes, at);
        match byte {
            b' ' | b'\n' | b'\r' | b'\t' => {}
            b'{' => {
                open.push(true);
                depth += 1;
                out.push('{');
                if !json[end..].trim_start().starts_with('}') {
                    new_line(&mut out, depth);
                }
            }
            b'}' => {
                open.pop();
                depth = depth.saturating_sub(1);
                if !out.ends_with('{') {
                    new_line(&mut out, depth);
                }
                out.push('}');
            }
            b'[' => {
                open.push(false);
                out.push('[');
            }
            b']' => {
                open.pop();
                out.push(']');
            }
            b',' if open.last() == Some(&true) => {
                out.push(',');
                new_line(&mut out, depth);
            }
            b',' => out.push_str(", "),
            b':' => out.push_str(": "),
            _ => out.push_str(&json[at..end]),
        }
        if out.len() > json.len() + MAX_ADDED {
            return json.to_owned();
        }
        at = end;
    }
    out
}

/// The end of the string, scalar, punctuation mark or whitespace character that starts at `start`.
fn token_end(bytes: &[u8], start: usize) -> usize {
    let is_delimiter = |byte: &u8| b"{}[],: \n\r\t".contains(byte);
    match bytes[start] {
        b'"' => {
            let mut at = start + 1;
            while let Some(found) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
                if bytes[at + found] == b'"' {
                    return at + found + 1;
                }
                at += found + 2;
            }
            bytes.len()
        }
        byte if is_delimiter(&byte) => start + 1,
        _ => bytes[start..].iter().position(is_delimiter).map_or(bytes.len(), |length| start + length),
    }
}

fn new_line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use protocol::json::compact;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn objects_are_indented_and_arrays_are_not() {
        let json = r#" {"z":1.50,"a":[ 1,{"s":"ä{\",:\\"} ,[]],"e":{ }} "#;
        let expected = "{\n  \"z\": 1.50,\n  \"a\": [1, {\n    \"s\": \"ä{\\\",:\\\\\"\n  }, []],\n  \"e\": {}\n}";
        assert_eq!(pretty(json), expected);
        assert_eq!(pretty("null"), "null");
    }

    #[test]
    fn deep_nesting_does_not_multiply_the_size() {
        let json = format!("{}[{}0]{}", r#"{"a":"#.repeat(400), r#"{"b":1},"#.repeat(10_000), "}".repeat(400));
        assert_eq!(pretty(&json), json);
    }

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![any::<i32>().prop_map(Value::from), r#"[ "\\{}\[\],:ä\n]{0,6}"#.prop_map(Value::from)];
        leaf.prop_recursive(4, 30, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map(r#"["\\{a]{0,3}"#, inner, 0..4).prop_map(|members| json!(members)),
            ]
        })
    }

    proptest! {
        #[test]
        fn only_whitespace_between_tokens_changes(value in value()) {
            let indented = pretty(&format!("{value:#}"));
            prop_assert_eq!(&indented, &pretty(&value.to_string()));
            prop_assert_eq!(compact(&indented).into_owned(), value.to_string());
        }
    }
}
