# kubectl apply -k deploy/kubernetes-io-uring
# The cluster of deploy/kubernetes, with io_uring. A pod does not start on a machine that lacks the profile: see
# docs/reference/deployment.md#io_uring-in-containers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
patches:
  - path: seccomp.yaml
    target: {kind: StatefulSet, name: mortarmq}
