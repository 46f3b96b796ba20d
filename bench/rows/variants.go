package rows

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// These rows repeat delivery-1000 without a disk, and without io_uring.
const (
	TmpfsRow    = "tmpfs-1000"
	PreadRow    = "pread-1000"
	VariantTurn = 2 * time.Second

	// tmpfsFreeBytes hold the journal, and what one window of the warm-up publishes.
	tmpfsFreeBytes = 3 << 30
)

func variantRows() []*Row {
	job := load.Job{Kind: load.Deliver, Rate: 1000}
	return []*Row{
		{Name: TmpfsRow, Title: "1,000/s, tmpfs", Job: job, Systems: []string{systems.Tmpfs}, Extra: true},
		{Name: PreadRow, Title: "1,000/s, no io_uring", Job: job, Systems: []string{systems.Pread}, Extra: true},
	}
}

// checkTmpfs returns an error if this machine cannot keep a broker's data in memory.
func checkTmpfs() error {
	free, err := machine.FreeBytes(host.TmpfsDir)
	if err != nil || !machine.InMemory(host.TmpfsDir) || free < tmpfsFreeBytes {
		return fmt.Errorf("it needs a tmpfs with %d GiB free at %s", tmpfsFreeBytes>>30, host.TmpfsDir)
	}
	return nil
}
