package bench

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// These rows repeat delivery-1000 without a disk, and without io_uring.
const (
	tmpfsRow    = "tmpfs-1000"
	preadRow    = "pread-1000"
	variantTurn = 2 * time.Second

	// tmpfsFreeBytes hold the journal, and what one window of the warm-up publishes.
	tmpfsFreeBytes = 3 << 30
)

func variantRows() []*row {
	job := load.Job{Kind: load.Deliver, Rate: 1000}
	return []*row{
		{name: tmpfsRow, title: "1,000/s, tmpfs", job: job, systems: []string{tmpfsSystem}, extra: true},
		{name: preadRow, title: "1,000/s, no io_uring", job: job, systems: []string{preadSystem}, extra: true},
	}
}

// checkTmpfs returns an error if this machine cannot keep a broker's data in memory.
func checkTmpfs() error {
	if free, err := freeBytes(tmpfsDir); err != nil || !InMemory(tmpfsDir) || free < tmpfsFreeBytes {
		return fmt.Errorf("it needs a tmpfs with %d GiB free at %s", tmpfsFreeBytes>>30, tmpfsDir)
	}
	return nil
}
