# A Prometheus configuration for the cluster of `redpoll local up`.
#
# Use one job per cluster, with a name that begins with "redpoll": the rules and the dashboard tell
# clusters apart by their job.
global:
  scrape_interval: 15s

rule_files:
  - prometheus-alerts.yml

scrape_configs:
  - job_name: redpoll
    # For nodes with a password:
    # basic_auth: { username: prometheus, password_file: /etc/prometheus/redpoll-password }
    # For nodes with TLS:
    # scheme: https
    # tls_config: { ca_file: ca.crt, cert_file: client.crt, key_file: client.key }
    static_configs:
      - targets:
          - 127.0.0.1:27001
          - 127.0.0.1:27002
          - 127.0.0.1:27003
          - 127.0.0.1:27004
          - 127.0.0.1:27005
          - 127.0.0.1:27006
