package kubernetes

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// The images have the names under which the chart's users would pull them.
const (
	currentImage = "test.invalid/mortarmq:current"
	releaseImage = "test.invalid/mortarmq:release"
	kcatImage    = "docker.io/edenhill/kcat:1.7.1"
)

// The variables name directories with mortard and mortarmq, of the working tree and of the last release.
const (
	currentVariable = harness.BinariesVariable
	releaseVariable = "MORTARMQ_TEST_RELEASE"
)

// loadBroker loads an image like that of deploy/Dockerfile, with the programs in the directory that a variable names.
func loadBroker(t *testing.T, image, variable string) {
	from := os.Getenv(variable)
	if from == "" {
		t.Fatalf("%s is not set; run make soak-kubernetes", variable)
	}
	root := t.TempDir()
	for _, program := range []string{"mortard", "mortarmq"} {
		harness.Run(t, "install", "-D", filepath.Join(from, program), filepath.Join(root, "usr/local/bin", program))
	}
	harness.Run(t, "kube-image", image, root, "/usr/local/bin/mortard")
}

// loadKcat loads an image of this machine's kcat and its libraries.
func loadKcat(t *testing.T) {
	kcat, err := exec.LookPath("kcat")
	harness.Check(t, err)
	root := t.TempDir()
	harness.Run(t, "install", "-D", kcat, root+"/usr/bin/kcat")
	for _, library := range regexp.MustCompile(`/\S+`).FindAllString(harness.Run(t, "ldd", kcat), -1) {
		harness.Run(t, "install", "-D", library, root+library)
	}
	harness.Run(t, "kube-image", kcatImage, root, "kcat")
}
