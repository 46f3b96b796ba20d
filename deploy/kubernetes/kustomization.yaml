# kubectl apply -k deploy/kubernetes
# First fill in the peer secret, the token digest and the image: see docs/reference/manifests.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mortarmq
resources:
  - namespace.yaml
  - secret.yaml
  - configmap.yaml
  - services.yaml
  - statefulset.yaml
  - poddisruptionbudget.yaml
  - networkpolicy.yaml
images:
  - name: mortarmq
    newTag: v0.10.0
