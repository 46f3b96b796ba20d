package floor

import (
	"errors"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// maxAckBytes is the room for a consumer's acknowledgements in one write.
const maxAckBytes = 4096

var errNoConsumer = errors.New("the connection after a Deliver connection is not its consumer")

// consumer is the connection that a session's messages are delivered to. As in a broker under steady load, it is sent
// them from memory after the producer's response, and its acknowledgements share the flushes of later messages.
type consumer struct {
	socket *os.File
	fd     int
}

func acceptConsumer(ln net.Listener) (*consumer, error) {
	socket, err := accept(ln)
	if err != nil {
		return nil, err
	}
	if mode, err := readMode(socket); err != nil || mode != Consume {
		return nil, errors.Join(errNoConsumer, err, socket.Close())
	}
	return &consumer{socket, int(socket.Fd())}, nil
}

// readAcks reads the acknowledgements that have arrived, without waiting, and returns their size.
func (c *consumer) readAcks(buf []byte) int {
	n, _, _ := unix.Recvfrom(c.fd, buf, unix.MSG_DONTWAIT) // a broken connection fails the next delivery
	return max(n, 0)
}
