//go:build !linux

package handshake

// hungUp needs POLLRDHUP. The broker runs only on Linux, but other programs import its packages.
func hungUp(uintptr) bool { return false }
