// Package kernel tests the broker against what the kernel really does with io_uring requests, the page cache and file
// leases. Most tests need root, and are skipped without it.
package kernel

import (
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }
