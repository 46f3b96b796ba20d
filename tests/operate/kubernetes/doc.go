// Package kubernetes tests the Helm chart and the manifests under a kubelet. Its tests run in the cluster of
// tools/ci/kube-cluster, which `make soak-kubernetes` starts.
package kubernetes
