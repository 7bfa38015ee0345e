# syntax=docker/dockerfile:1
# Only the static server, for amd64 and arm64: docker build -f statefulset/Dockerfile -t corndogs .
# The build always runs on the builder's own architecture: zig compiles and links C for both.
FROM --platform=$BUILDPLATFORM rust:1.100-bookworm AS build
SHELL ["/bin/bash", "-euo", "pipefail", "-c"]
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --no-install-recommends -y python3-venv && rm -rf /var/lib/apt/lists/*
RUN python3 -m venv /zig && /zig/bin/pip install --no-cache-dir ziglang==0.15.2 cargo-zigbuild==0.24.1
ENV PATH=/zig/bin:$PATH
ARG TARGETARCH
WORKDIR /src
RUN case "$TARGETARCH" in \
        amd64) arch=x86_64 ;; \
        arm64) arch=aarch64 ;; \
        *) echo "unsupported architecture '$TARGETARCH'; use amd64 or arm64" >&2; exit 1 ;; \
    esac; \
    echo "$arch-unknown-linux-musl" >/target-triple; \
    rustup target add "$arch-unknown-linux-musl"
COPY . .
# The Cargo profile. `dev` compiles fastest, and incrementally thanks to the cache mounts; Cargo calls its directory `debug`.
ARG PROFILE=dist
# Cargo's lock for the registry is outside the mount, so concurrent builds must not share it.
RUN --mount=type=cache,id=corndogs-registry-$TARGETARCH,sharing=locked,target=/usr/local/cargo/registry \
    --mount=type=cache,id=corndogs-$TARGETARCH,target=/src/target \
    cargo zigbuild --locked --profile "$PROFILE" --bin corndogs --target "$(cat /target-triple)" && \
    case "$PROFILE" in dev) directory=debug ;; *) directory=$PROFILE ;; esac && \
    mkdir -p /image/data && cp "target/$(cat /target-triple)/$directory/corndogs" /image/corndogs

FROM scratch
COPY --from=build /image/corndogs /corndogs
# The CAs that sign the certificates of object storage services.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# A new volume gets this owner from the image.
COPY --from=build --chown=65532:65532 /image/data /data
USER 65532:65532
# Any option that an operator sets overrides these defaults. With these addresses, the server starts only if CORNDOGS_ACCESS or
# CORNDOGS_INSECURE_CLIENTS is set.
ENV CORNDOGS_DEFAULTS="data-dir=/data listen=0.0.0.0:5080 http-listen=0.0.0.0:8080"
VOLUME /data
EXPOSE 5070 5080 5090 8080
STOPSIGNAL SIGTERM
ENTRYPOINT ["/corndogs"]
CMD ["run"]
