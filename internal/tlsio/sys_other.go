//go:build !unix

package tlsio

// Without nonblocking system calls a socket is never ready, which leaves all I/O to the calls that wait.

func sysRead(uintptr, []byte) (int, error)  { return 0, nil }
func sysWrite(uintptr, []byte) (int, error) { return 0, nil }
