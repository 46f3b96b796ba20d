# Undoes the images entry of deploy/kubernetes. If that renamed the image, the entry in ../kustomization.yaml would
# match only the controller, and the brokers would keep their old version.
- op: replace
  path: /spec/template/spec/containers/0/image
  value: mortarmq
