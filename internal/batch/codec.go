package batch

import (
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
)

// Codec is a compression format, numbered as in Kafka.
type Codec uint8

// The supported codecs. Snappy is the block format, without framing.
const (
	None   Codec = 0
	Snappy Codec = 2
	Zstd   Codec = 4
)

const (
	maxZstdWindow = 16 << 20
	// decodeSlack is spare capacity that lets the zstd decoder copy in whole words.
	decodeSlack = 32
)

// Valid reports whether c is supported.
func (c Codec) Valid() bool { return c == None || c == Snappy || c == Zstd }

// String returns the codec's name.
func (c Codec) String() string {
	switch c {
	case None:
		return "none"
	case Snappy:
		return "snappy"
	case Zstd:
		return "zstd"
	}
	return fmt.Sprintf("codec %d", uint8(c))
}

// EncodeAll and DecodeAll are safe for concurrent use and start no goroutines.
var (
	zstdEncoder = sync.OnceValue(func() *zstd.Encoder {
		return must(zstd.NewWriter(nil, zstd.WithEncoderCRC(false), zstd.WithWindowSize(1<<20)))
	})
	zstdDecoder = sync.OnceValue(func() *zstd.Decoder {
		return must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecodeAllCapLimit(true),
			zstd.WithDecoderMaxWindow(maxZstdWindow), zstd.WithDecoderMaxMemory(maxZstdWindow)))
	})
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// compress appends the compressed form of raw to dst.
func (c Codec) compress(dst, raw []byte) []byte {
	switch c {
	case None:
		return append(dst, raw...)
	case Snappy:
		dst = slices.Grow(dst, s2.MaxEncodedLen(len(raw)))
		return dst[:len(dst)+len(s2.EncodeSnappy(dst[len(dst):cap(dst)], raw))]
	case Zstd:
		return zstdEncoder().EncodeAll(raw, dst)
	}
	panic("batch: unsupported " + c.String())
}

// decompress stops within one block of rawLen bytes, whatever src would expand to.
func (c Codec) decompress(src []byte, rawLen int, scratch *[]byte) (raw []byte, err error) {
	if c == None {
		return src, nil
	}
	if scratch == nil {
		scratch = new([]byte)
	}
	*scratch = slices.Grow((*scratch)[:0], rawLen+decodeSlack)
	if c == Zstd {
		raw, err = zstdDecoder().DecodeAll(src, (*scratch)[:0:rawLen+decodeSlack])
	} else if n, lenErr := snappy.DecodedLen(src); lenErr == nil && n == rawLen {
		raw, err = snappy.DecodeStrict((*scratch)[:rawLen], src) // Decode accepts S2 extensions, which other consumers cannot read
	}
	if err != nil {
		return nil, invalid("the %v body does not decompress to raw_len, %d bytes: %v", c, rawLen, err)
	}
	if len(raw) != rawLen {
		return nil, invalid("the %v body does not decompress to raw_len, %d bytes", c, rawLen)
	}
	return raw, nil
}
