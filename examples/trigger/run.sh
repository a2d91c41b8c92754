#!/usr/bin/env bash
# Connects a trigger to two actions, fires it, disables one rule and fires it again.

set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=examples/common.sh
source ../common.sh

put packages/sensors '{}'
put_action sensors/convert python:default convert.py
put_action sensors/alert nodejs:default alert.js
put triggers/temperature '{"parameters": [{"key": "limit", "value": 8}]}'
put rules/convert-reading '{"trigger": "/_/temperature", "action": "/_/sensors/convert"}'
put rules/alert-on-reading '{"trigger": "/_/temperature", "action": "/_/sensors/alert"}'

# Each log line of a trigger's record is a JSON object that describes what one rule did.
fire() { # JSON
  local id outcomes rule activation
  echo "Fire $1"
  id=$(api POST triggers/temperature "$1" | jq -r .activationId)
  outcomes=$(await_record "$id" | jq -r '.logs | map(fromjson) | sort_by(.rule)[] | "\(.rule) \(.activationId // "")"')
  while read -r rule activation; do
    printf '  %s: ' "${rule#*/}"
    if [[ $activation ]]; then await_record "$activation" | jq -c .response.result; else echo 'did not run'; fi
  done <<<"$outcomes"
}

fire '{"sensor": "fridge", "celsius": 11}'
api POST rules/alert-on-reading '{"status": "inactive"}' >/dev/null
fire '{"sensor": "fridge", "celsius": 20}'
api POST rules/alert-on-reading '{"status": "active"}' >/dev/null
