//go:build unix

package tlsio

import (
	"errors"
	"syscall"
)

func sysRead(fd uintptr, b []byte) (int, error)  { return transferred(syscall.Read(int(fd), b)) }
func sysWrite(fd uintptr, b []byte) (int, error) { return transferred(syscall.Write(int(fd), b)) }

// transferred turns a socket that is not ready into a transfer of no bytes.
func transferred(n int, err error) (int, error) {
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EINTR) {
		err = nil
	}
	return max(n, 0), err
}
