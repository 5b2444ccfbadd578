# Builds the image from source, so the host needs no Rust. The context is the repository's root:
#
#   docker build -t localhost/weir -f ops/deploy/Dockerfile .

# Needs Rust, a C compiler, make, Python 3 and CA certificates.
ARG BUILD_IMAGE=rust:1.100-bookworm
# Needs libgcc, and a glibc that is at least as new as that of BUILD_IMAGE.
ARG BASE_IMAGE=debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
# `quick` builds much sooner, without optimization.
ARG PROFILE=release
WORKDIR /src
COPY . .
RUN cargo install --locked --no-track --profile "$PROFILE" --path node/server --root /out/usr --target-dir /tmp/target \
    && rm -r /tmp/target
RUN install -D -m 644 LICENSE /out/usr/share/doc/weir/LICENSE \
    && python3 ops/release/third-party-licenses >/out/usr/share/doc/weir/THIRD-PARTY-LICENSES.txt \
    && install -D -m 644 /etc/ssl/certs/ca-certificates.crt /out/etc/ssl/certs/ca-certificates.crt \
    && install -d -m 700 /volume/data

FROM ${BASE_IMAGE}
COPY --from=build /out/ /
COPY --from=build --chown=10001:10001 /volume/ /var/lib/weir/

# Numeric, so that Kubernetes can check runAsNonRoot.
USER 10001:10001
ENV PATH=/usr/bin WEIR_DIR=/var/lib/weir/data WEIR_BIND=0.0.0.0 WEIR_PLAIN_PORT=6379
VOLUME /var/lib/weir
# The plain, client, peer and admin ports.
EXPOSE 6379 7001 17001 27001
LABEL org.opencontainers.image.title=weir org.opencontainers.image.licenses=Apache-2.0
ENTRYPOINT ["/usr/bin/weir"]
CMD ["start"]
