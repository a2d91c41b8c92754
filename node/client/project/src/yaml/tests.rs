use proptest::prelude::*;
use serde_json::{Value, json};
use whisp_client::scalars;

use super::{write::Mapping, *};

fn read(text: &str) -> Result<Value, String> {
    parse("f", text).map(|node| node.to_json()).map_err(|problem| problem.to_string())
}

#[test]
fn long_keys_read_back() {
    let key = "k".repeat(2000);
    let (value, mut inner, mut mapping) = (json!({ &key: 1 }), Mapping::default(), Mapping::default());
    inner.set(&key, value.clone());
    mapping.nest(&key, inner);
    assert_eq!(read(&mapping.to_yaml()), Ok(json!({ &key: { &key: value } })));
}

#[test]
fn exported_values_keep_their_types() {
    let value = scalars::parse(r#"["NO", "01234", "81234e5", 81234e5, 1e21, -1e300, 1e-7, 1.10, false]"#).unwrap();
    let mut mapping = Mapping::default();
    mapping.set("a", value.clone());
    assert_eq!(scalars::parse_yaml(&parse("f", &mapping.to_yaml()).unwrap())["a"], value);
    mapping.set("b", scalars::parse("12345678901234567890123e5").unwrap());
    assert!(mapping.to_yaml().ends_with("b: 12345678901234567890123e+5\n"));
}

proptest! {
    #[test]
    fn written_values_read_back(key in "(?s).{0,8}|<<|no|[0-9_.e]{1,4}", text in "(?s).{0,20}|null|y|0x1", whole: i64, float in -1e30..1e30) {
        let value = json!({ &key: [&text, whole, float, null, {}, []] });
        let mut mapping = Mapping::default();
        mapping.set(&key, value.clone());
        prop_assert_eq!(read(&mapping.to_yaml()), Ok(json!({ &key: value })));
    }
}
