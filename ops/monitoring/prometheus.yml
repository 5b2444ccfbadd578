# An example Prometheus configuration for one Weir cluster. See docs/runbooks.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: weir
    static_configs:
      # The admin port of every node, by default its client port + 20000. Do not scrape through a load balancer.
      - targets: ["n1.example:27001", "n2.example:27001", "n3.example:27001"]
        labels:
          cluster: production
    # If the nodes have TLS for clients, the admin port also accepts HTTPS:
    # scheme: https
    # tls_config: { ca_file: /etc/prometheus/weir-ca.crt }
    # With `metrics-login = true`:
    # basic_auth: { username: prometheus, password_file: /etc/prometheus/weir-password }
