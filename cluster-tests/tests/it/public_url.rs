//! The URLs of the API that actions find in their environment.

use cluster_tests::{
    client::ActionOptions,
    node::{Options, TestNode, program},
};
use serde_json::json;

const PUBLIC: &str = "https://fn.test/whisp";
const NODEJS: &str = "const main = () => ({ host: process.env.__OW_API_HOST, url: process.env.__OW_PUBLIC_URL })";
const PYTHON: &str = "from os import environ
def main(args):
    return {'host': environ['__OW_API_HOST'], 'url': environ['__OW_PUBLIC_URL']}
";

#[test]
fn actions_get_the_public_url_and_on_request_as_their_api_host() {
    for (setting, is_public) in [("", false), ("containers.api_host = 'public'\n", true)] {
        let config = format!("http.public_url = '{PUBLIC}/'\n{setting}");
        let node = TestNode::start(program(), Options { config, ..Options::default() });
        let api = node.api();
        for (name, code) in [("nodejs", NODEJS), ("python", PYTHON)] {
            api.put_action(name, &format!("{name}:default"), code, ActionOptions::default());
            let result = api.post(&format!("/actions/{name}?blocking=true&result=true"), &json!({})).expect(200);
            assert_eq!(result["url"], PUBLIC, "{name}");
            let host = result["host"].as_str().expect("a text");
            if is_public {
                assert_eq!(host, PUBLIC, "{name}");
            } else {
                let port = format!(":{}", node.address().port());
                assert!(host.starts_with("http://") && host.ends_with(&port), "{name}: {host}");
            }
        }
    }
}
