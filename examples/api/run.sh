#!/usr/bin/env bash
# Publishes a web action as a REST API with a key and a rate limit, calls it, and reads the key's usage.

set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=examples/common.sh
source ../common.sh

# Only the gateway gets this secret, so nobody can bypass the API's policies through the web action's own URL.
secret=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
put_action books nodejs:default books.js '{
  "annotations": [{"key": "web-export", "value": true}, {"key": "require-whisk-auth", "value": "'"$secret"'"}]
}'

# `wsk api delete /library` and `wsk api create --config-file FILE` make these requests. Deleting the API of an earlier
# run also deletes its keys and resets its rate limit.
manage() { curl -sS -u "$WHISP_AUTH" -X "$1" "$WHISP_HOST/api/v1/web/whisk.system/apimgmt/$2" "${@:3}"; }
manage DELETE 'deleteApi?basepath=/library' >/dev/null
apidoc=$(sed "s/SECRET/$secret/" swagger.json | jq '{apidoc: {namespace: "_", swagger: .}}')
created=$(manage POST createApi -H 'Content-Type: application/json' --data-binary "$apidoc")
url=$(jq -er .gwApiUrl <<<"$created") || fail "createApi failed: $created"
echo "The API is at $url"

issued=$(api POST 'apikeys?api=/library' '{"name": "example"}')
key=$(jq -r .key <<<"$issued")

get() { # PATH [CURL_ARGUMENT...]
  local response
  response=$(curl -sS -w '%{http_code}' "$url$1" "${@:2}")
  echo "GET $1 -> ${response: -3} $(jq -c . <<<"${response%???}")"
}

get /books
get /books/1
echo "With a key that may make two calls an hour:"
for id in 1 3 2; do
  get "/books/$id" -H "X-API-Key: $key"
done

# Usage is stored about a second after a call.
for _ in {1..300}; do
  usage=$(api GET "apiusage?key=$(jq -r .id <<<"$issued")")
  [[ $(jq .total.calls <<<"$usage") != 3 ]] || break
  sleep 0.1
done
echo "The key's calls by status: $(jq -c .total.statuses <<<"$usage")"
