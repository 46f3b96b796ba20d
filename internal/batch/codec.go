package batch

import (
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
)

// Codec is a compression format, numbered as in Kafka.
type Codec uint8

// The codecs. Snappy is the block format. Gzip, LZ4 (frames) and Snappy with xerial's framing occur only in the
// messages of Kafka producers.
const (
	None   Codec = 0
	Gzip   Codec = 1
	Snappy Codec = 2
	LZ4    Codec = 3
	Zstd   Codec = 4
)

const (
	maxZstdWindow = 16 << 20
	// decodeSlack is spare capacity that lets the zstd decoder copy in whole words.
	decodeSlack = 32
)

// Valid reports whether native producers may use c.
func (c Codec) Valid() bool { return c == None || c == Snappy || c == Zstd }

// Readable reports whether stored batches may use c.
func (c Codec) Readable() bool { return c <= Zstd }

// String returns the codec's name.
func (c Codec) String() string {
	switch c {
	case None:
		return "none"
	case Gzip:
		return "gzip"
	case Snappy:
		return "snappy"
	case LZ4:
		return "lz4"
	case Zstd:
		return "zstd"
	}
	return fmt.Sprintf("codec %d", uint8(c))
}

// EncodeAll and DecodeAll are safe for concurrent use and start no goroutines.
var (
	zstdEncoder = sync.OnceValue(func() *zstd.Encoder {
		return must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest),
			zstd.WithEncoderCRC(false), zstd.WithWindowSize(1<<20)))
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
	case Gzip:
		return appendStream(dst, raw, &gzipWriters)
	case LZ4:
		return appendStream(dst, raw, &lz4Writers)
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
	} else {
		raw, err = c.inflate((*scratch)[:0], src, rawLen)
	}
	if err != nil {
		return nil, invalid("the %v body does not decompress to raw_len, %d bytes: %v", c, rawLen, err)
	}
	if len(raw) != rawLen {
		return nil, invalid("the %v body does not decompress to raw_len, %d bytes", c, rawLen)
	}
	return raw, nil
}
