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
    - name: websocket
      port: 7192
      targetPort: websocket
    - name: kafka
      port: 9092
      targetPort: kafka
    - name: rocketmq
      port: 8081
      targetPort: rocketmq
---
# The bootstrap address for clients. A follower redirects them to the leader's client_addr, or kafka_addr.
# JavaScript clients follow no redirects, so give them the three pods' URLs:
# ws://mortarmq-0.mortarmq-peers.mortarmq.svc:7192 and so on.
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
    - name: websocket
      port: 7192
      targetPort: websocket
    - name: kafka
      port: 9092
      targetPort: kafka
---
# For RocketMQ clients that take one address. A receipt is valid only on the node that issued it, so each client stays with one pod.
apiVersion: v1
kind: Service
metadata:
  name: mortarmq-rocketmq
  labels:
    app.kubernetes.io/name: mortarmq
spec:
  sessionAffinity: ClientIP
  selector:
    app.kubernetes.io/name: mortarmq
  ports:
    - name: rocketmq
      port: 8081
      targetPort: rocketmq
