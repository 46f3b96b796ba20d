package connlimit

import (
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"syscall"
	"testing"
)

// failingListener returns its errors in turn.
type failingListener struct {
	net.Listener
	errs []error
}

func (l *failingListener) Accept() (net.Conn, error) {
	err := &net.OpError{Op: "accept", Err: l.errs[0]}
	l.errs = l.errs[1:]
	return nil, err
}

func (*failingListener) Close() error { return nil }

func TestListener_AnHTTPServerOutlivesFailedAccepts(t *testing.T) {
	inner := &failingListener{errs: []error{syscall.ENOBUFS, syscall.ENOMEM, syscall.EPROTO, net.ErrClosed}}
	server := http.Server{ErrorLog: log.New(io.Discard, "", 0)}
	if err := server.Serve(NewListener(inner, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the server has ended with %v", err)
	}
}
