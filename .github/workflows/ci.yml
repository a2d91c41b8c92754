# Runs both halves of .ci/run, side by side, on every change.
# A tag such as v1.2.3 also runs full.yml, and then publishes the packages of `./dev dist`.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # The only job that pins Rust, because a new release brings new lints.
  lint:
    uses: ./.github/workflows/debian.yml
    with:
      name: lint
      command: ./dev lint && ./dev lint --platforms
      cache: lint
      image: rust:1.95-bookworm

  tests:
    uses: ./.github/workflows/debian.yml
    with:
      name: tests
      command: ./dev test
      cache: tests

  advisories:
    uses: ./.github/workflows/advisories.yml

  # What a new user does: no container, no cache, no root, and only the commands that ./dev asks for.
  first-run:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup update stable && rustup default stable
      - name: Follow the advice of the host check
        run: |
          # Exit status 1 comes with advice, and 124 means that the build has begun.
          timeout 20 ./dev run 2>advice.log || [[ $? =~ ^(1|124)$ ]]
          cat advice.log
          sed -n '/^    sudo /p' advice.log >advice.sh
          bash -ex advice.sh
      - name: Call the sample action, and stop the node
        run: |
          touch run.log
          ./dev run >>run.log 2>&1 &
          dev=$!
          tail --follow --lines +1 --pid "$dev" run.log &
          while kill -0 "$dev" && ! grep -q 'Ctrl-C stops the node' run.log; do sleep 1; done
          grep -F 'Hello, Whisp!' run.log
          kill "$dev"
          wait "$dev"

  full:
    if: github.ref_type == 'tag'
    uses: ./.github/workflows/full.yml

  # What is published is built without a cache.
  servers:
    if: github.ref_type == 'tag'
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # The packages need the glibc of the system that builds them, or a newer one.
    container: rust:bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Trust the checkout, which another user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag names the version in Cargo.toml
        run: |
          version=$(cargo pkgid --locked -p whisp | sed 's/.*[#@]//')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version"
            exit 1
          fi
      - run: ./dev dist
      - uses: actions/upload-artifact@v7
        with:
          name: packages-server-${{ runner.arch }}
          path: target/packages/
          if-no-files-found: error

  # Linking needs Apple's SDK, and ./dev needs Linux, so the clients job packs these programs.
  macos:
    if: github.ref_type == 'tag'
    strategy:
      matrix:
        target: [aarch64-apple-darwin, x86_64-apple-darwin]
    runs-on: macos-15
    timeout-minutes: 45
    env:
      TARGET: ${{ matrix.target }}
      CARGO_PROFILE_DIST_STRIP: symbols
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal --target "$TARGET"
      - run: cargo +stable build --locked -p whisp --bin whisp --no-default-features --profile dist --target "$TARGET"
      - uses: actions/upload-artifact@v7
        with:
          name: program-${{ matrix.target }}
          path: target/${{ matrix.target }}/dist/whisp
          if-no-files-found: error

  clients:
    needs: macos
    strategy:
      matrix:
        target:
          - x86_64-unknown-linux-musl
          - aarch64-unknown-linux-musl
          - x86_64-apple-darwin
          - aarch64-apple-darwin
          - x86_64-pc-windows-gnu
    runs-on: ${{ matrix.target == 'aarch64-unknown-linux-musl' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 45
    container: rust:bookworm
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Trust the checkout, which another user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: endsWith(matrix.target, 'darwin')
        uses: actions/download-artifact@v8
        with:
          name: program-${{ matrix.target }}
          path: target/macos
      - if: endsWith(matrix.target, 'darwin')
        run: chmod +x target/macos/whisp && ./dev dist --client "$TARGET" --binary target/macos/whisp
      - if: ${{ !endsWith(matrix.target, 'darwin') }}
        run: ./dev dist --client "$TARGET"
      - uses: actions/upload-artifact@v7
        with:
          name: packages-client-${{ matrix.target }}
          path: target/packages-${{ matrix.target }}/
          if-no-files-found: error

  # Runs the Linux packages that will be published, on both processors.
  install:
    needs: [servers, clients]
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          path: artifacts
      - name: Install the server
        run: |
          sudo apt-get update
          sudo apt-get install --yes ./artifacts/packages-server-"$RUNNER_ARCH"/whisp_*.deb
          sudo whisp setup --example
      - name: Call a function and build two apps with the client
        run: |
          mkdir client
          tar -xf artifacts/packages-client-"$(uname -m)"-unknown-linux-musl/*.tar.gz --strip-components 1 -C client
          PATH=$PWD/client:$PATH
          whisp action invoke greet --result | grep 'Hello, world!'
          sh cluster-tests/tests/it/packages/build-apps.sh | diff - <(printf 'from npm\nfrom pip\n')
      - if: failure()
        run: sudo journalctl --unit whisp --no-pager

  release:
    needs: [lint, tests, advisories, first-run, full, install]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          path: artifacts
      - name: Collect the packages and their checksums
        run: |
          mkdir packages
          mv artifacts/*/whisp* packages
          cat artifacts/*/SHA256SUMS >packages/SHA256SUMS
      - name: Publish the release
        working-directory: packages
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum --check SHA256SUMS
          options=(--verify-tag --title "Whisp ${GITHUB_REF_NAME#v}")
          if [[ $GITHUB_REF_NAME == *-* ]]; then options+=(--prerelease); fi
          changelog=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/docs/reference/changelog.md
          gh release create "$GITHUB_REF_NAME" "${options[@]}" --notes "See the [changelog]($changelog)." ./*
