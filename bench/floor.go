package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// floorName is the workload that measures a minimal durable server. Its latency is more than a flushed write plus an
// echo, because the client's thread falls asleep during the write.
const floorName = "floor"

// floorKind, followed by a path, makes the echo server flush each request to that file before it responds.
const floorKind = "floor:"

func floorLatency(ctx context.Context, r *runner, s *Sample) error {
	path := filepath.Join(r.dir, "limit")
	if err := prepareZeroed(path, r.cfg.limitFileBytes); err != nil {
		return err
	}
	defer os.Remove(path)
	addr, stop, err := startEcho(ctx, floorKind+path)
	if err != nil {
		return err
	}
	defer stop()
	s.Latency, err = echoLatency(ctx, addr, protocol.PubFrameLen(0, s.Size), r.cfg.Duration/2)
	return err
}

// serveFloor serves one connection on one thread, with a blocking read, a flushed direct write and a write per request.
func serveFloor(ln net.Listener, path string) error {
	runtime.LockOSThread()
	file, err := os.OpenFile(path, os.O_WRONLY|unix.O_DIRECT|unix.O_DSYNC, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	conn, err := ln.Accept()
	if err != nil {
		return err
	}
	socket, err := conn.(*net.TCPConn).File()
	if err := errors.Join(err, conn.Close()); err != nil {
		return err
	}
	defer socket.Close()
	fd := int(socket.Fd())
	if err := unix.SetNonblock(fd, false); err != nil {
		return err
	}
	slab := ring.NewPool(ring.MaxSlab).Get(bandwidthBlock) // aligned for direct writes
	if slab == nil {
		return errors.New("no memory for the write buffer")
	}
	defer slab.Release()
	for buf, off := slab.Bytes()[:bandwidthBlock], int64(0); ; {
		n, err := unix.Read(fd, buf)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if n <= 0 {
			return err
		}
		block := buf[:(n+directAlign-1)/directAlign*directAlign]
		if off+int64(len(block)) > info.Size() {
			off = 0
		}
		if _, err := file.WriteAt(block, off); err != nil {
			return fmt.Errorf("minimal server: %w", err)
		}
		off += int64(len(block))
		if _, err := socket.Write(buf[:n]); err != nil {
			return err
		}
	}
}
