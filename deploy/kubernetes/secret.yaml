# The nodes' shared secret. The placeholder is too short and is refused. Rather than store a secret here, remove this file from
# kustomization.yaml and run:
#   kubectl -n mortarmq create secret generic mortarmq-peers --from-literal=secret="$(openssl rand -hex 32)"
apiVersion: v1
kind: Secret
metadata:
  name: mortarmq-peers
type: Opaque
stringData:
  secret: REPLACE-THIS
