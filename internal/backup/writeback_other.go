//go:build !linux

package backup

import "os"

// startWriteback leaves writeback to the system. Brokers run only on Linux, so none shares this disk.
func startWriteback(*os.File) error { return nil }
