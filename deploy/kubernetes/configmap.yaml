# One configuration per pod, selected by pod name. They differ only in node_id. In another namespace, replace ".mortarmq.svc".
# Clients outside Kubernetes need a client_addr for each pod that they can reach.
# The memory limit in statefulset.yaml is for one shard. To add shards later, see docs/operating/add-shards.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: mortarmq
data:
  # More users, such as one for Prometheus: see docs/reference/manifests.md. A change needs no restart.
  users.json: |
    {"users": []}
  mortarmq-0.json: |
    {
      "node_id": 0,
      "peers": [
        {"node_id": 0, "addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:9092"},
        {"node_id": 1, "addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:9092"},
        {"node_id": 2, "addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:9092"}
      ],
      "peer_secret_file": "/etc/mortarmq-peers/secret",
      "peer_tls": true,
      "listen_client": "0.0.0.0:7188",
      "listen_peer": "0.0.0.0:7189",
      "listen_admin": "0.0.0.0:7190",
      "listen_ws": "0.0.0.0:7192",
      "listen_kafka": "0.0.0.0:9092",
      "listen_rocketmq": "0.0.0.0:8081",
      "shards": 1,
      "data_dir": "/var/lib/mortarmq",
      "auth_file": "/etc/mortarmq/users.json",
      "auth_token_digests": ["REPLACE-THIS-BY-WHAT-mortarmq-hash-token-PRINTS"]
    }
  mortarmq-1.json: |
    {
      "node_id": 1,
      "peers": [
        {"node_id": 0, "addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:9092"},
        {"node_id": 1, "addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:9092"},
        {"node_id": 2, "addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:9092"}
      ],
      "peer_secret_file": "/etc/mortarmq-peers/secret",
      "peer_tls": true,
      "listen_client": "0.0.0.0:7188",
      "listen_peer": "0.0.0.0:7189",
      "listen_admin": "0.0.0.0:7190",
      "listen_ws": "0.0.0.0:7192",
      "listen_kafka": "0.0.0.0:9092",
      "listen_rocketmq": "0.0.0.0:8081",
      "shards": 1,
      "data_dir": "/var/lib/mortarmq",
      "auth_file": "/etc/mortarmq/users.json",
      "auth_token_digests": ["REPLACE-THIS-BY-WHAT-mortarmq-hash-token-PRINTS"]
    }
  mortarmq-2.json: |
    {
      "node_id": 2,
      "peers": [
        {"node_id": 0, "addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-0.mortarmq-peers.mortarmq.svc:9092"},
        {"node_id": 1, "addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-1.mortarmq-peers.mortarmq.svc:9092"},
        {"node_id": 2, "addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:7189", "client_addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:7188",
         "kafka_addr": "mortarmq-2.mortarmq-peers.mortarmq.svc:9092"}
      ],
      "peer_secret_file": "/etc/mortarmq-peers/secret",
      "peer_tls": true,
      "listen_client": "0.0.0.0:7188",
      "listen_peer": "0.0.0.0:7189",
      "listen_admin": "0.0.0.0:7190",
      "listen_ws": "0.0.0.0:7192",
      "listen_kafka": "0.0.0.0:9092",
      "listen_rocketmq": "0.0.0.0:8081",
      "shards": 1,
      "data_dir": "/var/lib/mortarmq",
      "auth_file": "/etc/mortarmq/users.json",
      "auth_token_digests": ["REPLACE-THIS-BY-WHAT-mortarmq-hash-token-PRINTS"]
    }
