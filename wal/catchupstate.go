package wal

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// CatchupFile keeps the CatchupState of one log. All methods belong to the goroutine that owns its disk; saves complete
// inside that disk's Poll.
type CatchupFile struct {
	f     *diskio.SlotFile
	state CatchupState
}

// OpenCatchupFile opens or creates a journal's catch-up state in the data directory dir. The journal's directory must
// exist. A corrupt file is replaced, so call ReadCatchupState first to learn of the loss, and then save a new state.
// The file holds 8 KiB of pool until it is closed.
func OpenCatchupFile(w diskio.Waiter, pool *ring.Pool, dir string, journal int) (*CatchupFile, error) {
	path := filepath.Join(format.JournalPath(dir, journal), format.CatchupFile)
	c, err := openCatchupFile(w, pool, path, diskio.OpenSlotFile)
	if errors.Is(err, ErrCorrupt) {
		return openCatchupFile(w, pool, path, diskio.ReplaceSlotFile)
	}
	return c, err
}

func openCatchupFile(
	w diskio.Waiter, pool *ring.Pool, path string, open func(diskio.Waiter, *ring.Pool, string, format.StateFormat, []byte) (*diskio.SlotFile, error),
) (*CatchupFile, error) {
	var initial [format.StateUsed]byte
	f, err := open(w, pool, path, format.CatchupFormat, initial[:])
	if err != nil {
		return nil, fmt.Errorf("open catch-up state: %w", err)
	}
	state, err := format.DecodeCatchupState(f.Current[:])
	if err != nil {
		return nil, errors.Join(format.WithPath(path, err), f.Close(w))
	}
	return &CatchupFile{f: f, state: state}, nil
}

// State returns the state that was saved last, whether or not it is durable yet.
func (c *CatchupFile) State() CatchupState { return c.state }

// Save writes a state, see ReplicaFile.Save.
func (c *CatchupFile) Save(s CatchupState, done func(error)) {
	c.state = s
	var b [format.StateUsed]byte
	format.EncodeCatchupState(s, &b)
	c.f.Save(&b, done)
}

// Err returns the sticky error, a *FailedError, or nil.
func (c *CatchupFile) Err() error { return c.f.Err }

// Idle reports whether the file has no I/O in flight.
func (c *CatchupFile) Idle() bool { return !c.f.Busy }

// Close waits on w for the saves in progress and closes the file, without removing it.
func (c *CatchupFile) Close(w diskio.Waiter) error { return c.f.Close(w) }

// RemoveCatchupFile durably removes a journal's catch-up state once its log has caught up. A missing file is not an
// error.
func RemoveCatchupFile(w diskio.Waiter, dir string, journal int) error {
	path := filepath.Join(format.JournalPath(dir, journal), format.CatchupFile)
	io := diskio.NewBlocking(w)
	if _, err := io.Run(ring.Op{Kind: ring.Remove, Path: path}); err != nil && !diskio.NotExist(err) {
		return err
	}
	_, err := io.Run(ring.Op{Kind: ring.SyncDir, Path: filepath.Dir(path)})
	return err
}

// ReadCatchupState returns the progress of an interrupted catch-up; found is false if there is none. A corrupt file
// yields a *CorruptionError and is left in place: it is then unknown how far the log had reached before it discarded
// rounds that other nodes may rely on.
func ReadCatchupState(w diskio.Waiter, pool *ring.Pool, dir string, journal int) (s CatchupState, found bool, err error) {
	path := filepath.Join(format.JournalPath(dir, journal), format.CatchupFile)
	if _, err := diskio.NewBlocking(w).Run(ring.Op{Kind: ring.Stat, Path: path}); err != nil {
		if diskio.NotExist(err) {
			err = nil
		}
		return s, false, err
	}
	f, err := openCatchupFile(w, pool, path, diskio.OpenSlotFile)
	if err != nil {
		return s, true, err
	}
	return f.State(), true, f.Close(w)
}
