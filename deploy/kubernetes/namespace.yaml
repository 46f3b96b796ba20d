apiVersion: v1
kind: Namespace
metadata:
  name: mortarmq
  labels:
    # The pods meet this level. Change warn to enforce unless you inject sidecars that do not.
    pod-security.kubernetes.io/warn: restricted
