//go:build interop

package cli

import (
	"errors"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
)

// The unit tests of both commands have the same disk on a simulated clock.
func TestSoakBenchAndDoctorShowAStallingDisk(t *testing.T) {
	disk := sickdisk.Mount(t, 1<<30)
	d := startIn(t, filepath.Join(disk.Dir(), "data"))
	var stalls sync.WaitGroup
	t.Cleanup(stalls.Wait)
	stalls.Go(func() {
		for t.Context().Err() == nil {
			time.Sleep(1700 * time.Millisecond)
			err := disk.Hang()
			time.Sleep(300 * time.Millisecond)
			if err := errors.Join(err, disk.Heal()); err != nil {
				t.Error(err)
			}
		}
	})
	row := run(t, d, 0, "", "bench", "--rate", "500", "--duration", "5s")
	if p99, _ := strconv.ParseFloat(strings.Fields(row)[7], 64); p99 < 200 {
		t.Errorf("bench does not show the stalls: %s", row)
	}
	findings := run(t, d, 0, "", "doctor", disk.Dir())
	if !regexp.MustCompile("flush_latency\twarning\t.* stalled in ").MatchString(findings) {
		t.Errorf("doctor does not show the stalls:\n%s", findings)
	}
	t.Log(row, findings)
}
