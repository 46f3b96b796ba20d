//go:build race

package client

const poisonBorrowedMemory = true
