//! A Node.js app with a dependency and a build, which needs no registry.

use cluster_tests::client_command::ClientCommand;
use serde_json::json;

const SERVER: &str = "
const { PORT, TOKEN, TOOLCHAIN_VERSION, __OW_STATE_URL, __OW_STATE_TOKEN } = process.env;
const mark = require('fs').readFileSync('built', 'utf8');
const count = async () => {
  const headers = { authorization: `Bearer ${__OW_STATE_TOKEN}` };
  return (await fetch(`${__OW_STATE_URL}/data/visits?increment=1`, { method: 'POST', headers })).json();
};
console.log(`started ${mark}`);
require('http').createServer(async (request, response) => {
  const visits = request.url === '/count' ? await count() : undefined;
  response.end(JSON.stringify({ mark, word: require('words'), token: TOKEN, toolchain: TOOLCHAIN_VERSION, visits }));
}).listen(PORT);
";

/// Writes the folder `shop`, which declares the Node.js versions `range`.
pub fn write(user: &ClientCommand, mark: &str, range: &str) {
    let package = json!({
        "engines": { "node": range },
        "dependencies": { "words": "file:words" },
        "scripts": { "build": "cp mark built", "start": "node server.js" },
    });
    user.write("shop/package.json", package.to_string());
    user.write("shop/.npmrc", "install-links=true");
    user.write("shop/words/package.json", r#"{"name": "words", "version": "1.0.0"}"#);
    user.write("shop/words/index.js", "module.exports = 'installed';");
    user.write("shop/server.js", SERVER);
    user.write("shop/mark", mark);
}
