// Package enginetest holds what the tests of packages engine and cluster share: a client without a socket, disks that
// fail on request, clocks that a test sets, and checks of a data directory.
package enginetest
