//go:build !race

package client

// poisonBorrowedMemory is false without the race detector; see race_on.go.
const poisonBorrowedMemory = false
