package engine

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

const (
	clockFileName = "clock.json"
	clockTempName = clockFileName + ".tmp"
	// maxClockFileBytes is about twice the size of the largest encoded wallclock.Record.
	maxClockFileBytes = 16 << 10
)

// ClockStore is a Clock that also keeps the broker's time across restarts. A simulated engine (Options.Stepped) uses it
// instead of the file clock.json.
type ClockStore interface {
	Clock
	// BootID identifies the current boot of the host. Clock.Now must not go backward while the id stays the same.
	BootID() string
	// LoadTime returns the record that was last passed to SaveTime, or nil. Neither the engine nor the store may modify
	// a record's bytes.
	LoadTime() []byte
	SaveTime(record []byte)
}

// timeStore keeps the broker's time across restarts.
type timeStore interface {
	// load returns the stored record, or nil if there is none that can be used.
	load() *wallclock.Record
	save(*wallclock.Record)
}

// simulatedTimeStore is the timeStore of a simulated engine. It keeps nothing if its ClockStore is nil.
type simulatedTimeStore struct{ backing ClockStore }

func (s simulatedTimeStore) load() *wallclock.Record {
	if s.backing == nil {
		return nil
	}
	r, _ := wallclock.DecodeRecord(s.backing.LoadTime()) // nil if nothing was stored
	return r
}

func (s simulatedTimeStore) save(r *wallclock.Record) {
	if s.backing == nil {
		return
	}
	if b, err := r.Encode(); err == nil {
		s.backing.SaveTime(b)
	}
}

// clockFile stores the broker's time in the data directory. A failure to save never stops the broker. An outdated file
// only makes the downtime look longer at the next start, which delays the removal of messages by age.
type clockFile struct {
	dir         string
	log         *slog.Logger
	saveFailing bool
}

func (f *clockFile) load() *wallclock.Record {
	path := filepath.Join(f.dir, clockFileName)
	r, err := readClockFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("cannot read the stored time; using the times of the journal's files instead",
			logevent.ClockFileFailed.Attr(), "path", path, "err", err)
	}
	return r
}

func readClockFile(path string) (*wallclock.Record, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO must not block the start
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
	if err != nil && !f.saveFailing {
		f.log.Warn("cannot store the time; retrying every minute", logevent.ClockFileFailed.Attr(), "err", err)
	}
	f.saveFailing = err != nil
}

// timeOfRestoredBackup returns the clock record of the backup that the data was restored from, or nil. It is used if
// there is no usable clock file, as at the first start.
func (o *Options) timeOfRestoredBackup() *wallclock.Record {
	var receipt struct {
		Created time.Time                `json:"backup_created"`
		Steps   []wallclock.RecordedStep `json:"clock_steps"`
	}
	b, _ := os.ReadFile(filepath.Join(o.DataDir, RestoreReceipt)) // missing unless the data was restored
	if json.Unmarshal(b, &receipt) != nil || o.checkRestoreComplete() != nil {
		return nil
	}
	return &wallclock.Record{Time: time.Duration(receipt.Created.UnixNano()), Steps: receipt.Steps, Restored: true}
}

// estimateLastWriteTime returns a clock record whose time is when the data was last written. It is used if there is no
// usable clock file, as after an upgrade or damage. It returns nil for a new directory.
func (o *Options) estimateLastWriteTime() *wallclock.Record {
	var last time.Time
	for _, path := range o.globDataFiles("journal/*/*") {
		if info, err := os.Stat(path); err == nil && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	if last.IsZero() {
		return nil
	}
	return &wallclock.Record{Time: time.Duration(last.UnixNano()), Estimated: true}
}
