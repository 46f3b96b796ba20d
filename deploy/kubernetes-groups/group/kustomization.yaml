# One replica group in any namespace: the single cluster of deploy/kubernetes, with peer addresses that follow the namespace.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../kubernetes
patches:
  - path: peers.yaml
    target: {kind: StatefulSet, name: mortarmq}
  - path: home-token.yaml
    target: {kind: StatefulSet, name: mortarmq}
  - path: image.yaml
    target: {kind: StatefulSet, name: mortarmq}
