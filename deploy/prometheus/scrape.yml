# For the section scrape_configs of prometheus.yml. The admin port listens on loopback unless listen_admin says otherwise.
- job_name: mortarmq
  static_configs:
    - targets: ['127.0.0.1:7190']  # for a cluster, list all three nodes
# With several replica groups, add a job like the one above for each group, and this one for the controllers (mortarctl run --listen).
# - job_name: mortarctl
#   static_configs:
#     - targets: ['127.0.0.1:7191']  # list every controller
