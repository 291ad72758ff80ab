# The machine that .ci/run, `make weekly` and `make release` expect. The Make targets install everything else.
FROM rust:1.100-bookworm

# Debian 12's own Docker lacks Compose 2.
COPY --from=docker:28-dind /usr/local/bin/ /usr/local/bin/
COPY --from=docker:28-dind /usr/local/libexec/docker/ /usr/local/libexec/docker/
COPY --from=mambaorg/micromamba:2.9.0 /bin/micromamba /usr/local/bin/

# apt's lists stay, because the scripts find Debian's archive in them.
RUN apt-get update && apt-get install -y --no-install-recommends iproute2 iptables linux-perf strace
RUN rustup component add clippy llvm-tools rustfmt && rustup target add aarch64-apple-darwin aarch64-unknown-linux-gnu
RUN micromamba create --quiet --yes --prefix /opt/nextest --override-channels -c conda-forge cargo-nextest=0.9.132 \
 && ln -s /opt/nextest/bin/cargo-nextest /usr/local/bin/
# `make compare-x509` lists its differences from this version of Go.
RUN micromamba create --quiet --yes --prefix /opt/go --override-channels -c conda-forge go-nocgo=1.26.3 \
 && ln -s /opt/go/bin/go /usr/local/bin/
# The checkout belongs to the runner's user.
RUN git config --system safe.directory /src

COPY entrypoint /
ENTRYPOINT ["/entrypoint"]
