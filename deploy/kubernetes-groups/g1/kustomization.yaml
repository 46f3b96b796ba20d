apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mortarmq-g1
resources:
  - ../group
