package native

import (
	"reflect"

	"github.com/panjf2000/gnet/v2"
	"github.com/panjf2000/gnet/v2/pkg/netpoll"
	"golang.org/x/sys/unix"
)

// readSwitch pauses and resumes gnet's reading of a socket. gnet has no call for that, so it changes the socket's
// events in the loop's epoll instance. gnet itself changes them only when it writes, which this package never has it do.
type readSwitch struct{ epollFD int }

// newReadSwitch finds a loop's epoll instance. With a build of gnet that it does not know, every pause fails.
func newReadSwitch(l gnet.EventLoop) readSwitch {
	poller := fieldOf(reflect.ValueOf(l), "poller")
	// Only the default poller has efd. The other one identifies sockets by pointers instead of descriptors.
	if fd := fieldOf(poller, "fd"); fd.CanInt() && fieldOf(poller, "efd").IsValid() {
		return readSwitch{int(fd.Int())}
	}
	return readSwitch{-1}
}

// fieldOf returns a field of the struct that pointer refers to, or the zero Value.
func fieldOf(pointer reflect.Value, name string) reflect.Value {
	if v := reflect.Indirect(pointer); v.Kind() == reflect.Struct {
		return v.FieldByName(name)
	}
	return reflect.Value{}
}

// pause stops the readable events of a socket. gnet still closes it if it breaks.
func (s readSwitch) pause(fd int) error { return s.setEvents(fd, 0) }

func (s readSwitch) resume(fd int) error { return s.setEvents(fd, netpoll.ReadEvents) }

func (s readSwitch) setEvents(fd int, events uint32) error {
	return unix.EpollCtl(s.epollFD, unix.EPOLL_CTL_MOD, fd, &unix.EpollEvent{Fd: int32(fd), Events: events})
}
