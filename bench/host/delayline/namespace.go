package delayline

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

const threadNamespacePath = "/proc/thread-self/ns/net"

// namespace is a network namespace, which exists as long as its file or one of its sockets is open.
type namespace struct{ file *os.File }

func newNamespace() (n namespace, err error) {
	err = restoringNamespace(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create a network namespace: %w", err)
		}
		n.file, err = os.Open(threadNamespacePath)
		return err
	})
	return n, err
}

// run calls fn on a thread that is in the namespace.
func (n namespace) run(fn func() error) error {
	return restoringNamespace(func() error {
		if err := n.enter(); err != nil {
			return err
		}
		return fn()
	})
}

func (n namespace) enter() error {
	return os.NewSyscallError("setns", unix.Setns(int(n.file.Fd()), unix.CLONE_NEWNET))
}

// restoringNamespace calls fn, which may move its thread to another namespace, and moves the thread back. Ending the
// thread instead would kill the child processes that it has started with a parent-death signal.
func restoringNamespace(fn func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	file, err := os.Open(threadNamespacePath)
	if err != nil {
		return err
	}
	defer file.Close()
	original := namespace{file}
	if err := original.enter(); err != nil { // the thread must not leave unless it is permitted to return
		return err
	}
	err = fn()
	if err := original.enter(); err != nil {
		panic(fmt.Sprint("a thread cannot return to its network namespace: ", err))
	}
	return err
}
