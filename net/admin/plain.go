package admin

import (
	"errors"
	"net/http"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/handshake"
)

// tlsHandshakeByte is the first byte of a TLS connection.
const tlsHandshakeByte = 0x16

// startsTLS waits for the first byte of a connection, and reports whether it begins a TLS handshake. The byte stays in
// the socket.
func startsTLS(socket handshake.Socket) (bool, error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return false, err
	}
	var first [1]byte
	err = raw.Read(func(fd uintptr) bool {
		// The next read reports any other error, and the end of the stream.
		_, _, err := unix.Recvfrom(int(fd), first[:], unix.MSG_PEEK)
		return !errors.Is(err, unix.EAGAIN)
	})
	return first[0] == tlsHandshakeByte, err
}

// requireTLS refuses requests in plain HTTP, except those that need no token and reveal no names. So a probe or a stop
// hook works whether or not the port has TLS.
func requireTLS(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isProbe := r.URL.Path == "/healthz" || r.URL.Path == "/readyz"
		if r.TLS != nil || isProbe || (r.URL.Path == StopPath && FromLoopback(r)) {
			next.ServeHTTP(w, r)
			return
		}
		// Every release of the command line recognizes this status with the word HTTPS.
		w.Header().Set("Connection", "close")
		http.Error(w, "this port serves only /healthz and /readyz without HTTPS: use https://", http.StatusBadRequest)
	})
}

// FromLoopback reports whether a request came from a loopback address.
func FromLoopback(r *http.Request) bool {
	remote, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && remote.Addr().IsLoopback()
}
