# A Prometheus configuration for one Whisp cluster. See docs/operate/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job per cluster, with "whisp" in its name. List every node, not the load balancer.
  - job_name: whisp
    static_configs:
      - targets: ["127.0.0.1:3233"]
      # Compute nodes raise no alert when they are gone.
      - targets: []
        labels: { node_role: compute }
