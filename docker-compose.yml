# Temporal on PostgreSQL with its Web UI, and a wdrip worker.
#
#   wdrip key create       # once for a bucket; the worker of the image never creates the key
#   deploy/compose-env.sh  # once: writes .env, and the certificates in ~/.wdrip/temporal
#   docker compose up --detach --build --wait
#
# If Docker Hub does not answer, see docs/get-started/real-cloud.md#mirrors.
#
# Every user of this host can reach every port of a container, published or not. So all of Temporal's ports require a
# client certificate, PostgreSQL has a random password, and the Web UI at http://127.0.0.1:8080 can only read.
#
# The worker reads ${WDRIP_HOME:-~/.wdrip} (configuration and encryption key), mounted read-only, as the user
# ${WDRIP_UID}: only the owner can read these files.
# Leave encryptionKeyFile at its default, or write it as ~/.wdrip/NAME: no other path is in the container.
# If you ran wdrip 0.3.0 with WDRIP_UID=0, the only key may be in the worker's container, which `up` replaces.
# Copy it out first, as the notes of 0.4.0 in CHANGELOG.md say.
#
# The first worker makes its version the current one. Upgrade as docs/tasks/upgrading-wdrip.md says, with
# the new version's worker (`worker-next`) beside the old one: a worker that is merely replaced leaves the
# clusters of the old version unmanaged.
name: wdrip

# What every container with a certificate has. Until .env has these keys, compose stops before it changes a container.
x-owner: &owner
  # The images' own uid, 1000, is often another user of this host, who could read the processes' secrets.
  user: ${WDRIP_UID:?run deploy/compose-env.sh, as docs/tasks/running.md says}
  labels:
    # It changes with the certificates, so that `up` recreates the containers after a renewal.
    wdrip.certificates: ${WDRIP_TLS_ID:?run deploy/compose-env.sh, as docs/tasks/running.md says}

x-volumes: &volumes
  - ./deploy/temporal:/deploy:ro
  - ${WDRIP_HOME:-~/.wdrip}/temporal:/tls:ro

x-database: &database
  DB: postgres12
  DB_PORT: "5432"
  POSTGRES_SEEDS: postgresql
  POSTGRES_USER: temporal
  POSTGRES_PWD: &password ${POSTGRES_PASSWORD:?run deploy/compose-env.sh, as docs/tasks/running.md says}

services:
  postgresql:
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/library/postgres:16
    environment:
      POSTGRES_USER: temporal
      POSTGRES_PASSWORD: *password
    volumes:
      - postgresql:/var/lib/postgresql/data
      - postgresql-socket:/var/run/postgresql
    healthcheck:
      # Over TCP: at its first start, the image runs a temporary server that has only a Unix socket.
      test: ["CMD-SHELL", "pg_isready --host 127.0.0.1 --username temporal"]
      interval: 5s
      timeout: 5s
      retries: 24
    restart: unless-stopped

  postgresql-password:
    <<: *owner
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/library/postgres:16
    environment:
      <<: *database
      PGHOST: /var/run/postgresql
    volumes:
      - ./deploy/temporal:/deploy:ro
      - postgresql-socket:/var/run/postgresql
    entrypoint: ["/bin/sh", "/deploy/set-password.sh"]
    depends_on:
      postgresql:
        condition: service_healthy
    restart: "no"

  temporal-schema:
    <<: *owner
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/temporalio/admin-tools:1.32.0
    environment: *database
    volumes:
      - ./deploy/temporal:/deploy:ro
    entrypoint: ["/bin/sh", "/deploy/setup-schema.sh"]
    depends_on:
      postgresql-password:
        condition: service_completed_successfully
    restart: "no"

  temporal:
    <<: *owner
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/temporalio/server:1.32.0
    environment:
      <<: *database
      # Fixed at the first start.
      NUM_HISTORY_SHARDS: ${TEMPORAL_SHARDS:-4}
      BIND_ON_IP: 0.0.0.0
      DYNAMIC_CONFIG_FILE_PATH: /deploy/dynamic-config-tls.yaml
      TEMPORAL_TLS_REQUIRE_CLIENT_AUTH: "true"
      # Between Temporal's own services.
      TEMPORAL_TLS_SERVER_CA_CERT: /tls/ca.crt
      TEMPORAL_TLS_SERVER_CERT: /tls/server.crt
      TEMPORAL_TLS_SERVER_KEY: /tls/server.key
      TEMPORAL_TLS_INTERNODE_SERVER_NAME: temporal
      # The frontend, over gRPC and HTTP. The image's template always lists two CAs.
      TEMPORAL_TLS_CLIENT1_CA_CERT: /tls/ca.crt
      TEMPORAL_TLS_CLIENT2_CA_CERT: /tls/ca.crt
      TEMPORAL_TLS_FRONTEND_CERT: /tls/server.crt
      TEMPORAL_TLS_FRONTEND_KEY: /tls/server.key
      TEMPORAL_TLS_FRONTEND_SERVER_NAME: temporal
    volumes: *volumes
    ports:
      - "127.0.0.1:7233:7233"
    healthcheck:
      test: ["CMD-SHELL", "nc -z localhost 7233"]
      interval: 5s
      timeout: 5s
      retries: 24
    depends_on:
      temporal-schema:
        condition: service_completed_successfully
    restart: unless-stopped

  temporal-namespace:
    <<: *owner
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/temporalio/admin-tools:1.32.0
    environment:
      TEMPORAL_ADDRESS: temporal:7233
      TEMPORAL_NAMESPACE: default
      TEMPORAL_CONFIG_FILE: /tls/client.toml
      SEARCH_ATTRIBUTES: WdripCluster WdripRegion WdripPhase WdripOperation WdripBackup
    volumes: *volumes
    entrypoint: ["/bin/sh", "/deploy/register-namespace.sh"]
    depends_on:
      temporal:
        condition: service_healthy
    restart: "no"

  temporal-ui-gateway:
    <<: *owner
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/library/nginx:1.28-alpine
    environment:
      TEMPORAL_ADDRESS: temporal:7233
      LISTEN: "7233"
      TLS_DIR: /tls
      READ_ONLY: &read-only ${WDRIP_UI_READ_ONLY:-true}
    volumes: *volumes
    entrypoint: ["/bin/sh", "/deploy/ui-gateway.sh"]
    depends_on:
      temporal:
        condition: service_healthy
    restart: unless-stopped

  temporal-ui:
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/temporalio/ui:2.54.1
    environment:
      TEMPORAL_ADDRESS: temporal-ui-gateway:7233
      TEMPORAL_CORS_ORIGINS: http://127.0.0.1:8080
      TEMPORAL_DISABLE_WRITE_ACTIONS: *read-only
    ports:
      - "127.0.0.1:8080:8080"
    depends_on:
      temporal-ui-gateway:
        condition: service_started
    restart: unless-stopped

  worker: &worker
    <<: *owner
    build:
      context: .
      args:
        WDRIP_IMAGE_REGISTRY: ${WDRIP_IMAGE_REGISTRY:-docker.io}
        PIP_INDEX_URL: ${PIP_INDEX_URL:-}
    image: wdrip-worker:${WDRIP_WORKER:-0.6.0}
    environment:
      TEMPORAL_ADDRESS: temporal:7233
      TEMPORAL_NAMESPACE: default
      # Workers of earlier releases do not find the certificate by themselves.
      TEMPORAL_CONFIG_FILE: /home/wdrip/.wdrip/temporal/client.toml
      # Docker would take it from the image's /etc/passwd: /root for uid 0, / for an unknown uid.
      HOME: /home/wdrip
      WDRIP_CONFIG: /home/wdrip/.wdrip/config
      WDRIP_METRICS_ADDRESS: 0.0.0.0:9090
    healthcheck:
      # The image has no curl. The metrics are served once the worker is connected to Temporal.
      test:
        - CMD
        - python
        - -c
        - import urllib.request; urllib.request.urlopen("http://127.0.0.1:9090/metrics", timeout=5)
      interval: 10s
      timeout: 10s
      retries: 6
    volumes:
      - ${WDRIP_HOME:-~/.wdrip}:/home/wdrip/.wdrip:ro
    depends_on:
      temporal-namespace:
        condition: service_completed_successfully
    # Longer than the worker's own graceful shutdown, so that a stop lets running activities finish.
    stop_grace_period: 60s
    restart: unless-stopped

  worker-next:
    <<: *worker
    image: wdrip-worker:${WDRIP_NEXT:-next}
    profiles: ["rollout"]

volumes:
  postgresql:
  postgresql-socket:
