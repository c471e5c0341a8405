name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # the history says which packages have changed
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      # The tests on real parts need root. -E keeps HOME, and with it Go's caches.
      - name: Lint, verify and test
        env:
          HOLDFAST_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
        run: sudo -E env "PATH=$PATH" .ci/run
      - name: Hand the caches back for saving
        if: always()
        run: sudo chown -R "$USER" "$(go env GOCACHE)" "$(go env GOMODCACHE)"

  # Users build with either of the two supported Go releases. The job above has the older one.
  newest-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: stable
          cache-dependency-path: "**/go.sum"
      - run: sudo -E env "PATH=$PATH" make test STRICT=1
      - name: Hand the caches back for saving
        if: always()
        run: sudo chown -R "$USER" "$(go env GOCACHE)" "$(go env GOMODCACHE)"

  # The full tier needs Debian: the guest's kernel and root file system, the images' tools and
  # Chromium come from the host's release. Its unit layer gives the race detector the unchanged packages too.
  full:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    strategy:
      fail-fast: false
      matrix:
        layer: [unit, integration, lifetime, guest, e2e]
    runs-on: ubuntu-24.04
    container:
      image: golang:1.26-bookworm
      options: --privileged --cgroupns=host --init --tmpfs /run:exec
      volumes:
        - /tmp # overlayfs cannot be written to another overlay
        - /var/tmp
        - /dev:/dev # new loop devices must appear
        - /lib/modules:/lib/modules:ro
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # the last release is built from its commit
      - uses: mamba-org/setup-micromamba@v3 # for Traefik
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: make test-full
        env:
          GOFLAGS: -buildvcs=false
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends kmod
          make test-full LAYERS=${{ matrix.layer }}

  arm:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      # With systemd online, the package registers QEMU for arm64 binaries.
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq qemu-user-static
      - run: make compile-arm test-arm64

  # Advisories appear without any change here, so they fail the nightly run and a release, not a pull request.
  vulnerabilities:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: stable
          cache: false
      - run: go install golang.org/x/vuln/cmd/govulncheck@latest
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq libseccomp-dev
      - name: Check the programs that a release contains
        run: go run ./hack/vulncheck
