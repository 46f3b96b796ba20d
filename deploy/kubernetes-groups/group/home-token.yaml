# The token by which the replica groups of one Kafka cluster log in to each other. Create the same secret in each namespace:
#   kubectl -n NAMESPACE create secret generic mortarmq-home --from-file=token=FILE
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: MORTAR_HOME_TOKEN_FILE
    value: /etc/mortarmq-home/token
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value:
    name: home-token
    mountPath: /etc/mortarmq-home
    readOnly: true
- op: add
  path: /spec/template/spec/volumes/-
  value:
    name: home-token
    secret:
      secretName: mortarmq-home
      defaultMode: 0440
