# Runs the gate for every change.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true
jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The tests install Debian packages, and need root for namespaces and mounts.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
      volumes: ["/usr/local/lib/android:/unused-sdks/android", "/usr/share/dotnet:/unused-sdks/dotnet"]
    env:
      CORNDOGS_TEST_CACHE: /var/cache/corndogs-gate
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      # The gate itself discards whatever is outdated.
      - uses: actions/cache@v5
        with:
          path: |
            /var/cache/corndogs-gate
            /usr/local/cargo/registry
          key: gate-${{ hashFiles('Cargo.*', '**/requirements*.txt', '**/install.sh', '.github/workflows/ci.yml') }}
          restore-keys: gate-
      - run: .ci/run
