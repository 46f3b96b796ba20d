package engine

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

const (
	clockFileName = "clock.json"
	clockTempName = clockFileName + ".tmp"
	// maxClockFileBytes is several times the size of the largest record.
	maxClockFileBytes = 16 << 10
)

// clockFile stores the broker's time in the data directory. A failure never stops the broker: an old record only makes
// the next stop look longer, which delays removal by age.
type clockFile struct {
	dir     string
	log     *slog.Logger
	failing bool
}

// load returns the stored record, or nil if there is none that can be used.
func (f *clockFile) load() *wallclock.Record {
	path := filepath.Join(f.dir, clockFileName)
	r, err := readClockFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("cannot read the stored time; the host's clock is not checked against it",
			logevent.ClockFileFailed.Attr(), "path", path, "err", err)
	}
	return r
}

func readClockFile(path string) (*wallclock.Record, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(file, maxClockFileBytes))
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, err
	}
	return wallclock.DecodeRecord(b)
}

// save replaces the record, and logs the first of a series of failures.
func (f *clockFile) save(r *wallclock.Record) {
	b, err := r.Encode()
	if err == nil {
		err = replaceFile(filepath.Join(f.dir, clockFileName), b)
	}
	if err != nil && !f.failing {
		f.log.Warn("cannot store the time; retrying every minute", logevent.ClockFileFailed.Attr(), "err", err)
	}
	f.failing = err != nil
}
