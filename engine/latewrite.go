package engine

import (
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/internal/latewrite"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// awaitLateWrites waits for the writes that a killed broker has left in the kernel. Nothing may read or copy a file of
// the data directory before it returns.
func (o *Options) awaitLateWrites(log *slog.Logger) error {
	if o.SimulatedFS != nil {
		return latewrite.Wait(o.SimulatedFS, o.DataDir)
	}
	if o.Stepped {
		return nil // its files are not the host's
	}
	return latewrite.Wait(latewrite.OS{Slow: func(path string, waited time.Duration) {
		log.Warn("waiting for a write that an earlier broker left in the kernel; "+
			"check the disk and its I/O limits, and that no other program has the file open for writing",
			logevent.LateWritePending.Attr(), "path", path, "waited", waited)
	}}, o.DataDir)
}
