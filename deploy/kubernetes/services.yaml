# Gives each pod its own DNS name, ready or not: nodes must find each other before any of them can serve.
apiVersion: v1
kind: Service
metadata:
  name: mortarmq-peers
  labels:
    app.kubernetes.io/name: mortarmq
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: mortarmq
  ports:
    - name: client
      port: 7188
      targetPort: client
    - name: peer
      port: 7189
      targetPort: peer
---
# The bootstrap address for clients. A follower redirects them to the leader's client_addr.
apiVersion: v1
kind: Service
metadata:
  name: mortarmq
  labels:
    app.kubernetes.io/name: mortarmq
spec:
  selector:
    app.kubernetes.io/name: mortarmq
  ports:
    - name: client
      port: 7188
      targetPort: client
