# Clients connect from anywhere in the cluster and need a token. Peers connect only from one another.
# The admin port serves the HTTP API (docs/clients/http.md), the console, metrics and profiles, which need a token too.
# Only namespaces labelled mortarmq.dev/monitoring=true reach it, besides the
# kubelet's probes, which no policy blocks. Add the namespaces of your HTTP API clients to the last rule.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mortarmq
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: mortarmq
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: client
        - port: websocket
        - port: kafka
        - port: rocketmq
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: mortarmq
      ports:
        - port: peer
    - from:
        - namespaceSelector:
            matchLabels:
              mortarmq.dev/monitoring: "true"
      ports:
        - port: admin
