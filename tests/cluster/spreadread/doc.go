// Package spreadread tests the reading side of the Go client on spread topics, against real mortard processes: consumers, readers, searches,
// dead letters and transactions.
package spreadread
