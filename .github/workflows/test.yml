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
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      # The tests on real parts need root. -E keeps HOME, and with it Go's caches.
      - name: Lint, verify and make test
        if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: sudo -E env "PATH=$PATH" .ci/run
      - name: make test-full
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: sudo -E env "PATH=$PATH" GOFLAGS="-buildvcs=false -trimpath" make test-full
      - name: Hand the caches back for saving
        if: always()
        run: sudo chown -R "$USER" "$(go env GOCACHE)" "$(go env GOMODCACHE)"

  arm:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false
      # With systemd online, the package registers QEMU for arm64 binaries.
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq qemu-user-static
      - run: make compile-arm test-arm64
