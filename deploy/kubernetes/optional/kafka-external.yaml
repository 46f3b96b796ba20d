# For Kafka clients outside Kubernetes, which must reach each pod at an address of its own.
# Enable TLS first: see docs/reference/manifests.md#kafka-clients-outside-kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: mortarmq-0-kafka
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: mortarmq-0
  ports:
    - name: kafka-external
      port: 9094
      targetPort: kafka-external
---
apiVersion: v1
kind: Service
metadata:
  name: mortarmq-1-kafka
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: mortarmq-1
  ports:
    - name: kafka-external
      port: 9094
      targetPort: kafka-external
---
apiVersion: v1
kind: Service
metadata:
  name: mortarmq-2-kafka
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: mortarmq-2
  ports:
    - name: kafka-external
      port: 9094
      targetPort: kafka-external
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mortarmq-kafka-external
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: mortarmq
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: kafka-external
