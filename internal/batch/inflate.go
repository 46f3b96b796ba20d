package batch

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

var (
	errTooLong    = errors.New("the output is too long")
	errXerialSize = errors.New("a block length exceeds the data")
)

// xerialMagic begins the Java library's framing for snappy. Two version numbers follow, then blocks with a 32-bit length each. No valid raw
// block begins like this.
const (
	xerialMagic     = "\x82SNAPPY\x00"
	xerialHeaderLen = len(xerialMagic) + 4 + 4
)

// growingZstd decodes frames of unknown size.
var growingZstd = sync.OnceValue(func() *zstd.Decoder {
	return must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecoderMaxWindow(maxZstdWindow), zstd.WithDecoderMaxMemory(maxZstdWindow)))
})

// streams holds the decoders that read from an io.Reader.
type streams struct {
	src  bytes.Reader
	gzip gzip.Reader
	lz4  *lz4.Reader
}

var streamPool = sync.Pool{New: func() any { return &streams{lz4: lz4.NewReader(nil)} }}

// inflate decompresses src into dst, which is empty and grows as needed. It fails with errTooLong if the output exceeds limit, and stops
// within one block of that, or for zstd of 16 MiB.
func (c Codec) inflate(dst, src []byte, limit int) (raw []byte, err error) {
	switch c {
	case Snappy:
		return inflateSnappy(dst, src, limit)
	case Zstd:
		raw, err = growingZstd().DecodeAll(src, dst)
		if len(raw) > limit || errors.Is(err, zstd.ErrDecoderSizeExceeded) || errors.Is(err, zstd.ErrWindowSizeExceeded) {
			return dst, errTooLong
		}
		return raw, err
	case Gzip, LZ4:
		s := streamPool.Get().(*streams)
		defer streamPool.Put(s)
		s.src.Reset(src)
		defer s.src.Reset(nil)
		if c == LZ4 {
			s.lz4.Reset(&s.src)
			return readAtMost(dst, s.lz4, limit)
		}
		if err := s.gzip.Reset(&s.src); err != nil {
			return dst, err
		}
		return readAtMost(dst, &s.gzip, limit)
	case None:
	}
	panic("batch: cannot inflate " + c.String())
}

func readAtMost(dst []byte, r io.Reader, limit int) ([]byte, error) {
	for {
		if len(dst) == cap(dst) {
			dst = slices.Grow(dst, min(max(len(dst), 4096), limit+1-len(dst)))
		}
		n, err := r.Read(dst[len(dst):min(cap(dst), limit+1)])
		switch dst = dst[:len(dst)+n]; {
		case len(dst) > limit:
			return dst, errTooLong
		case err == io.EOF:
			return dst, nil
		case err != nil:
			return dst, err
		}
	}
}

func inflateSnappy(dst, src []byte, limit int) (_ []byte, err error) {
	if len(src) < xerialHeaderLen || string(src[:len(xerialMagic)]) != xerialMagic {
		return appendSnappyBlock(dst, src, limit)
	}
	for src = src[xerialHeaderLen:]; len(src) > 0 && err == nil; {
		if len(src) < 4 || int64(be.Uint32(src)) > int64(len(src)-4) {
			return dst, errXerialSize
		}
		end := 4 + int(be.Uint32(src))
		dst, err = appendSnappyBlock(dst, src[4:end], limit)
		src = src[end:]
	}
	return dst, err
}

func appendSnappyBlock(dst, block []byte, limit int) ([]byte, error) {
	n, err := snappy.DecodedLen(block)
	if err != nil {
		return dst, err
	}
	if n > limit-len(dst) {
		return dst, errTooLong
	}
	dst = slices.Grow(dst, n)
	end := len(dst) + n
	_, err = snappy.DecodeStrict(dst[len(dst):end], block) // Decode accepts S2 extensions, which other consumers cannot read
	return dst[:end], err
}
