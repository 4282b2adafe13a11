# Reads the metrics of the broker in compose.yaml.
global:
  scrape_interval: 5s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: ottla
    static_configs: [{targets: ["ottla:9404"]}]
