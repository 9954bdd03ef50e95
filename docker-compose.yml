# Three brokers that replicate to each other, with their own certificates, and a shell-less client. Nothing here is a
# secret: the one-shot services make keys the first time. Each container sees its own key and the CA's certificate, in a
# volume of its own at /pki. The CA's keys are in the volume `ca`, which only the services that issue and renew mount.
# docs/guides/docker.md has the commands, and .ci/compose runs them.
#
# The image needs no other image, only the binary:
#
#   CGO_ENABLED=0 GOOS=linux go build -o bin/waxwing-linux ./cmd/waxwing

x-image: &image
  image: waxwing:local
  pull_policy: never
  build:
    context: .
    dockerfile: deploy/docker/${WAXWING_TARGET:-prebuilt}.Dockerfile
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-broker-environment: &broker-environment
  WAXWING_NODE_DATA_DIR: /data/node
  WAXWING_TRUST_DOMAIN: compose.example
  WAXWING_TLS_CA: /pki/roots.crt
  WAXWING_TLS_RENEWAL: external # by `cert agent`, below
  WAXWING_POLICY_FILE: /policy.yaml
  WAXWING_LISTEN_KAFKA: ":9093"
  WAXWING_CLUSTER_BOOTSTRAP_EXPECT: "3"
  WAXWING_CLUSTER_JOIN: broker-1@broker-1:7421,broker-2@broker-2:7421,broker-3@broker-3:7421

x-broker: &broker
  <<: *image
  command: [serve]
  healthcheck:
    test: ["CMD", "/waxwing", "healthcheck", "--page", "/readyz"]
    interval: 2s
    timeout: 5s
    retries: 30

services:
  ca:
    <<: *image
    command: [pki, init, /ca, --trust-domain, compose.example, --if-missing]
    volumes: ["ca:/ca"]

  cert-1:
    <<: *image
    command: [cert, issue, broker-1, --pki, /ca, --role, broker, --dns, broker-1, --dns, localhost,
              --ip, 127.0.0.1, -o, /pki, --if-missing]
    volumes: ["ca:/ca:ro", "pki-1:/pki"]
    depends_on:
      ca: {condition: service_completed_successfully}

  cert-2:
    <<: *image
    command: [cert, issue, broker-2, --pki, /ca, --role, broker, --dns, broker-2, --dns, localhost,
              --ip, 127.0.0.1, -o, /pki, --if-missing]
    volumes: ["ca:/ca:ro", "pki-2:/pki"]
    depends_on:
      ca: {condition: service_completed_successfully}

  cert-3:
    <<: *image
    command: [cert, issue, broker-3, --pki, /ca, --role, broker, --dns, broker-3, --dns, localhost,
              --ip, 127.0.0.1, -o, /pki, --if-missing]
    volumes: ["ca:/ca:ro", "pki-3:/pki"]
    depends_on:
      ca: {condition: service_completed_successfully}

  cert-me:
    <<: *image
    command: [cert, issue, me, --pki, /ca, -o, /pki, --if-missing]
    volumes: ["ca:/ca:ro", "pki-me:/pki"]
    depends_on:
      ca: {condition: service_completed_successfully}

  renew: # replaces certificates and keys before they expire; it has the CA's keys, and no network
    <<: *image
    command: [cert, agent, /pki-1/broker-1.crt, /pki-2/broker-2.crt, /pki-3/broker-3.crt, /pki-me/me.crt, --pki, /ca]
    network_mode: none
    volumes: ["ca:/ca:ro", "pki-1:/pki-1", "pki-2:/pki-2", "pki-3:/pki-3", "pki-me:/pki-me"]
    depends_on:
      cert-1: {condition: service_completed_successfully}
      cert-2: {condition: service_completed_successfully}
      cert-3: {condition: service_completed_successfully}
      cert-me: {condition: service_completed_successfully}

  broker-1:
    <<: *broker
    environment:
      <<: *broker-environment
      WAXWING_NODE_ID: broker-1
      WAXWING_ADVERTISE_CLIENT: broker-1:7420
      WAXWING_ADVERTISE_PEER: broker-1:7421
      WAXWING_ADVERTISE_KAFKA: 127.0.0.1:9093
      WAXWING_TLS_CERT: /pki/broker-1.crt
      WAXWING_TLS_KEY: /pki/broker-1.key
    ports: ["127.0.0.1:7420:7420", "127.0.0.1:7422:7422", "127.0.0.1:9093:9093"]
    volumes:
      - "pki-1:/pki:ro"
      - "data-1:/data"
      - "./deploy/docker/policy.yaml:/policy.yaml:ro"
    depends_on:
      cert-1: {condition: service_completed_successfully}

  broker-2:
    <<: *broker
    environment:
      <<: *broker-environment
      WAXWING_NODE_ID: broker-2
      WAXWING_ADVERTISE_CLIENT: broker-2:7420
      WAXWING_ADVERTISE_PEER: broker-2:7421
      WAXWING_ADVERTISE_KAFKA: 127.0.0.1:9103
      WAXWING_TLS_CERT: /pki/broker-2.crt
      WAXWING_TLS_KEY: /pki/broker-2.key
    ports: ["127.0.0.1:7430:7420", "127.0.0.1:7432:7422", "127.0.0.1:9103:9093"]
    volumes:
      - "pki-2:/pki:ro"
      - "data-2:/data"
      - "./deploy/docker/policy.yaml:/policy.yaml:ro"
    depends_on:
      cert-2: {condition: service_completed_successfully}

  broker-3:
    <<: *broker
    environment:
      <<: *broker-environment
      WAXWING_NODE_ID: broker-3
      WAXWING_ADVERTISE_CLIENT: broker-3:7420
      WAXWING_ADVERTISE_PEER: broker-3:7421
      WAXWING_ADVERTISE_KAFKA: 127.0.0.1:9113
      WAXWING_TLS_CERT: /pki/broker-3.crt
      WAXWING_TLS_KEY: /pki/broker-3.key
    ports: ["127.0.0.1:7440:7420", "127.0.0.1:7442:7422", "127.0.0.1:9113:9093"]
    volumes:
      - "pki-3:/pki:ro"
      - "data-3:/data"
      - "./deploy/docker/policy.yaml:/policy.yaml:ro"
    depends_on:
      cert-3: {condition: service_completed_successfully}

  client:
    <<: *image
    profiles: [tools]
    environment: &client-environment
      WAXWING_SERVER: broker-1:7420,broker-2:7420,broker-3:7420
      WAXWING_SERVER_NAME: localhost # all three have this name, so a TLS session resumes on each
      WAXWING_CERT: /pki/me.crt
      WAXWING_KEY: /pki/me.key
      WAXWING_CA: /pki/roots.crt
      WAXWING_CONFIG_DIR: /tmp
      WAXWING_TIMEOUT: 2m # brokers that are just being started elect first
    volumes: ["pki-me:/pki:ro"]

  page: # a proxy with the client's certificate; its log has the address, which contains a secret
    <<: *image
    command: [ui, --bind, 0.0.0.0, --port, "7480", --quiet]
    environment: *client-environment
    ports: ["127.0.0.1:7480:7480"]
    volumes: ["pki-me:/pki:ro"]
    depends_on: # so that `up -d` returns when the cluster serves
      cert-me: {condition: service_completed_successfully}
      broker-1: {condition: service_healthy}
      broker-2: {condition: service_healthy}
      broker-3: {condition: service_healthy}

  bench: # docker-compose run --rm bench SCENARIO ...
    <<: *image
    profiles: [bench]
    entrypoint: ["/waxwing", "bench", "--same-machine=true", "--metrics", "broker-1:7422,broker-2:7422,broker-3:7422"]
    command: [e2e]
    environment: *client-environment
    volumes: ["pki-me:/pki:ro"]

volumes:
  ca: {}
  pki-1: {}
  pki-2: {}
  pki-3: {}
  pki-me: {}
  data-1: {}
  data-2: {}
  data-3: {}
