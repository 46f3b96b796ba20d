package kafka

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Connection describes an open connection.
type Connection struct {
	// ID is unique among this listener's connections.
	ID   uint64
	Addr string
	// User is empty before the login. Client is the client id of the latest request, made printable and cut to
	// protocol.MaxClientName bytes.
	User, Client string
	Age          time.Duration
	// BytesIn and BytesOut are the kernel's byte counts for the socket, so they include the overhead of TLS.
	BytesIn, BytesOut uint64
}

// connInfo holds the fields of a conn that Connections reports. The id is set while Server.mu is held.
type connInfo struct {
	id       uint64
	openedAt time.Time
	clientID atomic.Pointer[string]
}

// Connections lists the open connections, oldest first.
func (s *Server) Connections() []Connection {
	var conns []*conn
	s.eachConn(func(c *conn) { conns = append(conns, c) })
	list := make([]Connection, len(conns))
	for i, c := range conns {
		v := &list[i]
		v.ID, v.Addr, v.Age = c.info.id, c.tcp.RemoteAddr().String(), time.Since(c.info.openedAt)
		v.BytesIn, v.BytesOut = transferredBytes(c.tcp)
		if session := c.login.session.Load(); session != nil {
			v.User = session.User()
		}
		if name := c.info.clientID.Load(); name != nil {
			v.Client = *name
		}
	}
	slices.SortFunc(list, func(a, b Connection) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// String describes the connection for operators. Any goroutine may call it.
func (c *conn) String() string {
	text := "Kafka client"
	if name := c.info.clientID.Load(); name != nil && *name != "" {
		text += " " + strconv.Quote(*name)
	}
	if session := c.login.session.Load(); session != nil && session.User() != "" {
		text += " of user " + session.User()
	}
	if c.tcp == nil {
		return text + " of another node"
	}
	return text + " at " + c.tcp.RemoteAddr().String()
}

// transferredBytes returns the kernel's byte counts for a socket, which saves counting on the request path. It returns
// zeros for a closed connection.
func transferredBytes(tcp *net.TCPConn) (in, out uint64) {
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0, 0
	}
	_ = raw.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			in, out = info.Bytes_received, info.Bytes_acked
		}
	})
	return in, out
}
