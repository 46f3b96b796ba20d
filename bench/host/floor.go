package host

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/bench/host/floor"
	"github.com/mortarmq/mortarmq/bench/internal/child"
)

// FloorRole is the role of the child that calls ServeFloor.
const FloorRole = "floor"

// startFloor starts the floor in a process of its own, so that its CPU time can be measured like a broker's.
func (h *Host) startFloor(ctx context.Context, fileBytes int64) error {
	path := filepath.Join(h.Dir, "log")
	if err := prepareZeroed(path, fileBytes); err != nil {
		return err
	}
	return h.startChild(ctx, FloorRole, path)
}

// startChild starts a server that calls listenAsChild, and reads its address.
func (h *Host) startChild(ctx context.Context, role, arg string) error {
	cmd, err := child.Command(ctx, role, arg)
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	h.process = &serverProcess{cmd}
	if _, err := fmt.Fscanln(out, &h.Addr); err != nil {
		h.process.stop()
		return fmt.Errorf("the floor did not start: %w", err)
	}
	return nil
}

// listenAsChild listens on a free port, and prints its address for the parent.
func listenAsChild() (net.Listener, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		fmt.Println(listener.Addr())
	}
	return listener, err
}

// ServeFloor prints its address, and serves until the process is killed. path is a prepared file.
func ServeFloor(path string) error {
	listener, err := listenAsChild()
	if err != nil {
		return err
	}
	return floor.Serve(listener, path)
}

// prepareZeroed writes a file whole, so that overwriting it allocates nothing.
func prepareZeroed(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o640)
	if err != nil {
		return err
	}
	defer f.Close() // the sync below reports what matters
	if err := unix.Fallocate(int(f.Fd()), 0, 0, size); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("fallocate %s: %w", path, err)
	}
	zeros := make([]byte, 1<<20)
	for off := int64(0); off < size; off += int64(len(zeros)) {
		if _, err := f.WriteAt(zeros, off); err != nil {
			return err
		}
	}
	return f.Sync()
}
