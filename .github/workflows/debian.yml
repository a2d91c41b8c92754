# Runs one command as root in Debian 12, with namespaces, cgroups, loop devices and cached dependencies.
#
# A job's `container` would not do. It gets the runner's Docker socket, whose containers see neither the files nor the
# network of the tests, and no step could prepare the host.
name: Debian

on:
  workflow_call:
    inputs:
      name:
        description: Names the job's reports, and is unique within a run
        type: string
        required: true
      command:
        description: Shell command, which runs in the checkout
        type: string
        required: true
      cache:
        description: The same name for commands that compile the same dependencies
        type: string
        required: true
      image:
        description: Debian 12 with Rust, by default the current stable release
        type: string
        default: rust:bookworm
      timeout-minutes:
        description: GitHub allows at most 360
        type: number
        default: 120

permissions:
  contents: read

env:
  IMAGE: ${{ inputs.image }}

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.timeout-minutes }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0 # The upgrade tests build the previous release.
      - name: Prepare the host
        run: |
          # A runner guarantees only 14 GB of free space.
          sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift /opt/hostedtoolcache
          # Tests start sandboxes without root.
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          # The container's Docker engine cannot load modules.
          sudo modprobe br_netfilter
          mkdir -p ~/cache/registry ~/cache/whisp
      - id: rust
        name: Find the version of Rust, which is part of the cache key
        run: |
          version=$(docker run --rm "$IMAGE" printenv RUST_VERSION)
          echo "version=$version" >>"$GITHUB_OUTPUT"
      - uses: actions/cache@v5
        with:
          key: ${{ inputs.cache }}-${{ steps.rust.outputs.version }}-${{ hashFiles('Cargo.*', '.cargo/*', '.ci/tools/**', '.ci/dev/install/*', '.github/workflows/debian.yml') }}
          # The servers and system images would not fit into a repository's 10 GB.
          path: |
            ~/cache/registry
            ~/cache/whisp/rocksdb
            ~/cache/whisp/target
            ~/cache/whisp/tools
      - name: Start the container
        run: |
          sudo chown -R 0:0 ~/cache
          # Docker and the sandboxes mount overlays, whose directories cannot be on the container's own overlay.
          docker run --detach --name debian --privileged --init --cgroupns private \
            --shm-size 2g --ulimit nofile=524288 --sysctl net.ipv6.conf.all.disable_ipv6=0 \
            --volume /var/lib/docker --volume /tmp --volume /var/tmp \
            --volume ~/cache/registry:/usr/local/cargo/registry --volume ~/cache/whisp:/root/.cache/whisp \
            --volume "$PWD:/whisp" --workdir /whisp --env WHISP_TEST_SKIPS=fail \
            "$IMAGE" sleep infinity
          docker exec --interactive debian bash -e <<'END'
          git config --system safe.directory /whisp
          chmod 1777 /tmp /var/tmp
          # A container has only the devices that existed when it started.
          for number in {0..255}; do [[ -e /dev/loop$number ]] || mknod -m 600 "/dev/loop$number" b 7 "$number"; done
          END
      - name: ${{ inputs.command }}
        env:
          COMMAND: ${{ inputs.command }}
        run: docker exec debian bash -ec "$COMMAND"
      - name: Keep only the dependencies for the cache
        if: ${{ !cancelled() }}
        run: |
          docker kill debian
          sudo chown -R "$(id -u):$(id -g)" ~/cache
          find ~/cache/whisp -path '*/target/*/deps/*' -type f \
            \( -perm -u+x ! -name '*.so' -o -name 'libwhisp*' -o -name 'libnode-*' -o -name '*.dwo' \) -delete
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: reports-${{ inputs.name }}-${{ github.run_attempt }}
          path: |
            target/nextest/*/junit.xml
            ~/cache/whisp/dockerd.log
            ~/cache/whisp/fuzz/*-*-*
          if-no-files-found: ignore
