# apolo's image, or that of a bot of your own on the library: deploy/README.md.
#
# No BuildKit is needed. Both base images can be replaced, by mirrors or by what deploy/image/build makes where nothing can
# be pulled; the C library of the runtime image must not be older than the builder's.
ARG RUST_IMAGE=rust:1.100-slim-trixie
ARG RUNTIME_IMAGE=gcr.io/distroless/cc-debian13:nonroot

# Every manifest of the context beside sources that say nothing: the same files for as long as no dependency changes, so
# that the layer which builds the dependencies is taken from the cache.
FROM ${RUST_IMAGE} AS manifests
WORKDIR /src
COPY . .
RUN find . -type f ! -name Cargo.toml ! -name Cargo.lock -delete && \
    find . -type d -empty -delete && \
    find . -name Cargo.toml -execdir mkdir -p src ';' \
        -execdir sh -c 'echo "//! Nothing yet." | tee lib.rs src/lib.rs src/main.rs && echo "fn main() { }" >> src/main.rs' ';'

FROM ${RUST_IMAGE} AS build
WORKDIR /src
# The image keeps the symbols, so that its backtraces name functions.
ENV CARGO_TARGET_DIR=/target CARGO_INCREMENTAL=0 CARGO_PROFILE_RELEASE_STRIP=debuginfo
# `dist` gives a faster program, but its build needs more time and memory. A bot's own manifest may not have it.
ARG PROFILE=release
COPY --from=manifests /src .
# Before BOT_DIR is known, so that apolo's image and every bot's share it.
RUN if [ -f Cargo.toml ]; then cargo build --profile "$PROFILE" --locked; fi

# The folder of the package to build, and the binary's name in it.
ARG BOT_DIR=.
ARG BIN=
# What stands in for sources goes, lest it stay where there are none.
RUN cargo build --profile "$PROFILE" --locked --manifest-path "$BOT_DIR/Cargo.toml" && find . -name '*.rs' -delete
COPY . .
# The context has no .git. To have nodes show their commit: --build-arg APOLO_COMMIT="$(git rev-parse HEAD)".
ARG APOLO_COMMIT=
# cargo goes by times, and what stood in was younger than the sources.
# apolo itself is linked statically, because Kubernetes pods copy it into the bot's image, whatever C library that has.
RUN find . -type f -exec touch {} + && \
    bin=${BIN:-$(sed -n '0,/^name *= *"\(.*\)"/s//\1/p' "$BOT_DIR/Cargo.toml")} && \
    if [ "$bin" = apolo ]; then \
        cargo rustc --profile "$PROFILE" --locked --manifest-path "$BOT_DIR/Cargo.toml" --bin apolo -- -C target-feature=+crt-static; \
    else \
        cargo build --profile "$PROFILE" --locked --manifest-path "$BOT_DIR/Cargo.toml" --bin "$bin"; \
    fi && \
    mkdir -p /image/usr/local/bin /image/var/lib/apolo && \
    case "$PROFILE" in dev | test) folder=debug ;; bench) folder=release ;; *) folder=$PROFILE ;; esac && \
    cp "/target/$folder/$bin" /image/usr/local/bin/apolo

FROM ${RUNTIME_IMAGE}
COPY --from=build /image/usr /usr
# Owned by the user, so that a fresh volume is too.
COPY --from=build --chown=65532:65532 /image/var/lib/apolo /var/lib/apolo
# By default, the HTTP port listens on loopback, which a published port does not reach.
ENV APOLO_DATA_DIR=/var/lib/apolo APOLO_LOG_FORMAT=json APOLO_HTTP_ADDR=0.0.0.0:3000
USER 65532:65532
WORKDIR /var/lib/apolo
VOLUME /var/lib/apolo
# HTTP, the WebSocket API, the other nodes, and the gateway for bots in any library.
EXPOSE 3000 3001 7400/udp 7420
# Whether the process answers, not whether it is ready: a node that waits for the others must not be killed for it.
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s \
    CMD ["/usr/local/bin/apolo", "health"]
ENTRYPOINT ["/usr/local/bin/apolo"]
