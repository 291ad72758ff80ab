# The kuorum image. `docker build -f deploy/docker/Dockerfile -t kuorum .` in the repository's root compiles in a
# container, from nothing; `--build-arg PROFILE=dist` adds link-time optimization, and takes longer.
# deploy/docker/build takes the binary that `make build` has made.
#
# Where no image can be pulled, deploy/docker/make-base-images makes the base images under these names.

FROM debian:bookworm-slim AS base
# For buckets, webhooks and OIDC issuers with public certificates. The images of make-base-images have them already.
RUN [ -s /etc/ssl/certs/ca-certificates.crt ] \
 || { apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; }
# The id is fixed, so that volumes keep their owner from one version to the next; a new volume takes the owner of the
# directory it is mounted over.
RUN groupadd --gid 10001 kuorum \
 && useradd --uid 10001 --gid kuorum --home-dir /var/lib/kuorum --create-home --shell /usr/sbin/nologin kuorum \
 && install -d -o kuorum -g kuorum -m 0700 /data \
 && ln -s kuorum /usr/local/bin/kube-apiserver \
 && ln -s kuorum /usr/local/bin/etcd
WORKDIR /var/lib/kuorum
USER 10001:10001
ENTRYPOINT ["kuorum"]
CMD ["--help"]
# Each service of compose.yaml probes its own port. By default the image runs a front-end.
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=3 \
    CMD ["kuorum", "probe", "--insecure-skip-tls-verify", "https://127.0.0.1:6443/livez"]
STOPSIGNAL SIGTERM
EXPOSE 6443 2379 2380

FROM rust:1-bookworm AS build
# RocksDB's bindings need libclang, and clang compiles RocksDB faster than g++.
RUN apt-get update \
 && apt-get install -y --no-install-recommends clang libclang-dev \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
ARG PROFILE=release
# There is no cache mount, because the classic builder rejects it.
RUN cargo build --profile "$PROFILE" --locked -p kuorum --target-dir /target \
 && strip --strip-debug -o /kuorum "/target/$PROFILE/kuorum" \
 && rm -rf /target

FROM base
COPY --from=build /kuorum /usr/local/bin/kuorum
