# Adds a service that is not root to docker-compose.yml, with a certificate of its own. See docs/guides/docker.md.

x-waxwing: &waxwing
  image: waxwing:local
  pull_policy: never

services:
  billing:
    # Put your own image and command in place of these two lines.
    <<: *waxwing
    command: [whoami]

    user: "1000:1000"
    group_add: ["65532"] # The key belongs to this group.
    environment:
      WAXWING_SERVER: broker-1:7420,broker-2:7420,broker-3:7420
      WAXWING_SERVER_NAME: localhost # All brokers have this name, so a TLS session resumes on each.
      WAXWING_CERT: /pki/billing.crt
      WAXWING_KEY: /pki/billing.key
      WAXWING_CA: /pki/roots.crt
    volumes: ["pki-billing:/pki:ro"]
    depends_on:
      renew-billing: {condition: service_started}
      broker-1: {condition: service_healthy}

  cert-billing:
    <<: *waxwing
    command: [cert, issue, billing, --pki, /ca, -o, /pki, --if-missing, --group-readable]
    network_mode: none
    volumes: ["ca:/ca:ro", "pki-billing:/pki"]
    depends_on:
      ca: {condition: service_completed_successfully}

  renew-billing:
    <<: *waxwing
    command: [cert, agent, /pki/billing.crt, --pki, /ca]
    network_mode: none
    volumes: ["ca:/ca:ro", "pki-billing:/pki"]
    depends_on:
      cert-billing: {condition: service_completed_successfully}

volumes:
  pki-billing: {}
