# Builds and tests the packages and the image, and keeps them as artifacts of the run. It publishes nothing.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long-tests:
    uses: ./.github/workflows/long-tests.yml

  packages:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-x64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: linux-x64-musl, runner: ubuntu-24.04, musl: true }
          - { platform: linux-arm64-musl, runner: ubuntu-24.04-arm, musl: true }
          - { platform: darwin-x64, runner: macos-15-intel }
          - { platform: darwin-arm64, runner: macos-15 }
    name: packages (${{ matrix.platform }})
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - name: Build on Debian 12, so that the binary runs with older C libraries than the runner's
        if: runner.os == 'Linux' && !matrix.musl
        run: |
          rust=$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)
          docker run --rm --env APOLO_COMMIT="$GITHUB_SHA" --volume "$PWD:/src" --workdir /src "rust:$rust-bookworm" \
            cargo build --profile dist --locked --bin apolo
      - name: Build on Alpine, which links musl statically
        if: matrix.musl
        run: |
          rust=$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)
          docker run --rm --env APOLO_COMMIT="$GITHUB_SHA" --volume "$PWD:/src" --workdir /src "rust:$rust-alpine" \
            sh -ec 'apk add build-base; cargo build --profile dist --locked --bin apolo'
      - name: Build
        if: runner.os == 'macOS'
        run: |
          rustup toolchain install
          cargo build --profile dist --locked --bin apolo
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: test "$(target/dist/apolo --version)" = "apolo ${GITHUB_REF_NAME#v}"
      - run: deploy/packages target/dist/apolo dist
      - name: Allow the test its network namespaces
        if: runner.os == 'Linux'
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: deploy/packaging/test --made dist
        if: ${{ !matrix.musl }}
      - name: Install the packages on Alpine, and run a node
        if: matrix.musl
        run: |
          docker run --rm --volume "$PWD/dist:/dist:ro" --workdir /srv node:26-alpine \
            sh -ec 'npm install --no-save /dist/apolo-gateway-*.tgz; node_modules/.bin/apolo --version'
          docker run --rm --volume "$PWD/dist:/dist:ro" python:3.12-alpine \
            sh -ec 'pip install /dist/apolo_gateway-*.whl; apolo dev --for 10s'
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.platform }}
          path: dist
          if-no-files-found: error

  source:
    strategy:
      fail-fast: false
      matrix:
        way: [cargo-git, crate]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          # cargo can't fetch from a shallow clone.
          fetch-depth: 0
      - name: Use the repository's toolchain outside of it too
        run: |
          rustup toolchain install
          rustup default "$(rustup show active-toolchain | cut -d' ' -f1)"
      - name: Allow the test its network namespaces
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: deploy/packaging/test --${{ matrix.way }}

  image:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: amd64, runner: ubuntu-24.04 }
          - { platform: arm64, runner: ubuntu-24.04-arm }
    name: image (${{ matrix.platform }})
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - run: docker build --build-arg PROFILE=dist --build-arg APOLO_COMMIT="$GITHUB_SHA" --tag apolo:dev .
      - run: deploy/image/test apolo:dev
      - name: Save it under its version
        run: |
          version=$(docker run --rm apolo:dev --version | cut -d' ' -f2)
          docker tag apolo:dev "apolo:$version"
          docker save --output "apolo-$version-image-${{ matrix.platform }}.tar" "apolo:$version"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.platform }}
          path: apolo-*.tar
          if-no-files-found: error
