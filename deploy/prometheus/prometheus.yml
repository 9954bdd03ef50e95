# Scrapes three nodes. docs/operations/monitoring.md says how to get the certificate; its identity needs the observe
# permission.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: waxwing # one job for each cluster, with "waxwing" in its name
    scheme: https
    tls_config: # Prometheus reads renewed files by itself
      ca_file: /etc/prometheus/waxwing/roots.crt
      cert_file: /etc/prometheus/waxwing/prometheus.crt
      key_file: /etc/prometheus/waxwing/prometheus.key
    static_configs:
      - targets: # each node's listen.https, by a name in its certificate
          - node-1.example.org:7422
          - node-2.example.org:7422
          - node-3.example.org:7422
