name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            target
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # Red-DiscordBot, which the tests run, supports no later version.
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      # .ci/run would compile it.
      - uses: taiki-e/install-action@nextest
      - name: Let a user without root have the sandbox of `apolo dev`
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run
      - name: Give what root has built back to the user who saves the cache
        run: sudo chown -R "$USER" ~/.cargo target

  # The Rust tests depend on chaos/, which needs Linux. This job runs the binary and its packages.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            target
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: rustup toolchain install
      - run: cargo build --locked --bin apolo
      - run: target/debug/apolo dev --for 30s
      - run: target/debug/apolo dev --nodes 3 --for 30s
      - run: deploy/packaging/test target/debug/apolo

  deny:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2
