package waltest

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Pool returns a buffer pool, and fails the test if any slab is still in use at its end.
func Pool(t testing.TB) *ring.Pool {
	t.Helper()
	pool := ring.NewPool(256 << 20)
	t.Cleanup(func() {
		if n := pool.InUse(); n != 0 && !t.Failed() {
			t.Errorf("%d bytes of slabs were not released", n)
		}
		pool.Trim()
	})
	return pool
}

// Value returns a value made of epoch, stream and sequence, padded to n bytes.
func Value(epoch format.Epoch, s format.StreamID, seq format.Sequence, n int) []byte {
	v := fmt.Appendf(nil, "%d/%v/%d/", epoch, s, seq)
	if len(v) < n {
		v = append(v, bytes.Repeat([]byte{byte('a' + seq%26)}, n-len(v))...)
	}
	return v
}

// Seeds returns how many random seeds a test should run: n, or a fifth of that in a short run.
func Seeds(t testing.TB, n uint64) uint64 {
	return testsize.Pick(t, n/5, n)
}
