name: simulation

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  seeds:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            target
          key: simulation-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
      - run: chaos/simulation --seeds 0..200 --require-all
      - name: Try seeds that have never run
        if: github.event_name == 'schedule'
        run: |
          first=$(date +%s)0000
          chaos/simulation --seeds "$first..$((first + 10000))" --require-all
