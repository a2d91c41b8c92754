#!/usr/bin/env bash
# Deploys a sequence of three actions and invokes it with a valid and an invalid order.

set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=examples/common.sh
source ../common.sh

put packages/orders '{"parameters": [{"key": "prices", "value": {"coffee": 350, "bagel": 275}}]}'
put_action orders/validate nodejs:default validate.js
put_action orders/price python:default price.py
put_action orders/receipt nodejs:default receipt.js
put actions/orders/checkout \
  '{"exec": {"kind": "sequence", "components": ["/_/orders/validate", "/_/orders/price", "/_/orders/receipt"]}}'

for order in '{"items": {"coffee": 2, "bagel": 1}}' '{"items": {"tea": 1}}'; do
  echo "Order $order"
  record=$(invoke orders/checkout "$order")
  print_steps "$record"
  jq -c .response.result <<<"$record"
done
