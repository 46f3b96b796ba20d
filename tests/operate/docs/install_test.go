package docs

import (
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The module's path is only a name. Nothing is published at that address.
func TestManual_InstallsOnlyFromACheckout(t *testing.T) {
	download := regexp.MustCompile(`(https://|go (get|install) .*)github\.com/mortarmq\S*`)
	for name, p := range manual(t) {
		if found := download.FindString(p.text); found != "" {
			t.Errorf("%s has %q", name, found)
		}
	}
}

func TestManual_TheContainerListensOnThePortsThatItPublishes(t *testing.T) {
	example := inSections(t, manual(t)["docs/operating/install.md"], "run-in-a-container")[0].code
	docker, flags, _ := strings.Cut(strings.ReplaceAll(example, "\\\n", ""), " mortarmq --")
	flags = "--" + flags
	for listener, port := range map[string]string{"admin": "7190", "kafka": "9092"} {
		published := strings.Contains(docker, "-p 127.0.0.1:"+port+":"+port)
		if listens := strings.Contains(flags, "--listen-"+listener+" :"+port); !published || !listens {
			t.Errorf("the %s port: published %t, listened on %t", listener, published, listens)
		}
	}
	harness.Run(t, site.Mortard(), append(strings.Fields(flags),
		"--check-config", "--data-dir", t.TempDir(), "--auth-token-digests", strings.Repeat("1", 64))...)
}
