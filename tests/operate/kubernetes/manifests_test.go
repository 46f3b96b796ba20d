package kubernetes

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakManifests_FormACluster(t *testing.T) {
	r := newRelease(t, "mortarmq")
	const token = "0123456789abcdef0123456789abcdef"
	// The first three are the user's edits, and the others fit three pods on one machine.
	manifests := strings.NewReplacer(
		"REPLACE-THIS-BY-WHAT-mortarmq-hash-token-PRINTS", fmt.Sprintf("%x", sha256.Sum256([]byte(token))),
		"REPLACE-THIS", "a secret of the three nodes",
		"image: mortarmq:v", "image: "+currentImage+" # v",
		`cpu: "2"`, "cpu: 100m",
		"topologyKey: kubernetes.io/hostname", "topologyKey: no-such-label",
	).Replace(r.kubectl("kustomize", r.path("kubernetes")))
	_, err := r.try(manifests, "kubectl", "apply", "--filename", "-")
	harness.Check(t, err)
	r.kubectl("rollout", "status", "statefulset", "mortarmq")
	r.mortarmq("topics", "create", "t", "--token", token)
	r.mortarmq("pub", "t", "hello", "--token", token)
	if got := r.mortarmq("sub", "t", "--count", "1", "--token", token); got != "hello" {
		t.Errorf("received %q", got)
	}
}
