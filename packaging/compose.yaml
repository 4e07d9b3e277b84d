# Protects the database shop of a PostgreSQL container. docs/guides/COMPOSE.md starts it, and restores from it.
services:
  db:
    image: postgres:17
    command: postgres -c wal_level=logical -c max_slot_wal_keep_size=10GB
    environment: {POSTGRES_DB: shop, POSTGRES_PASSWORD: "${POSTGRES_PASSWORD:?}"}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 5s, start_period: 1m}
    volumes: [db:/var/lib/postgresql/data]
    restart: unless-stopped

  holdfast:
    <<: &holdfast
      image: holdfast:0.7.0
      volumes: [holdfast:/var/lib/holdfast, backups:/var/backups/holdfast]
      secrets: [passphrase]
      environment: [HOLDFAST_COORDINATOR=holdfast:7420, HOLDFAST_KEY_FILE=/var/lib/holdfast/cluster.key, PGPASSWORD=$POSTGRES_PASSWORD]
    # The first start creates the key, unless the variable names it.
    entrypoint: env -u HOLDFAST_KEY_FILE holdfast start --config /etc/holdfast/holdfast.toml
      --listen 0.0.0.0:7420 --advertise holdfast:7420 --http-addr 0.0.0.0:7480
    ports: ["127.0.0.1:7480:7480"]
    healthcheck: {test: "holdfast status --json | grep -q 'connected.: true'", interval: 10s, start_period: 1m}
    restart: unless-stopped
  protect:
    <<: *holdfast
    command: protect postgres://postgres@db/shop INTO /var/backups/holdfast/shop --passphrase-file /run/secrets/passphrase --yes
    depends_on: {db: {condition: service_healthy}, holdfast: {condition: service_healthy}}
  # It never runs. Without it, `docker compose up --wait` takes the end of `protect` for a failure.
  protected:
    <<: *holdfast
    deploy: {replicas: 0}
    depends_on: {protect: {condition: service_completed_successfully}}

secrets: {passphrase: {environment: BACKUP_PASSPHRASE}}
# `docker compose down --volumes` never deletes an external volume.
volumes: {db: {}, holdfast: {}, backups: {external: true, name: shop-backups}}
