package sickdisk

import (
	"bytes"
	"errors"
	"fmt"
	"net/rpc"
	"os"
	"os/exec"
	"os/signal"
	"runtime"

	"golang.org/x/sys/unix"
)

// helperName is the helper's argv[0], and the name of its RPC service.
const helperName = "sickdisk-helper"

// The descriptors that the helper inherits.
const (
	imageFD = 3 + iota
	controlFD
)

func init() {
	if len(os.Args) != 1 || os.Args[0] != helperName {
		return
	}
	if err := serve(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// helper is the test's handle on the process that serves a disk's image. A process that both served and used the disk
// could deadlock when it forks or dies.
type helper struct {
	client  *rpc.Client
	process *os.Process
	exited  chan error
}

func startHelper(image *os.File) (*helper, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	ours, theirs := os.NewFile(uintptr(fds[0]), "control"), os.NewFile(uintptr(fds[1]), "control")
	defer theirs.Close()
	var stderr bytes.Buffer
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{helperName}, ExtraFiles: []*os.File{image, theirs}, Stderr: &stderr,
		Env: append(os.Environ(), "GORACE=atexit_sleep_ms=0"),
		// In a session of its own, it survives a signal to the test's process group.
		SysProcAttr: &unix.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGTERM},
	}
	started, exited := make(chan error), make(chan error, 1)
	go func() {
		runtime.LockOSThread() // Pdeathsig follows this thread, which must never wait for the disk
		defer runtime.UnlockOSThread()
		defer close(exited)
		started <- cmd.Start()
		if err := cmd.Wait(); err != nil {
			exited <- fmt.Errorf("%s: %w: %s", helperName, err, bytes.TrimSpace(stderr.Bytes()))
		}
	}()
	if err := <-started; err != nil {
		return nil, errors.Join(err, ours.Close())
	}
	return &helper{rpc.NewClient(ours), cmd.Process, exited}, nil
}

// call runs a method of service in the helper.
func (h *helper) call(method string, request, response any) error {
	if err := h.client.Call(helperName+"."+method, request, response); err != nil {
		return fmt.Errorf("%s: %s: %w", helperName, method, err)
	}
	return nil
}

// stop waits until the helper has removed the mounts and exited.
func (h *helper) stop() error {
	_ = h.client.Close() // the exit status says more
	return <-h.exited
}

// serve is the helper's main function. It runs until the test closes the control socket or dies.
func serve() error {
	s := &service{device: newDevice(imageFD)}
	// A killed test keeps its socket open while one of its threads waits for the disk, so heal on the signal.
	orphaned := make(chan os.Signal, 1)
	signal.Notify(orphaned, unix.SIGTERM)
	signal.Ignore(unix.SIGPIPE)
	go func() {
		<-orphaned
		s.device.retire()
	}()
	server := rpc.NewServer()
	if err := server.RegisterName(helperName, s); err != nil {
		return err
	}
	server.ServeConn(os.NewFile(controlFD, "control"))
	s.device.retire()
	return s.root.remove()
}

// service has the helper's RPC methods.
type service struct {
	device *device
	root   root
}

// Export creates the root directory and makes the image appear in it.
func (s *service) Export(_ struct{}, dir *string) (err error) {
	s.root, err = newRoot()
	if err != nil {
		return err
	}
	*dir = string(s.root)
	return s.device.export(s.root.fuse())
}

// Inject replaces the device's faults.
func (s *service) Inject(f faults, _ *struct{}) error {
	s.device.inject(f)
	return nil
}

// Stats returns the device's counters.
func (s *service) Stats(_ struct{}, stats *Stats) error {
	*stats = s.device.counters()
	return nil
}
