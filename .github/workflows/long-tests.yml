name: long tests

on:
  schedule:
    - cron: "47 1 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    # The most that GitHub allows.
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: taiki-e/install-action@nextest
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends nftables iproute2
      # Root may mount file systems and cut the network. Most tests only wait, and those that measure time still run alone.
      - run: sudo --preserve-env env HOME="$HOME" PATH="$PATH" chaos/long-tests --test-threads 4
