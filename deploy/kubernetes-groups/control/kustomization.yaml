# To use an etcd of your own, remove etcd.yaml and set MORTARCTL_ETCD in controller.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mortarmq-control
resources:
  - controller.yaml
  - etcd.yaml
