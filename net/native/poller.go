package native

import (
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// writePoller waits until full sockets are writable again, because gnet reports only readable ones. It is a second
// epoll instance with its own goroutine. A socket is armed for one event at a time.
type writePoller struct {
	epfd, wakefd int
	done         chan struct{}

	mu    sync.Mutex
	conns map[uint64]*conn // every connection that was armed, by id; events for other ids are stale
}

// pollerStopEventID is the id of the descriptor that ends the poller; connections count from 1.
const pollerStopEventID = 0

func newWritePoller() (*writePoller, error) {
	epfd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("epoll for full sockets: %w", err)
	}
	wakefd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err == nil {
		ev := newEpollEvent(unix.EPOLLIN, pollerStopEventID)
		if err = unix.EpollCtl(epfd, unix.EPOLL_CTL_ADD, wakefd, &ev); err != nil {
			err = errors.Join(err, unix.Close(wakefd))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("eventfd for full sockets: %w", errors.Join(err, unix.Close(epfd)))
	}
	p := &writePoller{epfd: epfd, wakefd: wakefd, done: make(chan struct{}), conns: make(map[uint64]*conn)}
	go p.run()
	return p, nil
}

// newEpollEvent returns an event with a connection's id in the 64 bits of user data that epoll returns.
func newEpollEvent(events uint32, id uint64) unix.EpollEvent {
	return unix.EpollEvent{Events: events, Fd: int32(uint32(id)), Pad: int32(uint32(id >> 32))}
}

// arm requests one event for when c's socket is writable or broken. It runs on c's loop.
func (p *writePoller) arm(c *conn) {
	op := unix.EPOLL_CTL_MOD
	if !c.inWritePoller {
		c.inWritePoller = true
		op = unix.EPOLL_CTL_ADD
		p.mu.Lock()
		p.conns[c.id] = c
		p.mu.Unlock()
	}
	ev := newEpollEvent(unix.EPOLLOUT|unix.EPOLLONESHOT, c.id)
	if err := unix.EpollCtl(p.epfd, op, c.fd, &ev); err != nil {
		// The kernel is out of memory or epoll watches. The connection stays stuck until the slow-consumer timer ends
		// it.
		c.srv.opts.Logger.Error("cannot wait for a full socket to drain; the connection will be closed as a slow consumer", logevent.ClientPollFailed.Attr(), "error", err)
	}
}

// forget unregisters c. It runs on c's loop, before the socket closes.
func (p *writePoller) forget(c *conn) {
	if !c.inWritePoller {
		return
	}
	_ = unix.EpollCtl(p.epfd, unix.EPOLL_CTL_DEL, c.fd, nil) // closing the socket would remove it as well
	p.mu.Lock()
	delete(p.conns, c.id)
	p.mu.Unlock()
}

func (p *writePoller) run() {
	defer close(p.done)
	events := make([]unix.EpollEvent, 128)
	for {
		n, err := unix.EpollWait(p.epfd, events, -1)
		if err != nil && !errors.Is(err, unix.EINTR) {
			panic(fmt.Sprintf("net/native: epoll_wait on our own descriptor: %v", err))
		}
		for _, ev := range events[:max(n, 0)] {
			id := uint64(uint32(ev.Fd)) | uint64(uint32(ev.Pad))<<32
			if id == pollerStopEventID {
				return
			}
			p.mu.Lock()
			c := p.conns[id]
			p.mu.Unlock()
			if c != nil {
				c.socketWritable.Store(true)
				c.Flush()
			}
		}
	}
}

// stop ends the goroutine and closes the descriptors. The loops must have ended.
func (p *writePoller) stop() error {
	_, err := unix.Write(p.wakefd, []byte{1, 0, 0, 0, 0, 0, 0, 0})
	if err != nil {
		return fmt.Errorf("waking the poller of full sockets: %w", err)
	}
	<-p.done
	return errors.Join(unix.Close(p.wakefd), unix.Close(p.epfd))
}
