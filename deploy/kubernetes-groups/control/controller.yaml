apiVersion: v1
kind: Namespace
metadata:
  name: mortarmq-control
  labels:
    # The pods meet this level. Change warn to enforce unless you inject sidecars that do not.
    pod-security.kubernetes.io/warn: restricted
---
# /metrics needs no token. Only namespaces labelled mortarmq.dev/monitoring=true reach it, besides the kubelet's probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mortarctl
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: mortarctl
  policyTypes: ["Ingress"]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              mortarmq.dev/monitoring: "true"
      ports:
        - port: admin
---
# One pod is elected and the other stands by. Both read the brokers' admin token from a secret that you create:
#   kubectl -n mortarmq-control create secret generic mortarctl --from-file=token=FILE
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mortarctl
  labels:
    app.kubernetes.io/name: mortarctl
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: mortarctl
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mortarctl
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7191"
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: mortarctl
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: mortarctl
          image: mortarmq
          imagePullPolicy: IfNotPresent
          command: ["/usr/local/bin/mortarctl"]
          args: ["run", "--listen", "0.0.0.0:7191"]
          # Variables, so that `kubectl exec deploy/mortarctl -- mortarctl ...` needs no flags.
          env:
            - name: MORTARCTL_ETCD
              value: etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379
            - name: MORTAR_TOKEN
              valueFrom:
                secretKeyRef:
                  name: mortarctl
                  key: token
          ports:
            - name: admin
              containerPort: 7191
          readinessProbe:
            httpGet:
              path: /healthz
              port: admin
          # Liveness ignores health: a restart does not bring etcd back.
          livenessProbe:
            tcpSocket:
              port: admin
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
