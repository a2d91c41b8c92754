# Runs the slow tests, the fuzz targets and chaos with a new seed: every night, on request, and for a tag (ci.yml).
name: Full

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_call:
  workflow_dispatch:
    inputs:
      seed:
        description: The seed of a run to repeat (default is a new one)
        type: string

permissions:
  contents: read

jobs:
  # A job of its own, so that a failed job runs again with the seed that made it fail.
  seed:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      seed: ${{ steps.choose.outputs.seed }}
      variables: ${{ steps.choose.outputs.variables }}
    steps:
      - id: choose
        name: Choose and print the seed
        env:
          GIVEN: ${{ inputs.seed }}
        run: |
          seed=${GIVEN:-$SRANDOM}
          if [[ ! $seed =~ ^[0-9]{1,18}$ ]]; then
            echo "::error::the seed must be a number of at most 18 digits"
            exit 1
          fi
          variables="WHISP_TEST_SEED=$seed PROPTEST_RNG_SEED=$seed"
          printf 'seed=%s\nvariables=%s\n' "$seed" "$variables" >>"$GITHUB_OUTPUT"
          echo "Repeat a failure with \`$variables ./dev test NAME\` or \`./dev chaos --seed $seed\`." | tee -a "$GITHUB_STEP_SUMMARY"

  tests:
    needs: seed
    strategy:
      fail-fast: false
      # Most slow tests need a machine to themselves, and a job may take six hours.
      matrix:
        part: [1, 2, 3, 4]
    uses: ./.github/workflows/debian.yml
    with:
      name: tests-${{ matrix.part }}
      # The kubelet's tests need cgroup v1, which the runners lack. With a filter, --full does not fuzz.
      command: >-
        rustup target add x86_64-pc-windows-gnu &&
        ${{ needs.seed.outputs.variables }} ./dev test --full
        -E 'not test(/^helm::slow::pods::/)' --partition=hash:${{ matrix.part }}/4
      cache: full
      timeout-minutes: 360

  fuzz:
    uses: ./.github/workflows/debian.yml
    with:
      name: fuzz
      command: ./dev fuzz 600
      cache: fuzz

  chaos:
    needs: seed
    uses: ./.github/workflows/debian.yml
    with:
      name: chaos
      # The fixed scenarios are among the slow tests.
      command: ./dev chaos --seed ${{ needs.seed.outputs.seed }}
      cache: chaos
      timeout-minutes: 360
