# MORTAR_PEERS overrides the peers in the ConfigMap, whose host names are those of the namespace mortarmq.
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: NAMESPACE
    valueFrom:
      fieldRef:
        fieldPath: metadata.namespace
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: MORTAR_PEERS
    value: >-
      [{"node_id": 0, "addr": "mortarmq-0.mortarmq-peers.$(NAMESPACE).svc:7189", "client_addr": "mortarmq-0.mortarmq-peers.$(NAMESPACE).svc:7188",
      "kafka_addr": "mortarmq-0.mortarmq-peers.$(NAMESPACE).svc:9092"},
      {"node_id": 1, "addr": "mortarmq-1.mortarmq-peers.$(NAMESPACE).svc:7189", "client_addr": "mortarmq-1.mortarmq-peers.$(NAMESPACE).svc:7188",
      "kafka_addr": "mortarmq-1.mortarmq-peers.$(NAMESPACE).svc:9092"},
      {"node_id": 2, "addr": "mortarmq-2.mortarmq-peers.$(NAMESPACE).svc:7189", "client_addr": "mortarmq-2.mortarmq-peers.$(NAMESPACE).svc:7188",
      "kafka_addr": "mortarmq-2.mortarmq-peers.$(NAMESPACE).svc:9092"}]
