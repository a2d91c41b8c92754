//! The error of a failed activation as lines to read. In OpenWhisk's runtime, a rejected promise leaves its trace only in the result.

use serde_json::Value;

use super::record::Activation;

/// The trace of the error and of each of its causes, or else its text. Empty for a success.
pub(crate) fn lines(activation: &Activation) -> Vec<String> {
    if activation.response.success {
        return Vec::new();
    }
    describe(&serde_json::from_str(activation.result_json()).unwrap_or_default())
}

fn describe(result: &Value) -> Vec<String> {
    let text = |error: &Value| {
        let readable = [&error["stack"], &error["message"], error].into_iter().find_map(Value::as_str);
        readable.map_or_else(|| error.to_string(), str::to_owned)
    };
    let chain: Vec<String> = std::iter::successors(result.get("error"), |error| error.get("cause")).map(text).collect();
    chain.join("\ncaused by: ").lines().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn a_trace_is_followed_by_its_causes() {
        let result =
            json!({ "error": { "stack": "TypeError: fetch failed\n at a.js:2", "cause": { "message": "refused" } } });
        assert_eq!(super::describe(&result), ["TypeError: fetch failed", " at a.js:2", "caused by: refused"]);
    }
}
