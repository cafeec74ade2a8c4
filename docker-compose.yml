# The playground's cluster for container users: a MariaDB source, two replicas, an agent beside each,
# a coordinator and a router. Needs Compose 2.23.1 or later.
#
#   docker compose up --build
#   mariadb -h 127.0.0.1 -P 6446 -uapp -papp                # an application: the router finds the server
#   docker compose exec coordinator plimsoll status --coordinator coordinator:7101   # who holds what
#
# The passwords below are for trying out. For anything else set PLIMSOLL_SECRET, PLIMSOLL_PASSWORD,
# PLIMSOLL_HTTP_TOKEN and MARIADB_ROOT_PASSWORD in the environment or in a file .env beside this one.

name: plimsoll

x-server: &server
  image: mariadb:10.11
  environment:
    MARIADB_ROOT_PASSWORD: ${MARIADB_ROOT_PASSWORD:-root}
    PLIMSOLL_PASSWORD: ${PLIMSOLL_PASSWORD:-plimsoll}
    APP_PASSWORD: ${APP_PASSWORD:-app}
  configs:
    - source: server.cnf
      target: /etc/mysql/conf.d/plimsoll.cnf
    - source: accounts.sh
      target: /docker-entrypoint-initdb.d/accounts.sh
  healthcheck:
    test: ["CMD", "healthcheck.sh", "--connect", "--innodb_initialized"]
    interval: 2s
    timeout: 5s
    retries: 60
  restart: unless-stopped

x-role: &role
  image: plimsoll:local
  build:
    context: .
    dockerfile_inline: |
      FROM rust:1-bookworm AS build
      WORKDIR /source
      COPY Cargo.toml Cargo.lock ./
      COPY wal ./wal
      COPY xtask ./xtask
      COPY schemas ./schemas
      COPY src ./src
      RUN cargo build --release --locked --package plimsoll --bin plimsoll

      FROM debian:bookworm-slim
      RUN useradd --system --no-create-home plimsoll \
       && install -d -o plimsoll -g plimsoll /var/lib/plimsoll
      COPY --from=build /source/target/release/plimsoll /usr/local/bin/plimsoll
      USER plimsoll
      VOLUME /var/lib/plimsoll
      ENTRYPOINT ["plimsoll"]
  environment:
    PLIMSOLL_SECRET: ${PLIMSOLL_SECRET:-for trying out on one machine only}
    PLIMSOLL_PASSWORD: ${PLIMSOLL_PASSWORD:-plimsoll}
    PLIMSOLL_HTTP_TOKEN: ${PLIMSOLL_HTTP_TOKEN:-for-trying-out-on-one-machine-only}
  restart: unless-stopped

services:
  source:
    <<: *server
    command: ["--server-id=1"]
    ports: ["127.0.0.1:3306:3306"]
    volumes: ["source:/var/lib/mysql"]

  replica-1:
    <<: *server
    command: ["--server-id=2"]
    ports: ["127.0.0.1:3307:3306"]
    volumes: ["replica-1:/var/lib/mysql"]

  replica-2:
    <<: *server
    command: ["--server-id=3"]
    ports: ["127.0.0.1:3308:3306"]
    volumes: ["replica-2:/var/lib/mysql"]

  coordinator:
    <<: *role
    command: ["coordinator", "--config", "/etc/plimsoll.toml"]
    configs: [{ source: coordinator.toml, target: /etc/plimsoll.toml }]
    ports: ["127.0.0.1:7101:7101"]
    volumes: ["coordinator:/var/lib/plimsoll"]

  agent-source:
    <<: *role
    command: ["agent", "--config", "/etc/plimsoll.toml"]
    configs: [{ source: agent-source.toml, target: /etc/plimsoll.toml }]
    ports: ["127.0.0.1:7002:7002"]
    volumes: ["agent-source:/var/lib/plimsoll"]
    depends_on:
      source: { condition: service_healthy }
      coordinator: { condition: service_started }

  agent-replica-1:
    <<: *role
    command: ["agent", "--config", "/etc/plimsoll.toml"]
    configs: [{ source: agent-replica-1.toml, target: /etc/plimsoll.toml }]
    ports: ["127.0.0.1:7012:7002"]
    volumes: ["agent-replica-1:/var/lib/plimsoll"]
    depends_on:
      replica-1: { condition: service_healthy }
      coordinator: { condition: service_started }

  agent-replica-2:
    <<: *role
    command: ["agent", "--config", "/etc/plimsoll.toml"]
    configs: [{ source: agent-replica-2.toml, target: /etc/plimsoll.toml }]
    ports: ["127.0.0.1:7022:7002"]
    volumes: ["agent-replica-2:/var/lib/plimsoll"]
    depends_on:
      replica-2: { condition: service_healthy }
      coordinator: { condition: service_started }

  router:
    <<: *role
    command: ["router", "--config", "/etc/plimsoll.toml"]
    environment:
      PLIMSOLL_SECRET: ${PLIMSOLL_SECRET:-for trying out on one machine only}
      APP_PASSWORD: ${APP_PASSWORD:-app}
    configs: [{ source: router.toml, target: /etc/plimsoll.toml }]
    ports: ["127.0.0.1:6446:6446"]
    depends_on:
      coordinator: { condition: service_started }

volumes:
  source:
  replica-1:
  replica-2:
  coordinator:
  agent-source:
  agent-replica-1:
  agent-replica-2:

configs:
  # Every server has the same options, so that they may swap roles. Semi-sync is switched on by the
  # agent: the image's own first steps would wait for an acknowledgement.
  server.cnf:
    content: |
      [mysqld]
      skip-name-resolve
      log-bin=binlog
      binlog_format=ROW
      binlog_row_image=FULL
      binlog_row_metadata=FULL
      sync_binlog=1
      innodb_flush_log_at_trx_commit=1
      read_only=ON
      event_scheduler=OFF
      max_allowed_packet=64M
      extra-port=3309
      extra-max-connections=10

  accounts.sh:
    content: |
      docker_process_sql <<SQL
      SET SESSION sql_log_bin = 0;
      CREATE USER 'plimsoll'@'%' IDENTIFIED BY '$$PLIMSOLL_PASSWORD';
      GRANT ALL PRIVILEGES ON *.* TO 'plimsoll'@'%' WITH GRANT OPTION;
      CREATE USER 'app'@'%' IDENTIFIED BY '$$APP_PASSWORD';
      GRANT ALL PRIVILEGES ON app.* TO 'app'@'%';
      SQL

  coordinator.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [coordinator]
      data_dir = "/var/lib/plimsoll/coordinator"
      listen = "coordinator:7100"
      http = "coordinator:7101"
      source = "source"
      tolerate = 1
      members = [
        { name = "source", listen = "agent-source:7001" },
        { name = "replica-1", listen = "agent-replica-1:7001" },
        { name = "replica-2", listen = "agent-replica-2:7001" },
      ]

  router.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"

      [router]
      listen = "0.0.0.0:6446"
      coordinators = ["coordinator:7100"]
      users = [{ name = "app", password_env = "APP_PASSWORD" }]

  agent-source.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [agent]
      name = "source"
      data_dir = "/var/lib/plimsoll/agent"
      keep_age = "168h"
      keep_bytes = "100GiB"
      keep_free = "1GiB"
      listen = "agent-source:7001"
      http = "agent-source:7002"
      coordinators = ["coordinator:7100"]

      [agent.server]
      host = "source"
      port = 3306
      fallback_port = 3309
      user = "plimsoll"
      password_env = "PLIMSOLL_PASSWORD"

  agent-replica-1.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [agent]
      name = "replica-1"
      data_dir = "/var/lib/plimsoll/agent"
      keep_age = "168h"
      keep_bytes = "100GiB"
      keep_free = "1GiB"
      listen = "agent-replica-1:7001"
      http = "agent-replica-1:7002"
      coordinators = ["coordinator:7100"]

      [agent.server]
      host = "replica-1"
      port = 3306
      fallback_port = 3309
      user = "plimsoll"
      password_env = "PLIMSOLL_PASSWORD"

  agent-replica-2.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [agent]
      name = "replica-2"
      data_dir = "/var/lib/plimsoll/agent"
      keep_age = "168h"
      keep_bytes = "100GiB"
      keep_free = "1GiB"
      listen = "agent-replica-2:7001"
      http = "agent-replica-2:7002"
      coordinators = ["coordinator:7100"]

      [agent.server]
      host = "replica-2"
      port = 3306
      fallback_port = 3309
      user = "plimsoll"
      password_env = "PLIMSOLL_PASSWORD"
