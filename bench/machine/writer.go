package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// WriterRole is the role of the child that calls RunWriter.
	WriterRole = "writer"
	// The writer overwrites and flushes writerBytes, and then sleeps for writerSleep.
	writerBytes = 4 << 10
	writerSleep = 10 * time.Millisecond
)

// WriterFlush is one write and flush of the independent writer.
type WriterFlush struct {
	Began time.Time
	Took  time.Duration
	// DeviceBytes were read, written or discarded by all users of the device meanwhile. It is 0 if that is unknown.
	DeviceBytes int64
}

// WithWriter runs fn beside the independent writer, whose file is in dir. It returns the writer's longest flush of
// each second.
func WithWriter(ctx context.Context, dir string, fn func() error) (flushes []WriterFlush, err error) {
	writer, err := startProbe(ctx, WriterRole, filepath.Join(dir, "writer"))
	if err != nil {
		return nil, err
	}
	err = errors.Join(fn(), writer.stop(&flushes))
	return flushes, err
}

// RunWriter is the probe that shares only the device with the broker. Its result is the longest WriterFlush of each
// second.
func RunWriter(path string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	device := blockDevice(filepath.Dir(path))
	if _, err := timeFlush(file, device); err != nil { // the first one allocates the block
		return err
	}
	ended := watchInput()
	fmt.Println()
	var longest []WriterFlush
	for began := time.Now(); len(longest) == 0 || !ended(); {
		flush, err := timeFlush(file, device)
		if err != nil {
			return err
		}
		second := int(flush.Began.Sub(began) / time.Second)
		for len(longest) <= second {
			longest = append(longest, WriterFlush{})
		}
		if flush.Took > longest[second].Took {
			longest[second] = flush
		}
		time.Sleep(writerSleep)
	}
	return json.NewEncoder(os.Stdout).Encode(longest)
}

func timeFlush(file *os.File, device string) (flush WriterFlush, err error) {
	before, err := readDeviceState(device)
	if err != nil {
		return flush, err
	}
	var block [writerBytes]byte
	flush.Began = time.Now()
	if _, err := file.WriteAt(block[:], 0); err != nil {
		return flush, err
	}
	if err := unix.Fdatasync(int(file.Fd())); err != nil {
		return flush, fmt.Errorf("flush %s: %w", file.Name(), err)
	}
	flush.Took = time.Since(flush.Began)
	after, err := readDeviceState(device)
	flush.DeviceBytes = after.movedBytes - before.movedBytes
	return flush, err
}
