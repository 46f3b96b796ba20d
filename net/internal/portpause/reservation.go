package portpause

import (
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"
)

// reservation is a socket that is bound but does not listen. Connections to its address are refused, no other socket
// can listen there, and the kernel does not give the port to an outgoing connection.
type reservation struct{ fd int }

// reserve binds an address on which nobody listens. Connections that were accepted there may still be open.
func reserve(addr netip.AddrPort) (*reservation, error) {
	ip, port := addr.Addr().Unmap(), int(addr.Port())
	family, sockaddr := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Port: port, Addr: ip.As16()})
	if ip.Is4() {
		family, sockaddr = unix.AF_INET, &unix.SockaddrInet4{Port: port, Addr: ip.As4()}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	r := &reservation{fd}
	if !ip.Is4() { // like package net, take "::" to include IPv4
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 0)
	}
	r.share(true)
	if err = errors.Join(err, unix.Bind(fd, sockaddr)); err != nil {
		r.release()
		return nil, err
	}
	r.share(false)
	return r, nil
}

// share sets whether other sockets with SO_REUSEADDR may have the address too.
func (r *reservation) share(on bool) {
	value := 0
	if on {
		value = 1
	}
	_ = unix.SetsockoptInt(r.fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, value) // this cannot fail on an open socket
}

func (r *reservation) release() { _ = unix.Close(r.fd) }
