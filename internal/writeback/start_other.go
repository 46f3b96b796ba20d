//go:build !linux

package writeback

import "os"

// start leaves writeback to the system. Brokers run only on Linux, so none shares this disk.
func start(*os.File) error { return nil }
