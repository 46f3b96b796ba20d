// Package sendring writes to many sockets with one system call, through io_uring. Unlike the rings for disk I/O, a Ring
// has nothing in flight between calls, so it can pass from one thread to another.
package sendring

// Size is the most sends in one call.
const Size = 64

// Send is one write to a socket.
type Send struct {
	FD   int
	Data []byte
	// Sent is how much the socket took. It is 0 if the socket is full or broken; an ordinary write tells which.
	Sent int
}
