# A Kafka client that logs in as the user shop of values.yaml, and prints the topic orders to its log.
apiVersion: v1
kind: Pod
metadata:
  name: kcat
spec:
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: kcat
      image: docker.io/edenhill/kcat:1.7.1
      command: [kcat, -C, -t, orders, -u, -E]
      env:
        - name: KCAT_CONFIG
          value: /etc/mortarmq/librdkafka.conf
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop: ["ALL"]
      volumeMounts:
        - {name: login, mountPath: /etc/mortarmq, readOnly: true}
  volumes:
    - name: login
      projected:
        sources:
          - secret:
              name: mortarmq-user-shop
          - secret:
              name: mortarmq-tls
              items: [{key: ca.crt, path: ca.crt}]
