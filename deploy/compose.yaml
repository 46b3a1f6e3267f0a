# Three nodes that form a cluster by themselves, in plaintext, for development:
#
#   docker compose -f deploy/compose.yaml up --build --wait
#   docker compose -f deploy/compose.yaml exec n1 ostraka set greeting hello
#
# The nodes are known as n1:7400, n2:7400 and n3:7400, so the command line and the Go client must run in this network.
# A plain gRPC client, or `redis-cli -p 7402`, can also use the published ports of n1, which forwards its requests.
name: ostraka

x-node: &node
  image: ostraka:dev
  pull_policy: never
  command:
    - server
    - --data-dir=/data
    - --listen=0.0.0.0:7400
    - --http-listen=0.0.0.0:7401
    - --redis-listen=0.0.0.0:7402
    - --redis-cluster-listen=0.0.0.0:7403
    - --redis-allow-anonymous
    - --bootstrap-expect=3
    - --peers=n1:7400,n2:7400,n3:7400
  healthcheck:
    test: [CMD, /usr/bin/ostraka, ping, --timeout=3s]
    interval: 5s
    timeout: 5s
    start_period: 1m
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  n1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment: {OSTRAKA_ID: n1, OSTRAKA_ADVERTISE: "n1:7400"}
    volumes: ["n1:/data"]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401", "127.0.0.1:7402:7402"]
  n2:
    <<: *node
    environment: {OSTRAKA_ID: n2, OSTRAKA_ADVERTISE: "n2:7400"}
    volumes: ["n2:/data"]
  n3:
    <<: *node
    environment: {OSTRAKA_ID: n3, OSTRAKA_ADVERTISE: "n3:7400"}
    volumes: ["n3:/data"]

volumes:
  n1:
  n2:
  n3:
