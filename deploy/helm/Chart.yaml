apiVersion: v2
name: mortarmq
description: A durable message broker, as a cluster of three nodes with TLS and users
version: 0.10.0
appVersion: v0.10.0
# Each pod takes its node_id from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
