package failover

import (
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// maxChunks is how many reads a cable buffers in each direction of a connection.
const maxChunks = 64

// cableState is what a cable does to its connections. The zero value passes everything on at once.
type cableState struct {
	// held keeps new connections from reaching the node, and stalled also the bytes of open ones.
	held, stalled bool
	// delay is added in each direction.
	delay time.Duration
}

// cable is a proxy that carries all of the clients' connections to one port of a node.
type cable struct {
	listener *net.TCPListener
	target   string

	mu      sync.Mutex
	changed sync.Cond
	state   cableState
	closed  bool
	clients []*net.TCPConn
}

func newCable(t *testing.T, target string) *cable {
	t.Helper()
	var config net.ListenConfig
	config.SetMultipathTCP(false) // it is Go's default where the kernel has it, and takes no socket filter
	listener, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	check(t, err)
	c := &cable{listener: listener.(*net.TCPListener), target: target}
	c.changed.L = &c.mu
	t.Cleanup(c.close)
	go c.accept()
	return c
}

func (c *cable) addr() string { return c.listener.Addr().String() }

func (c *cable) set(state cableState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.state = state
	c.changed.Broadcast()
}

// dropPackets makes the kernel discard all that clients send, so that not even TCP responds. It cannot be undone.
func (c *cable) dropPackets() error {
	c.set(cableState{stalled: true})
	if err := discardPackets(c.listener); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.clients {
		_ = discardPackets(conn) // it may be closed
	}
	return nil
}

// discardPackets attaches a socket filter that accepts nothing, which needs no privileges.
func discardPackets(socket syscall.Conn) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	program := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	var attachErr error
	if err := raw.Control(func(fd uintptr) {
		attachErr = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program)
	}); err != nil {
		return err
	}
	return attachErr
}

// close ends the open connections, and refuses new ones.
func (c *cable) close() {
	c.listener.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.changed.Broadcast()
	for _, conn := range c.clients {
		conn.Close()
	}
}

func (c *cable) accept() {
	for {
		conn, err := c.listener.AcceptTCP()
		if err != nil {
			return
		}
		c.mu.Lock()
		c.clients = append(c.clients, conn)
		c.mu.Unlock()
		go c.serve(conn)
	}
}

// waitWhile returns false if the cable has been closed.
func (c *cable) waitWhile(blocked func(cableState) bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !c.closed && blocked(c.state) {
		c.changed.Wait()
	}
	return !c.closed
}

func (c *cable) delay() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state.delay
}

func (c *cable) serve(client net.Conn) {
	defer client.Close()
	if !c.waitWhile(func(s cableState) bool { return s.held || s.stalled }) {
		return
	}
	node, err := net.Dial("tcp", c.target)
	if err != nil {
		return
	}
	go c.carry(client, node)
	c.carry(node, client)
}

// chunk is what was read at one time. The one without data is the end of the connection.
type chunk struct {
	data []byte
	due  time.Time
}

// carry copies one direction, and closes the receiver at its end.
func (c *cable) carry(from, to net.Conn) {
	chunks := make(chan chunk, maxChunks)
	go c.read(from, chunks)
	for next := range chunks {
		time.Sleep(time.Until(next.due))
		if !c.waitWhile(func(s cableState) bool { return s.stalled }) || next.data == nil {
			to.Close()
		} else if _, err := to.Write(next.data); err != nil {
			from.Close()
		}
	}
}

func (c *cable) read(from net.Conn, chunks chan<- chunk) {
	defer close(chunks)
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		due := time.Now().Add(c.delay())
		if err != nil {
			chunks <- chunk{due: due}
			return
		}
		chunks <- chunk{append([]byte(nil), buffer[:n]...), due}
	}
}
