name: setup
description: Prepares the Rust image for the gate and the release checks.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        # The container's user doesn't own the checkout.
        git config --global --add safe.directory '*'
        # A runner guarantees only 14 GB of disk, so the jobs mount its unused SDKs here.
        rm -rf /unused-sdks/*/*
        apt-get update && apt-get install -y --no-install-recommends python3-venv iproute2 zstd
        rustup component add clippy rustfmt
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
        micromamba-binary-path: /usr/local/bin/micromamba
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest
