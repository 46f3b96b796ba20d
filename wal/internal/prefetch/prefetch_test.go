package prefetch

import (
	"math/rand/v2"
	"testing"

	"github.com/cespare/xxhash/v2"
)

func TestHash_EqualsAPlainHashAtEveryLength(t *testing.T) {
	data := make([]byte, 3*leadBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for n := range len(data) + 1 {
		for _, next := range [][]byte{nil, data[:stepBytes-1], data[:n/2], data} {
			digest := xxhash.New()
			Hash(digest, data[:n], next)
			if digest.Sum64() != xxhash.Sum64(data[:n]) {
				t.Fatalf("the hash of %d bytes differs while %d are prefetched", n, len(next))
			}
		}
		digest := xxhash.New()
		HashUncached(digest, data, n)
		HashUncached(digest, data[n:], len(data)-n)
		if digest.Sum64() != xxhash.Sum64(data) {
			t.Fatalf("the hash differs if it is split after %d bytes", n)
		}
	}
}

// BenchmarkHash_Uncached hashes more memory than a CPU's caches hold.
func BenchmarkHash_Uncached(b *testing.B) {
	data := make([]byte, 256<<20)
	for i := range data {
		data[i] = byte(i)
	}
	b.Run("plain", func(b *testing.B) {
		b.SetBytes(int64(len(data)))
		for b.Loop() {
			xxhash.Sum64(data)
		}
	})
	b.Run("prefetched", func(b *testing.B) {
		b.SetBytes(int64(len(data)))
		for b.Loop() {
			HashUncached(xxhash.New(), data, len(data))
		}
	})
}
