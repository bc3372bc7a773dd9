# The Prometheus configuration of docs/tutorial.md.
global:
  scrape_interval: 2s
  evaluation_interval: 2s

rule_files:
  - ../../configs/prometheus-alerts.yml

scrape_configs:
  - job_name: redpoll
    static_configs:
      - targets: [node1:9121, node2:9121, node3:9121, node4:9121, node5:9121, node6:9121]
      # - targets: [node7:9121, node8:9121]
