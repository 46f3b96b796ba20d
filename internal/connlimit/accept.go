package connlimit

import (
	"errors"
	"net"
)

// KeepAccepting returns a listener that an http.Server gives up only when it is closed. Otherwise one passing error,
// such as ENOBUFS, would close the port for the life of the process. The server logs each error, and tries again after
// a pause.
func KeepAccepting(inner net.Listener) net.Listener { return persistentListener{inner} }

type persistentListener struct{ net.Listener }

// Accept implements net.Listener.
func (l persistentListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return nil, temporaryError{err}
	}
	return conn, err
}

// temporaryError implements net.Error.
type temporaryError struct{ error }

func (e temporaryError) Unwrap() error { return e.error }
func (temporaryError) Temporary() bool { return true }
func (temporaryError) Timeout() bool   { return false }
