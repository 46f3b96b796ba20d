//go:build interop

package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
)

// The installation is the only step that is not run, since there is no network. It must name what is installed instead.
func TestInteropQuickStarts_WorkersRunAsWritten(t *testing.T) {
	clients := rocketclients.InNamespace(t)
	if clients == nil {
		return
	}
	for name, installed := range map[string]string{
		"docs/guides/rocketmq-java.md":   "jars/rocketmq-client-java-VERSION.jar",
		"docs/guides/rocketmq-python.md": "venv/lib/*/site-packages/rocketmq_python_client-VERSION.dist-info",
	} {
		if !slices.Contains(needNamespace, name) {
			t.Errorf("%s would also run outside the namespace", name)
		}
		t.Run(filepath.Base(name), func(t *testing.T) {
			t.Parallel()
			s, blocks := withBroker(t), manual(t)[name].blocks
			version := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(blocks[0].code)
			pattern := filepath.Join(clients.Dir, strings.Replace(installed, "VERSION", version, 1))
			if found, _ := filepath.Glob(pattern); len(found) != 1 {
				t.Fatalf("the page installs version %q, which is not the tested one", version)
			}
			top, _, _ := strings.Cut(installed, "/")
			harness.Check(t, os.Symlink(filepath.Join(clients.Dir, top), filepath.Join(s.dir, top)))
			s.env = append(s.env, "HOME="+s.dir,
				"JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home="+s.dir)
			s.run(t, blocks)
		})
	}
}
