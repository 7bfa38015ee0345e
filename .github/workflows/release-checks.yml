# Runs each part of tests/release.sh, and the tests that need other machines: every night, and before a release is published.
name: release-checks
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        part: [gate, seeds, threads, lowest-versions, macos, redmine, packages, compatibility, plain-api, single-sign-on]
    runs-on: ubuntu-latest
    timeout-minutes: 240
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
      volumes: ["/usr/local/lib/android:/unused-sdks/android", "/usr/share/dotnet:/unused-sdks/dotnet"]
    env:
      CORNDOGS_TEST_ARCHITECTURES: x86_64 aarch64
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      # llvm-tools enables profile-guided optimization.
      - run: rustup target add aarch64-apple-darwin aarch64-unknown-linux-gnu && rustup component add llvm-tools
      - run: tests/release.sh ${{ matrix.part }}
      - if: matrix.part == 'packages'
        uses: actions/upload-artifact@v7
        with:
          name: packages
          path: dist/
          if-no-files-found: error
  arm-packages:
    needs: linux
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: dist
      - run: sudo env "PATH=$PATH" packaging/check.sh dist
  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
      - run: rustup update stable
      - run: ./tests/run.sh
