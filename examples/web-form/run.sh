#!/usr/bin/env bash
# Deploys a web action that serves and handles an HTML form, and calls it as a browser would.

set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=examples/common.sh
source ../common.sh

put packages/meetup '{}'
# `final` keeps visitors from overriding the parameter `event`.
put_action meetup/signup nodejs:default signup.js '{
  "parameters": [{"key": "event", "value": "Rust meetup"}],
  "annotations": [{"key": "web-export", "value": true}, {"key": "final", "value": true}]
}'

# A web action's URL names the namespace, because the request carries no key.
namespace=$(api GET packages/meetup | jq -r .namespace)
url=$WHISP_HOST/api/v1/web/$namespace/meetup/signup

browse() { curl -sS -w '\n-> %{http_code} %{content_type}\n\n' "$@" "$url"; }

browse
browse --data-urlencode 'name=Ada <Lovelace>'
browse --data-urlencode 'name='
echo "Open $url in a browser."
