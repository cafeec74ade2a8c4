# The machine that the GitHub workflows run on. The full suite needs Debian and a client for conda-forge, and
# a release needs Docker's client. `cargo xtask` installs the servers and the remaining tools.
FROM rust:1.100-bookworm
COPY --from=node:26-bookworm-slim /usr/local /usr/local
COPY --from=mambaorg/micromamba:2.0.5 /bin/micromamba /usr/local/bin/micromamba
COPY --from=docker:28-cli /usr/local/bin/docker /usr/local/bin/
COPY --from=docker:28-cli /usr/local/libexec/docker/cli-plugins/docker-buildx /usr/local/libexec/docker/cli-plugins/
RUN apt-get update \
 && apt-get install --yes --no-install-recommends iproute2 procps sudo zstd \
 && rustup component add clippy rustfmt
