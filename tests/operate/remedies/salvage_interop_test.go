//go:build interop

package remedies

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestInteropSalvage_KeepsBinaryValuesAndDelays(t *testing.T) {
	t.Parallel()
	b := prepare(t, 1)
	b.Start().AwaitFeatures()
	b.cli("", "topics create spare --partitions 1")
	b.cli("", "topics create orders --partitions 1")
	b.cli("\xff\xfe\n", "pub orders")
	b.cli("", fmt.Sprint("pub orders later --delay ", delay))
	b.Stop(0)
	b.follow("reference/recovery.md", "Salvage a topic")
	b.Start()
	saved, err := os.ReadFile(b.path("saved.json"))
	harness.Check(t, err)
	if _, stderr, code := b.run(string(saved), "pub spare --format json"); code == 0 || b.count("spare") != 0 {
		t.Errorf("pub accepts the dump without its conversion: %s", stderr)
	}

	text, err := os.ReadFile(filepath.Join(doctest.Root(t), "docs/reference/recovery.md"))
	harness.Check(t, err)
	publish := regexp.MustCompile("mortarmq topics create orders2[^`]*").FindString(string(text))
	publish = strings.Replace(publish, "--partitions 4", "--partitions 1", 1)
	b.shell(fmt.Sprintf("export MORTAR_SERVER=%s MORTAR_ADMIN=%s\n%s", b.Addrs(), b.AdminAddrs(), publish))
	if got := b.cli("", "sub orders2 --json --count 1"); !strings.Contains(got, `"value_base64":"//4="`) {
		t.Errorf("the binary value has become %s", got)
	}
	if got := time.Until(b.trace("orders2", 2).DueAt); got < delay/2 {
		t.Errorf("the delay is %v, want the rest of %v", got, delay)
	}
}
