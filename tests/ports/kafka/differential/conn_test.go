//go:build interop

package differential

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

var (
	errClosed     = errors.New("connection closed")
	errNoResponse = errors.New("no response")
)

// call is a request in flight. resp and err are valid once done is closed.
type call struct {
	id   int32
	resp kmsg.Response
	err  error
	done chan struct{}
}

func (c *call) finished() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

func (c *call) wait() (kmsg.Response, error) {
	select {
	case <-c.done:
		return c.resp, c.err
	case <-time.After(await.Limit):
		return nil, errNoResponse
	}
}

// conn is a raw connection on which requests may be pipelined.
type conn struct {
	net.Conn
	formatter *kmsg.RequestFormatter
	last      *call
}

func dial(addr, clientID string, secure *tls.Config) (*conn, error) {
	c, err := net.DialTimeout("tcp", addr, await.Limit)
	if err != nil {
		return nil, err
	}
	if secure != nil {
		c = tls.Client(c, secure)
	}
	first := &call{done: make(chan struct{})}
	close(first.done)
	return &conn{c, kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)), first}, nil
}

func (c *conn) broken() bool { return c.last.finished() && c.last.err != nil }

func (c *conn) send(req kmsg.Request) *call {
	previous := c.last
	next := &call{id: previous.id + 1, resp: req.ResponseKind(), done: make(chan struct{})}
	c.last = next
	_, _ = c.Write(c.formatter.AppendRequest(nil, req, next.id)) // a failure shows when the response is read
	go func() {
		defer close(next.done)
		<-previous.done
		if produce, ok := req.(*kmsg.ProduceRequest); !ok || produce.Acks != 0 {
			next.err = c.read(next)
		}
	}()
	return next
}

func (c *conn) read(into *call) error {
	var size uint32
	if binary.Read(c, binary.BigEndian, &size) != nil {
		return errClosed
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(c, frame); err != nil {
		return errClosed
	}
	r := kbin.Reader{Src: frame}
	if id := r.Int32(); id != into.id {
		return fmt.Errorf("correlation id %d instead of %d", id, into.id)
	}
	if into.resp.IsFlexible() && into.resp.Key() != int16(kmsg.ApiVersions) {
		kmsg.SkipTags(&r)
	}
	return into.resp.ReadFrom(r.Src)
}
