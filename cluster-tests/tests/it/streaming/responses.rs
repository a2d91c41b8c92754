//! Results that the launchers turn into streams: Fetch API responses, bytes and asynchronous generators.

use reqwest::redirect::Policy;

use super::*;

const NODEJS_CODE: &str = "
async function main({ mode }) {
  const headers = [['set-cookie', 'a=1'], ['set-cookie', 'b=2']];
  if (mode === 'json') return Response.json({ error: '<b>' }, { status: 401, headers });
  if (mode === 'redirect') return Response.redirect('http://localhost/next', 302);
  if (mode === 'throw') throw new Error('secret');
  return { body: Buffer.alloc(2 << 20, 255) };
}";

const PYTHON_CODE: &str = "
import asyncio
loops = set()
async def count():
    yield str(await asyncio.sleep(0, len(loops)))
async def main(args):
    loops.add(asyncio.get_running_loop())
    if args['mode'] == 'throw':
        raise Exception('secret')
    return {'body': count() if args['mode'] == 'loops' else b'\\xff' * (2 << 20)}
";

#[test]
fn responses_bytes_and_exceptions_reach_the_client_as_meant() {
    let node = start();
    let api = node.api();
    let flags = json!([{ "key": "web-export", "value": true }, { "key": "web-strict", "value": true }]);
    for (name, kind, code, annotations) in [
        ("nodejs", NODEJS, NODEJS_CODE, flags.clone()),
        ("python", PYTHON, PYTHON_CODE, flags.clone()),
        ("plain", NODEJS, NODEJS_CODE, json!([flags[0]])),
    ] {
        api.put_action(name, kind, code, ActionOptions { annotations: Some(annotations), ..Default::default() });
    }
    // The client needs a TLS provider even for plain HTTP. An error means that one is installed.
    let _ = https::provider().install_default();
    let http = Client::builder().no_proxy().redirect(Policy::none()).timeout(TIMEOUT).build().unwrap();
    let get = |name: &str, mode: &str| {
        http.get(format!("http://{}/api/v1/web/tester/default/{name}?mode={mode}", node.address())).send().unwrap()
    };

    let refused = get("plain", "json");
    assert_eq!(refused.status(), 401);
    assert_eq!(refused.headers()["content-type"], "application/json");
    assert_eq!(refused.headers().get_all("set-cookie").iter().collect::<Vec<_>>(), ["a=1", "b=2"]);
    assert_eq!(refused.text().unwrap(), r#"{"error":"<b>"}"#);
    let moved = get("plain", "redirect");
    assert_eq!(moved.status(), 302);
    assert_eq!(moved.headers()["location"], "http://localhost/next");
    assert_eq!(get("plain", "throw").status(), 500);

    for name in ["nodejs", "python"] {
        let bytes = get(name, "bytes");
        assert_eq!(bytes.headers()["content-type"], "application/octet-stream");
        assert!(bytes.bytes().unwrap() == vec![255; 2 << 20], "{name}");
        let failed = get(&format!("{name}.json"), "throw");
        assert_eq!(failed.status(), 500);
        assert!(!failed.text().unwrap().contains("secret"));
    }
    assert_eq!(get("python", "loops").text().unwrap(), "1");
}
