# Three nodes on one machine. See docs/containers.md.
name: weir

x-node: &node
  image: ${WEIR_IMAGE:-localhost/weir:latest}
  environment:
    WEIR_CLUSTER: n1=n1:7001,n2=n2:7001,n3=n3:7001
    WEIR_REPLACE: "true"
    WEIR_REPLICA_PORT: ${WEIR_REPLICA_PORT:-0}
    WEIR_SENTINEL_PORT: ${WEIR_SENTINEL_PORT:-0}
    WEIR_PLAIN_DATABASE: ${WEIR_PLAIN_DATABASE:-0}
    WEIR_MAXMEMORY: 800mb
    WEIR_REQUIREPASS: &password ${WEIR_PASSWORD:?set WEIR_PASSWORD to a long random password}
    # For `docker compose exec n1 weir ...`.
    WEIR_PASSWORD: *password
  # Reports on the whole cluster, so all nodes are unhealthy while one is down. Nothing is restarted because of it.
  healthcheck:
    test: [CMD, weir, status]
    interval: 10s
    timeout: 10s
    start_period: 1m
  restart: unless-stopped
  stop_grace_period: 30s
  mem_limit: 2g
  ulimits:
    nofile: 65536
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  n1:
    <<: *node
    # The other nodes use the image that this builds.
    build:
      context: ../..
      dockerfile: ops/deploy/Dockerfile
      args:
        BUILD_IMAGE:
        BASE_IMAGE:
        PROFILE: ${WEIR_PROFILE:-release}
    command: [start, --name, n1]
    volumes: ["n1:/var/lib/weir"]
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:27001:27001"]
  n2:
    <<: *node
    command: [start, --name, n2]
    volumes: ["n2:/var/lib/weir"]
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:27002:27001"]
  n3:
    <<: *node
    command: [start, --name, n3]
    volumes: ["n3:/var/lib/weir"]
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:27003:27001"]

volumes:
  n1:
  n2:
  n3:
