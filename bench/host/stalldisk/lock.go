package stalldisk

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// lockTimeout is how long the requests in flight may keep a stall from beginning.
const lockTimeout = time.Minute

// withInodeLocked makes all other writes to a file wait while during runs. It overwrites the page at offset.
//
// A buffered write holds the inode's lock while it copies from the caller's memory. This one copies from a page that
// is missing until during returns.
func withInodeLocked(file *os.File, offset int64, during func() error) error {
	page, err := newMissingPage()
	if err != nil {
		return err
	}
	written := make(chan error, 1)
	go func() { written <- writeWithoutSignals(file, page.memory, offset) }()
	err = page.awaitAccess()
	if err == nil {
		err = during()
	}
	err = errors.Join(err, page.supply())
	writeErr := <-written
	return errors.Join(err, writeErr, page.unmap())
}

// writeWithoutSignals blocks the thread's signals, since a pending one makes the kernel retry a page fault in a loop.
func writeWithoutSignals(file *os.File, data []byte, offset int64) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var all, previous unix.Sigset_t
	for i := range all.Val {
		all.Val[i] = ^all.Val[i]
	}
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &all, &previous); err != nil {
		return err
	}
	_, err := file.WriteAt(data, offset)
	return errors.Join(err, unix.PthreadSigmask(unix.SIG_SETMASK, &previous, nil))
}

// The interface of userfaultfd(2) and ioctl_userfaultfd(2).
const (
	uffdVersion       = 0xaa
	uffdIoctlAPI      = 0xc018aa3f
	uffdIoctlRegister = 0xc020aa00
	uffdModeMissing   = 1
	uffdMessageBytes  = 32
)

// missingPage is a page of memory whose readers wait until it is supplied.
type missingPage struct {
	memory []byte
	faults *os.File
}

func newMissingPage() (*missingPage, error) {
	memory, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, os.NewSyscallError("mmap", err)
	}
	faults, err := interceptFaults(memory)
	if err != nil {
		return nil, errors.Join(err, unix.Munmap(memory))
	}
	return &missingPage{memory: memory, faults: faults}, nil
}

// interceptFaults returns a file that reports the page faults in memory, and delays them until it is closed.
func interceptFaults(memory []byte) (*os.File, error) {
	fd, _, errno := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC|unix.O_NONBLOCK, 0, 0)
	if errno != 0 {
		return nil, os.NewSyscallError("userfaultfd", errno)
	}
	handshake := struct{ version, _, _ uint64 }{version: uffdVersion}
	region := struct{ start, length, mode, _ uint64 }{
		start: uint64(uintptr(unsafe.Pointer(&memory[0]))), length: uint64(len(memory)), mode: uffdModeMissing,
	}
	_, _, errno = unix.Syscall(unix.SYS_IOCTL, fd, uffdIoctlAPI, uintptr(unsafe.Pointer(&handshake)))
	if errno == 0 {
		_, _, errno = unix.Syscall(unix.SYS_IOCTL, fd, uffdIoctlRegister, uintptr(unsafe.Pointer(&region)))
	}
	if errno != 0 {
		return nil, errors.Join(os.NewSyscallError("ioctl_userfaultfd", errno), unix.Close(int(fd)))
	}
	return os.NewFile(fd, "userfaultfd"), nil
}

// awaitAccess returns when a reader waits for the page.
func (p *missingPage) awaitAccess() error {
	if err := p.faults.SetReadDeadline(time.Now().Add(lockTimeout)); err != nil {
		return err
	}
	if _, err := p.faults.Read(make([]byte, uffdMessageBytes)); err != nil {
		return fmt.Errorf("the stall did not begin: %w", err)
	}
	return nil
}

// supply lets the readers continue with a page of zeros.
func (p *missingPage) supply() error { return p.faults.Close() }

func (p *missingPage) unmap() error { return unix.Munmap(p.memory) }
