//go:build race

package client

// poisonBorrowedMemory makes RunBatch overwrite keys and values after their handler has returned, to expose later uses.
const poisonBorrowedMemory = true
