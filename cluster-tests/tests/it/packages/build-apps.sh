#!/bin/sh
# Deploys two apps whose dependencies the node must install, and prints their answers. It needs no registry.
# The arguments are passed to `whisp app`.
set -e
cd "$(mktemp -d)"
mkdir js py package answer answer-1.dist-info

echo '{"name": "answer", "version": "1.0.0"}' >package/package.json
echo 'module.exports = "from npm";' >package/index.js
tar -czf js/answer.tgz package
echo '{"dependencies": {"answer": "file:answer.tgz"}}' >js/package.json
echo 'require("http").createServer((_, response) => response.end(require("answer"))).listen(process.env.PORT);' >js/server.js

echo 'TEXT = b"from pip"' >answer/__init__.py
printf 'Metadata-Version: 2.1\nName: answer\nVersion: 1\n' >answer-1.dist-info/METADATA
printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n' >answer-1.dist-info/WHEEL
: >answer-1.dist-info/RECORD
python3 -m zipfile --create py/answer-1-py3-none-any.whl answer answer-1.dist-info
echo ./answer-1-py3-none-any.whl >py/requirements.txt
echo 'web: python server.py' >py/Procfile
cat >py/server.py <<'END'
import answer, os, wsgiref.simple_server
def app(environ, start_response):
    start_response("200 OK", [])
    return [answer.TEXT]
wsgiref.simple_server.make_server("", int(os.environ["PORT"]), app).serve_forever()
END

for app in js py; do
  whisp app deploy "$app" "$app" "$@" >&2 </dev/null
  python3 -c "from urllib.request import *
print(urlopen(Request('http://127.0.0.1:3233', headers={'Host': '$app.localhost'})).read().decode())"
done
