apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mortarmq
  labels:
    app.kubernetes.io/name: mortarmq
spec:
  serviceName: mortarmq-peers
  replicas: 3
  # All at once: a cluster forms when all three nodes answer, and none is ready before that.
  podManagementPolicy: Parallel
  # Each restarted pod must become ready before the next one stops.
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 10
  # The data outlives the StatefulSet.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: mortarmq
  template:
    metadata:
      labels:
        app.kubernetes.io/name: mortarmq
    spec:
      # The wait before a stop, and then a graceful shutdown of up to 82 s (10 + 10 + 60 + 2).
      terminationGracePeriodSeconds: 210
      enableServiceLinks: false
      automountServiceAccountToken: false
      # A machine or a zone that fails must not take a majority with it.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: mortarmq
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: mortarmq
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        # The runtime's default profile usually blocks io_uring, so mortard uses pread and pwrite. The overlay
        # ../kubernetes-io-uring allows it.
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: mortard
          image: mortarmq
          imagePullPolicy: IfNotPresent
          args: ["--config", "/etc/mortarmq/$(POD_NAME).json"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kafka consumers whose client.rack is this zone read from this pod. It is empty, which turns that off,
            # unless the pod has its machine's zone label; see docs/reference/manifests.md.
            - name: MORTAR_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - name: client
              containerPort: 7188
            - name: peer
              containerPort: 7189
            - name: admin
              containerPort: 7190
            - name: websocket
              containerPort: 7192
            - name: kafka
              containerPort: 9092
            - name: rocketmq
              containerPort: 8081
            # Closed until you add optional/kafka-external.yaml and listen_kafka_external.
            - name: kafka-external
              containerPort: 9094
          # Kubernetes stops a pod without looking at the other two, so the pod itself waits for them. Over loopback
          # that needs no token or certificate.
          lifecycle:
            preStop:
              exec:
                command: ["mortarmq", "cluster", "await-stop", "--admin", "127.0.0.1:7190", "--timeout", "120s"]
          # A pod is ready when it is healthy and, unless it is the leader, connected to every running node. A broken link between
          # the followers therefore holds rollouts and evictions, while the survivors of a node failure stay in service. Do not drop
          # scope=node: plain /readyz fails on all pods as soon as one is down. An image without /readyz needs /healthz here.
          readinessProbe:
            httpGet:
              path: /readyz?scope=node
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # Liveness ignores health: a restart does not repair a lost quorum, and all three pods would restart forever.
          livenessProbe:
            tcpSocket:
              port: admin
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # The admin port opens before recovery starts, so a long recovery does not fail this probe.
          startupProbe:
            tcpSocket:
              port: admin
            periodSeconds: 2
            failureThreshold: 60
          resources:
            requests:
              cpu: "2"
              memory: 3Gi
            limits:
              memory: 3Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/mortarmq
            - name: config
              mountPath: /etc/mortarmq
              readOnly: true
            - name: peers
              mountPath: /etc/mortarmq-peers
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: mortarmq
        - name: peers
          secret:
            secretName: mortarmq-peers
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        # Choose a class of local NVMe here: storageClassName. An acknowledgement takes a flush of this volume.
        resources:
          requests:
            storage: 100Gi
