# Checks the dependencies against RustSec's advisories: for every change (ci.yml), and every night for new ones.
name: Advisories

on:
  schedule:
    - cron: "53 2 * * *"
  workflow_call:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup update stable && rustup default stable
      - run: ./dev audit
