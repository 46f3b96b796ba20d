// Package loopdev attaches files to loop devices, for tests and benchmarks that need a disk of their own.
package loopdev

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// ControlPath is the device that hands out loop devices. Opening it needs root.
const ControlPath = "/dev/loop-control"

// Attach opens a free loop device with the contents of image. The kernel releases the device once it is closed and
// unmounted.
func Attach(image *os.File, info unix.LoopInfo64) (*os.File, error) {
	info.Flags |= unix.LO_FLAGS_AUTOCLEAR
	config := &unix.LoopConfig{Fd: uint32(image.Fd()), Info: info}
	loop, err := configureFree(config)
	for errors.Is(err, unix.EBUSY) || errors.Is(err, unix.ENXIO) { // another process got that device first
		loop, err = configureFree(config)
	}
	return loop, err
}

func configureFree(config *unix.LoopConfig) (*os.File, error) {
	control, err := os.Open(ControlPath)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, fmt.Errorf("finding a free loop device: %w", err)
	}
	loop, err := os.OpenFile(fmt.Sprint("/dev/loop", n), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlLoopConfigure(int(loop.Fd()), config); err != nil {
		return nil, errors.Join(fmt.Errorf("configuring %s: %w", loop.Name(), err), loop.Close())
	}
	return loop, nil
}
