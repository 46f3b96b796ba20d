package batch

import (
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestRechecksum_EqualsAPassOverTheBytes(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	rng, random := rand.New(source), make([]byte, MaxLen)
	_, _ = source.Read(random)
	sizes := []int{0, 1, MaxRawLen - 100}
	for range 200 {
		sizes = append(sizes, rng.IntN(1<<rng.IntN(20)))
	}
	for _, size := range sizes {
		h := Header{Count: 1, TagsLen: rng.IntN(100)}
		bodyAt := HeaderLen + h.TagsLen
		value, prefix := slices.Clone(random[:bodyAt+size]), random[1000:][:rng.IntN(64)]
		h.seal(value)
		want := crc32.Update(crc32.Checksum(prefix, castagnoli), castagnoli, value[bodyAt:])
		if got := Rechecksum(prefix, value[:bodyAt], size); got != want {
			t.Fatalf("a body of %d bytes after %d of tags: got %#x, want %#x", size, h.TagsLen, got, want)
		}
	}
}
