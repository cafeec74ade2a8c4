# The machine that the GitHub workflow tests on. The full suite needs Debian and a client for conda-forge;
# `cargo xtask` installs the servers and the remaining tools.
FROM rust:1.95-bookworm
COPY --from=node:20-bookworm-slim /usr/local /usr/local
COPY --from=mambaorg/micromamba:2.0.5 /bin/micromamba /usr/local/bin/micromamba
RUN apt-get update \
 && apt-get install --yes --no-install-recommends iproute2 procps sudo zstd \
 && rustup component add clippy rustfmt
