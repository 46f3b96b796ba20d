# For the section scrape_configs of prometheus.yml. The admin port listens on loopback unless listen_admin says otherwise.
- job_name: mortarmq
  static_configs:
    - targets: ['127.0.0.1:7190']  # for a cluster, list all three nodes
