package client

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// Compression is the format in which a Producer compresses its batches. They stay compressed on disk and on the way to
// consumers.
type Compression uint8

// The compression formats.
const (
	CompressionNone   = Compression(batch.None)
	CompressionSnappy = Compression(batch.Snappy) // faster
	CompressionZstd   = Compression(batch.Zstd)   // smaller
)

// String returns "none", "snappy" or "zstd".
func (c Compression) String() string { return batch.Codec(c).String() }

// ParseCompression is the inverse of Compression.String.
func ParseCompression(name string) (Compression, error) {
	for _, c := range []Compression{CompressionNone, CompressionSnappy, CompressionZstd} {
		if name == c.String() {
			return c, nil
		}
	}
	return 0, fmt.Errorf("unknown compression %q: use none, snappy or zstd", name)
}
