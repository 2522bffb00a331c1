# Scrapes a cluster that uses TLS and access control. Paths are relative to this file.
# See docs/how-to/deploy/monitor.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: eraft
    scheme: https
    tls_config:
      ca_file: eraft-ca.crt
    authorization:
      credentials_file: eraft.token
    static_configs:
      # List every node under a name or address that its certificate covers. Do not scrape through a load balancer.
      - targets: ["10.0.0.1:2460", "10.0.0.2:2460", "10.0.0.3:2460"]
