# The image that docker-compose.yml uses. .dockerignore lists the files of the build.
FROM rust:1-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked --package plimsoll --bin plimsoll \
 && strip target/release/plimsoll

FROM debian:bookworm-slim
# OpenSSL is for Kafka's client, and the CAs are for TLS to destinations.
RUN dpkg --status ca-certificates libssl3 >/dev/null 2>&1 \
 || { apt-get update && apt-get install --yes --no-install-recommends ca-certificates libssl3 && rm -rf /var/lib/apt/lists/*; }
RUN useradd --system --user-group --home-dir /var/lib/plimsoll plimsoll \
 && install -d /etc/plimsoll \
 && install -d -m 0750 -o plimsoll -g plimsoll /var/lib/plimsoll
COPY --from=build /source/target/release/plimsoll /usr/local/bin/plimsoll
COPY LICENSE-APACHE LICENSE-MIT /usr/local/share/doc/plimsoll/
USER plimsoll
VOLUME /var/lib/plimsoll
ENTRYPOINT ["plimsoll"]
