// Package credfile holds credentials and CAs that come from files, and rereads those while the program runs. A file
// that is missing, half written or otherwise unusable leaves the previous value in use, and is reported in the log.
//
// Files are reread when their value is needed, so there is nothing to start or stop. A change is found by content, not
// by modification time, which also catches a swapped symbolic link. A pipe or device is read only once.
package credfile

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// readWait is how long callers wait for a read. After that they get the previous value, so a file system that
	// hangs does not stop connections.
	readWait = time.Second
	// recentInterval is how often Recent rereads.
	recentInterval = time.Second
	// remindInterval is how often the same error is logged again.
	remindInterval = 5 * time.Minute
)

// Source is a file, with the setting or flag by which users know it.
type Source struct{ Name, Path string }

// format describes one kind of credential.
type format[T any] struct {
	what             string // for the log
	reloaded, failed logevent.ID
	read             func(path string) ([]byte, error)
	// parse gets the content of each source. previous is nil the first time.
	parse func(contents [][]byte, previous *T) (T, error)
	// explain, if set, adds the sources to any error. Otherwise the name of the first is added.
	explain func(error) error
}

// File is a value that comes from one or more files. It is safe for concurrent use.
type File[T any] struct {
	format  format[T]
	sources []Source
	fixed   []bool // the source cannot be read twice
	log     *slog.Logger

	mu      sync.Mutex
	value   *T
	err     error         // of the last read
	began   time.Time     // when the last read began
	reading chan struct{} // closed when the read in progress ends; nil without one

	// Only the read in progress uses these.
	contents [][]byte // from which value was parsed
	logged   string   // the error that was logged last, or "" if the files are usable
	loggedAt time.Time
}

func open[T any](format format[T], log *slog.Logger, sources ...Source) (*File[T], error) {
	f := &File[T]{format: format, sources: sources, log: cmp.Or(log, slog.New(slog.DiscardHandler)), began: time.Now()}
	for _, s := range sources {
		info, err := os.Stat(s.Path)
		f.fixed = append(f.fixed, err == nil && !info.Mode().IsRegular())
	}
	var err error
	f.value, err = f.load(nil)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Current rereads the files, or joins a read in progress, and returns the newest usable value.
func (f *File[T]) Current() T {
	f.mu.Lock()
	if f.reading == nil {
		f.beginRead()
	}
	return f.awaitRead()
}

// Recent is Current for callers that come in crowds, such as a server's handshakes. At most one call a second rereads
// the files, and no other waits for it.
func (f *File[T]) Recent() T {
	f.mu.Lock()
	if f.reading != nil || time.Since(f.began) < recentInterval {
		defer f.mu.Unlock()
		return *f.value
	}
	f.beginRead()
	return f.awaitRead()
}

// Err returns why the files were unusable at the last read, or nil.
func (f *File[T]) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// beginRead requires mu.
func (f *File[T]) beginRead() {
	previous, done := f.value, make(chan struct{})
	f.began, f.reading = time.Now(), done
	go func() {
		defer close(done)
		value, err := f.load(previous)
		f.report(value != previous, err)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.value, f.err, f.reading = value, err, nil
	}()
}

// awaitRead requires mu, and releases it.
func (f *File[T]) awaitRead() T {
	done, left := f.reading, readWait-time.Since(f.began)
	f.mu.Unlock()
	select {
	case <-done:
	case <-time.After(left):
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return *f.value
}

// load returns previous unless the files have changed and are usable.
func (f *File[T]) load(previous *T) (*T, error) {
	contents := make([][]byte, len(f.sources))
	for i, s := range f.sources {
		var err error
		if previous != nil && f.fixed[i] {
			contents[i] = f.contents[i]
		} else if contents[i], err = f.format.read(s.Path); err != nil {
			return previous, f.explain(err)
		}
	}
	if slices.EqualFunc(contents, f.contents, bytes.Equal) {
		return previous, nil
	}
	value, err := f.format.parse(contents, previous)
	if err != nil {
		return previous, f.explain(err)
	}
	f.contents = contents
	return &value, nil
}

func (f *File[T]) explain(err error) error {
	if f.format.explain != nil {
		return f.format.explain(err)
	}
	return fmt.Errorf("%s: %w", f.sources[0].Name, err)
}

// report logs a change, the start and end of an error, and reminders in between.
func (f *File[T]) report(changed bool, err error) {
	switch first := f.sources[0]; {
	case err == nil && (changed || f.logged != ""):
		f.logged = ""
		f.log.Info(f.format.what+" reloaded", f.format.reloaded.Attr(), first.Name, first.Path)
	case err != nil && (err.Error() != f.logged || time.Since(f.loggedAt) >= remindInterval):
		f.logged, f.loggedAt = err.Error(), time.Now()
		f.log.Error(f.format.what+" reload failed; keeping the previous one", f.format.failed.Attr(), "error", err)
	}
}
