package ring

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Sleeper lets a goroutine that is locked to its thread sleep in the kernel until another one wakes it. Unlike a
// channel, it bypasses Go's scheduler: waking is one write to an eventfd, and the sleeper resumes on its own thread.
// This suits a goroutine whose wake-up time adds to a message's latency.
type Sleeper struct {
	mu sync.RWMutex // held for reading around each use of fd by Wake, for writing by Close
	fd int          // -1 after Close

	// slackSet records that the owner's thread has given up its timer slack.
	slackSet bool

	// These are buffers for the system calls in Sleep.
	poll       [1]unix.PollFd
	timeout    unix.Timespec
	eventfdBuf [8]byte
}

// eventfdIncrement is what Wake writes. The eventfd adds it to its counter in native byte order, and any nonzero value
// wakes the sleeper.
var eventfdIncrement = [8]byte{1}

// NewSleeper returns a Sleeper, which the caller must Close.
func NewSleeper() (*Sleeper, error) {
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("create eventfd: %w (check the open file limit)", err)
	}
	return &Sleeper{fd: fd}, nil
}

// Wake ends the current Sleep, or else the next one. Any goroutine may call it, even after Close.
func (s *Sleeper) Wake() {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.fd < 0 {
		return
	}
	for {
		// EAGAIN means that the counter is full: the sleeper is being woken already.
		if _, err := unix.Write(s.fd, eventfdIncrement[:]); !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// Sleep blocks until Wake is called or timeout has passed, and returns at once if a Wake is pending. A negative timeout
// means no limit. It may return early. Only the owner may call it. The first call sets the thread's timer slack to
// 1 ns.
func (s *Sleeper) Sleep(timeout time.Duration) { s.sleep(timeout) }

// sleep is Sleep, and returns the number of system calls that it made.
func (s *Sleeper) sleep(timeout time.Duration) uint64 {
	if !s.slackSet {
		s.slackSet = true
		_ = setThreadSlack(1) // without it, a timeout is up to 50 µs late
	}
	var until *unix.Timespec
	if timeout >= 0 {
		s.timeout = unix.NsecToTimespec(timeout.Nanoseconds())
		until = &s.timeout
	}
	s.poll[0] = unix.PollFd{Fd: int32(s.fd), Events: unix.POLLIN}
	if n, err := unix.Ppoll(s.poll[:], until, nil); err != nil || n == 0 {
		return 1
	}
	_, _ = unix.Read(s.fd, s.eventfdBuf[:]) // it was readable, and nobody else reads
	return 2
}

// Close closes the descriptor. Only the owner may call it, after its last Sleep.
func (s *Sleeper) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	fd := s.fd
	s.fd = -1
	return unix.Close(fd)
}
