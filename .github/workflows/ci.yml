name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        # A newly published advisory should fail the weekly run, not an unrelated pull request.
        command: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request')
          && '[".ci/run", ".ci/run --long", "cargo xtask audit --no-advisories"]'
          || '[".ci/run --upgrade", ".ci/run --all-versions", "cargo xtask audit"]') }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade test builds earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false

      # The build, the servers and the tests' clusters need more than the 14 GB that a runner guarantees.
      - name: Free disk space
        if: startsWith(matrix.command, '.ci/run')
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /opt/hostedtoolcache

      - name: Build the Debian image
        run: docker build --tag plimsoll-ci .ci

      # --privileged: tests mount file systems and create network namespaces.
      # --init: tests kill servers, whose orphaned children must be reaped.
      # --cpuset-cpus: the number of concurrent clusters, and so their memory, grows with the cores.
      - name: Run
        env:
          COMMAND: ${{ matrix.command }}
        run: |
          docker run --rm --privileged --init --cpuset-cpus 0,1 --shm-size 2g \
            --ulimit nofile=65536:65536 --volume "$PWD:/checkout:ro" --workdir /plimsoll \
            plimsoll-ci sh -ec "cp -R /checkout/. .; exec $COMMAND"
