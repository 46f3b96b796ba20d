package shard

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// diskUsageTimeout bounds how long statistics wait for a store and its disk. They must not hang, because they are
// needed most when the disk stalls.
const diskUsageTimeout = 500 * time.Millisecond

// topicSizeMeter asks a store for the sizes of topics, and measures the files that the store knows only by name.
type topicSizeMeter struct {
	measuring atomic.Bool

	mu           sync.Mutex
	bytesByTopic map[uint16]int64 // the latest known sizes; empty topics have no entry
}

// TopicDiskBytes returns wal.Store.TopicBytes for each of the topics. If the store does not respond in time, it returns
// the latest known sizes. Any goroutine may call it. Do not call it in a simulation, where the store has no goroutine
// to respond.
func (s *Shard) TopicDiskBytes(ctx context.Context, topics []uint16) []int64 {
	ctx, cancel := context.WithTimeout(ctx, diskUsageTimeout)
	defer cancel()
	u := &s.storeLoop.topicSizeMeter
	if files := u.refreshSizes(ctx, s.storeLoop, topics); len(files) > 0 &&
		u.measureFiles(ctx, files, s.storeLoop.done) {
		u.refreshSizes(ctx, s.storeLoop, topics)
	}
	sizes := make([]int64, len(topics))
	u.mu.Lock()
	defer u.mu.Unlock()
	for i, topic := range topics {
		sizes[i] = u.bytesByTopic[topic]
	}
	return sizes
}

// refreshSizes updates the latest sizes, and returns the files whose size the store has guessed.
func (u *topicSizeMeter) refreshSizes(ctx context.Context, l *storeLoop, topics []uint16) []wal.Unmeasured {
	var files []wal.Unmeasured
	sizes, done := make([]int64, len(topics)), make(chan struct{})
	l.postQuery(func() {
		for i, topic := range topics {
			sizes[i] = l.segmentStore.TopicBytes(topic, &files)
		}
		close(done)
	})
	select {
	case <-done:
	case <-l.done:
		return nil
	case <-ctx.Done():
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.bytesByTopic == nil {
		u.bytesByTopic = map[uint16]int64{}
	}
	for i, topic := range topics {
		if sizes[i] == 0 {
			delete(u.bytesByTopic, topic)
		} else {
			u.bytesByTopic[topic] = sizes[i]
		}
	}
	return files
}

// measureFiles finds the sizes of the files, and reports whether it finished before ctx ended. If not, the work
// continues in the background until stop is closed. It returns false at once if another measurement is running.
func (u *topicSizeMeter) measureFiles(ctx context.Context, files []wal.Unmeasured, stop <-chan struct{}) bool {
	if !u.measuring.CompareAndSwap(false, true) {
		return false
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer u.measuring.Store(false)
		for _, f := range files {
			select {
			case <-stop:
				return
			default:
			}
			if size, err := fileOrDirBytes(f.Path()); err == nil || errors.Is(err, fs.ErrNotExist) {
				f.Set(size)
			}
		}
	}()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// fileOrDirBytes returns the length of a file, or the sum of those in a directory.
func fileOrDirBytes(path string) (bytes int64, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	if !info.IsDir() {
		return info.Size(), nil
	}
	entries, err := os.ReadDir(path)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil { // an error means that the file was just removed
			bytes += info.Size()
		}
	}
	return bytes, err
}
