#!/usr/bin/env bash
# Deploys a conductor that tries payment cards in turn, and invokes it twice.

set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=examples/common.sh
source ../common.sh

put packages/payments '{}'
put_action payments/charge nodejs:default charge.js \
  '{"parameters": [{"key": "balances", "value": {"debit": 20, "credit": 500}}]}'
put_action payments/pay nodejs:default pay.js '{"annotations": [{"key": "conductor", "value": true}]}'

for amount in 80 900; do
  echo "Pay $amount"
  record=$(invoke payments/pay "{\"amount\": $amount, \"cards\": [\"debit\", \"credit\"]}")
  print_steps "$record"
  jq -c .response.result <<<"$record"
done
