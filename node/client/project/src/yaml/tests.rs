use proptest::prelude::*;
use serde_json::{Value, json};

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

proptest! {
    #[test]
    fn written_values_read_back(key in "(?s).{0,8}|<<|no|[0-9_.e]{1,4}", text in "(?s).{0,20}|null|y|0x1", whole: i64, float in -1e30..1e30) {
        let value = json!({ &key: [&text, whole, float, null, {}, []] });
        let mut mapping = Mapping::default();
        mapping.set(&key, value.clone());
        prop_assert_eq!(read(&mapping.to_yaml()), Ok(json!({ &key: value })));
    }
}
