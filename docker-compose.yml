# Temporal on PostgreSQL with its Web UI, and a wdrip worker.
#
#   wdrip key create       # once for a bucket; the worker of the image never creates the key
#   deploy/compose-env.sh  # once: writes the password, your uid and the number of shards to .env
#   docker compose up --detach --build --wait
#
# If Docker Hub does not answer, see docs/get-started/real-cloud.md#mirrors.
#
# Web UI: http://127.0.0.1:8080. The worker reads ${WDRIP_HOME:-~/.wdrip} (configuration and encryption key),
# mounted read-only, as the user ${WDRIP_UID}: only the owner can read these files.
# Leave encryptionKeyFile at its default, or write it as ~/.wdrip/NAME: no other path is in the container.
# If you ran wdrip 0.3.0 with WDRIP_UID=0, the only key may be in the worker's container, which `up` replaces.
# Copy it out first, as the notes of 0.4.0 in CHANGELOG.md say.
#
# The first worker makes its version the current one. Upgrade as docs/tasks/upgrading-wdrip.md says, with
# the new version's worker (`worker-next`) beside the old one: a worker that is merely replaced leaves the
# clusters of the old version unmanaged.
name: wdrip

# The defaults below serve installations from before .env. This line makes compose warn whenever one applies.
x-warn-if-unset: ${POSTGRES_PASSWORD} ${WDRIP_UID}

x-database: &database
  DB: postgres12
  DB_PORT: "5432"
  POSTGRES_SEEDS: postgresql
  POSTGRES_USER: temporal
  POSTGRES_PWD: ${POSTGRES_PASSWORD:-temporal}

services:
  postgresql:
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/library/postgres:16
    environment:
      POSTGRES_USER: temporal
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-temporal}
    volumes:
      - postgresql:/var/lib/postgresql/data
    healthcheck:
      # Over TCP: at its first start, the image runs a temporary server that has only a Unix socket.
      test: ["CMD-SHELL", "pg_isready --host 127.0.0.1 --username temporal"]
      interval: 5s
      timeout: 5s
      retries: 24
    restart: unless-stopped

  temporal-schema:
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/temporalio/admin-tools:1.32.0
    environment: *database
    volumes:
      - ./deploy/temporal:/deploy:ro
    entrypoint: ["/bin/sh", "/deploy/setup-schema.sh"]
    depends_on:
      postgresql:
        condition: service_healthy
    restart: "no"

  temporal:
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/temporalio/server:1.32.0
    environment:
      <<: *database
      # Fixed at the first start.
      NUM_HISTORY_SHARDS: ${TEMPORAL_SHARDS:-4}
      BIND_ON_IP: 0.0.0.0
      DYNAMIC_CONFIG_FILE_PATH: /deploy/dynamic-config.yaml
    volumes:
      - ./deploy/temporal:/deploy:ro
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
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/temporalio/admin-tools:1.32.0
    environment:
      TEMPORAL_ADDRESS: temporal:7233
      TEMPORAL_NAMESPACE: default
      SEARCH_ATTRIBUTES: WdripCluster WdripRegion WdripPhase WdripOperation WdripBackup
    volumes:
      - ./deploy/temporal:/deploy:ro
    entrypoint: ["/bin/sh", "/deploy/register-namespace.sh"]
    depends_on:
      temporal:
        condition: service_healthy
    restart: "no"

  temporal-ui:
    image: ${WDRIP_IMAGE_REGISTRY:-docker.io}/temporalio/ui:2.54.1
    environment:
      TEMPORAL_ADDRESS: temporal:7233
      TEMPORAL_CORS_ORIGINS: http://127.0.0.1:8080
    ports:
      - "127.0.0.1:8080:8080"
    depends_on:
      temporal:
        condition: service_healthy
    restart: unless-stopped

  worker: &worker
    build:
      context: .
      args:
        WDRIP_IMAGE_REGISTRY: ${WDRIP_IMAGE_REGISTRY:-docker.io}
        PIP_INDEX_URL: ${PIP_INDEX_URL:-}
    image: wdrip-worker:${WDRIP_WORKER:-0.6.0}
    user: ${WDRIP_UID:-10001}
    environment:
      TEMPORAL_ADDRESS: temporal:7233
      TEMPORAL_NAMESPACE: default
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
