# Two replica groups, etcd and the controller: kubectl apply -k deploy/kubernetes-groups
# First fill in the secrets, the token digest and the images: see docs/reference/manifests.md#several-replica-groups.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - g1
  - g2
  - control
images:
  - name: mortarmq
    newTag: v0.10.0
  - name: etcd
    newTag: v3.7.4
