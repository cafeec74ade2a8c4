# A trial cluster on one machine: a MariaDB source, two replicas, a PostgreSQL replica, an agent for each,
# a coordinator and a router. Needs Compose 2.23.1 or later. See docs/start/install.md.
#
#   docker compose up --build
#   mariadb -h 127.0.0.1 -P 6446 -uapp -papp app      # through the router
#   psql postgres://app:app@127.0.0.1/app             # the same tables, read-only
#   docker compose exec coordinator plimsoll status
#
# To change the default passwords, set PLIMSOLL_SECRET, PLIMSOLL_PASSWORD, PLIMSOLL_HTTP_TOKEN,
# APP_PASSWORD, MARIADB_ROOT_PASSWORD and POSTGRES_PASSWORD before the first start, in the environment
# or in .env.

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
  stop_grace_period: 90s

x-role: &role
  image: plimsoll:local
  pull_policy: never
  environment:
    PLIMSOLL_SECRET: ${PLIMSOLL_SECRET:-for trying out on one machine only}
    PLIMSOLL_PASSWORD: ${PLIMSOLL_PASSWORD:-plimsoll}
    PLIMSOLL_HTTP_TOKEN: ${PLIMSOLL_HTTP_TOKEN:-for-trying-out-on-one-machine-only}
  restart: unless-stopped
  stop_grace_period: 90s

# Services stop in the reverse of their start order. Each MariaDB server depends on its agent, so that the
# agent keeps acknowledging commits until the server has shut down. The coordinator stops last.
services:
  source:
    <<: *server
    command: ["--server-id=1"]
    ports: ["127.0.0.1:3306:3306"]
    volumes: ["source:/var/lib/mysql"]
    depends_on: [agent-source]

  replica-1:
    <<: *server
    command: ["--server-id=2"]
    ports: ["127.0.0.1:3307:3306"]
    volumes: ["replica-1:/var/lib/mysql"]
    depends_on: [agent-replica-1]

  replica-2:
    <<: *server
    command: ["--server-id=3"]
    ports: ["127.0.0.1:3308:3306"]
    volumes: ["replica-2:/var/lib/mysql"]
    depends_on: [agent-replica-2]

  postgres:
    image: postgres:18
    environment:
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-postgres}
      PLIMSOLL_PASSWORD: ${PLIMSOLL_PASSWORD:-plimsoll}
      APP_PASSWORD: ${APP_PASSWORD:-app}
    configs: [{ source: roles.sql, target: /docker-entrypoint-initdb.d/roles.sql }]
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["postgres:/var/lib/postgresql"]
    restart: unless-stopped
    stop_grace_period: 90s

  coordinator:
    <<: *role
    # Builds the image for all roles.
    build: .
    pull_policy: build
    command: ["coordinator", "--config", "/etc/plimsoll/plimsoll.toml"]
    configs: [{ source: coordinator.toml, target: /etc/plimsoll/plimsoll.toml }]
    ports: ["127.0.0.1:7101:7101"]
    volumes: ["coordinator:/var/lib/plimsoll"]

  agent-source:
    <<: *role
    command: ["agent", "--config", "/etc/plimsoll/plimsoll.toml"]
    configs: [{ source: agent-source.toml, target: /etc/plimsoll/plimsoll.toml }]
    ports: ["127.0.0.1:7002:7002"]
    volumes: ["agent-source:/var/lib/plimsoll"]
    depends_on: [coordinator]

  agent-replica-1:
    <<: *role
    command: ["agent", "--config", "/etc/plimsoll/plimsoll.toml"]
    configs: [{ source: agent-replica-1.toml, target: /etc/plimsoll/plimsoll.toml }]
    ports: ["127.0.0.1:7012:7002"]
    volumes: ["agent-replica-1:/var/lib/plimsoll"]
    depends_on: [coordinator]

  agent-replica-2:
    <<: *role
    command: ["agent", "--config", "/etc/plimsoll/plimsoll.toml"]
    configs: [{ source: agent-replica-2.toml, target: /etc/plimsoll/plimsoll.toml }]
    ports: ["127.0.0.1:7022:7002"]
    volumes: ["agent-replica-2:/var/lib/plimsoll"]
    depends_on: [coordinator]

  agent-postgres:
    <<: *role
    command: ["agent", "--config", "/etc/plimsoll/plimsoll.toml"]
    configs: [{ source: agent-postgres.toml, target: /etc/plimsoll/plimsoll.toml }]
    ports: ["127.0.0.1:7032:7002"]
    volumes: ["agent-postgres:/var/lib/plimsoll"]
    depends_on: [coordinator]

  router:
    <<: *role
    command: ["router", "--config", "/etc/plimsoll/plimsoll.toml"]
    environment:
      PLIMSOLL_SECRET: ${PLIMSOLL_SECRET:-for trying out on one machine only}
      PLIMSOLL_HTTP_TOKEN: ${PLIMSOLL_HTTP_TOKEN:-for-trying-out-on-one-machine-only}
      APP_PASSWORD: ${APP_PASSWORD:-app}
    configs: [{ source: router.toml, target: /etc/plimsoll/plimsoll.toml }]
    ports: ["127.0.0.1:6446:6446", "127.0.0.1:6447:6447"]
    depends_on:
      source: { condition: service_healthy }
      replica-1: { condition: service_healthy }
      replica-2: { condition: service_healthy }

volumes:
  source:
  replica-1:
  replica-2:
  postgres:
  coordinator:
  agent-source:
  agent-replica-1:
  agent-replica-2:
  agent-postgres:

configs:
  # All servers have the same options, so that any can become the source. The source's agent enables
  # semi-sync and turns read_only off.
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

  # The image sources this at each server's first start. Nothing goes into the binlog: on a replica it
  # would be an errant transaction. 'plimsoll'@'%' also lets replicas check a source whose agent is down.
  accounts.sh:
    content: |
      docker_process_sql <<SQL
      SET SESSION sql_log_bin = 0;
      CREATE USER 'plimsoll'@'%' IDENTIFIED BY '$$(docker_sql_escape_string_literal "$$PLIMSOLL_PASSWORD")';
      GRANT ALL PRIVILEGES ON *.* TO 'plimsoll'@'%' WITH GRANT OPTION;
      CREATE DATABASE app;
      CREATE USER 'app'@'%' IDENTIFIED BY '$$(docker_sql_escape_string_literal "$$APP_PASSWORD")';
      GRANT ALL PRIVILEGES ON app.* TO 'app'@'%';
      SQL

  # The image runs this with psql at PostgreSQL's first start. The agent's role owns the database, and the
  # application's role can read every table that the agent creates.
  roles.sql:
    content: |
      \getenv plimsoll_password PLIMSOLL_PASSWORD
      \getenv app_password APP_PASSWORD
      CREATE ROLE plimsoll LOGIN PASSWORD :'plimsoll_password';
      CREATE ROLE app LOGIN PASSWORD :'app_password';
      CREATE DATABASE app OWNER plimsoll;
      \connect app
      ALTER DEFAULT PRIVILEGES FOR ROLE plimsoll GRANT USAGE ON SCHEMAS TO app;
      ALTER DEFAULT PRIVILEGES FOR ROLE plimsoll GRANT SELECT ON TABLES TO app;

  coordinator.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"
      encryption = "on"    # also takes plain HTTP, at the ports that are published on loopback

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [coordinator]
      data_dir = "/var/lib/plimsoll/coordinator"
      listen = "coordinator:7100"
      http = "coordinator:7101"
      source = "source"
      # The servers start empty, so there is no need to begin in observe mode.
      initial_mode = "protect"
      tolerate = 1
      members = [
        { name = "source", listen = "agent-source:7001" },
        { name = "replica-1", listen = "agent-replica-1:7001" },
        { name = "replica-2", listen = "agent-replica-2:7001" },
        # It has no MariaDB server, so it is listed like a witness.
        { name = "postgres", listen = "agent-postgres:7001", witness = true },
      ]

  router.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"
      encryption = "on"    # also takes plain HTTP, at the ports that are published on loopback

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [router]
      listen = "0.0.0.0:6446"
      http = "router:6447"
      coordinators = ["coordinator:7100"]
      users = [{ name = "app", password_env = "APP_PASSWORD" }]

  agent-source.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"
      encryption = "on"    # also takes plain HTTP, at the ports that are published on loopback

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [agent]
      name = "source"
      data_dir = "/var/lib/plimsoll/agent"
      keep_age = "168h"
      keep_bytes = "100GiB"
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
      encryption = "on"    # also takes plain HTTP, at the ports that are published on loopback

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [agent]
      name = "replica-1"
      data_dir = "/var/lib/plimsoll/agent"
      keep_age = "168h"
      keep_bytes = "100GiB"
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
      encryption = "on"    # also takes plain HTTP, at the ports that are published on loopback

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [agent]
      name = "replica-2"
      data_dir = "/var/lib/plimsoll/agent"
      keep_age = "168h"
      keep_bytes = "100GiB"
      listen = "agent-replica-2:7001"
      http = "agent-replica-2:7002"
      coordinators = ["coordinator:7100"]

      [agent.server]
      host = "replica-2"
      port = 3306
      fallback_port = 3309
      user = "plimsoll"
      password_env = "PLIMSOLL_PASSWORD"

  agent-postgres.toml:
    content: |
      [cluster]
      name = "compose"
      secret_env = "PLIMSOLL_SECRET"
      encryption = "on"    # also takes plain HTTP, at the ports that are published on loopback

      [http]
      token_env = "PLIMSOLL_HTTP_TOKEN"

      [agent]
      name = "postgres"
      data_dir = "/var/lib/plimsoll/agent"
      keep_age = "168h"
      keep_bytes = "100GiB"
      listen = "agent-postgres:7001"
      http = "agent-postgres:7002"
      coordinators = ["coordinator:7100"]

      [agent.postgres]
      host = "postgres"
      port = 5432
      user = "plimsoll"
      password_env = "PLIMSOLL_PASSWORD"
      database = "app"
