package record

import (
	"bytes"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/pierrec/lz4/v4"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// minCompressedLen is the shortest body that is worth compressing.
const minCompressedLen = 512

// compressor compresses the bodies of Kafka batches. The zero value is ready to use.
type compressor struct {
	sealed []byte
	stream bytes.Buffer
	gzip   *gzip.Writer
	lz4    *lz4.Writer
}

// compress returns the compressed body of b, which is valid until the next call, or nil unless that is smaller.
func (c *compressor) compress(b *batch.Builder, codec batch.Codec) []byte {
	_, body := b.Body()
	if len(body) < minCompressedLen {
		return nil
	}
	c.stream.Reset()
	switch codec {
	case batch.Snappy, batch.Zstd:
		c.sealed = b.Finish(c.sealed[:0], codec)
		if h, err := batch.ParseHeader(c.sealed); err == nil && h.Codec == codec {
			return c.sealed[batch.HeaderLen+h.TagsLen:]
		}
	case batch.Gzip:
		if c.gzip == nil {
			c.gzip = gzip.NewWriter(nil)
		}
		c.gzip.Reset(&c.stream)
		return c.finishStream(c.gzip, body)
	case batch.LZ4:
		if c.lz4 == nil {
			c.lz4 = lz4.NewWriter(nil)
		}
		c.lz4.Reset(&c.stream)
		// A consumer allocates a whole block for each batch, so use the size that Kafka's producers do.
		if c.lz4.Apply(lz4.BlockSizeOption(lz4.Block64Kb)) == nil {
			return c.finishStream(c.lz4, body)
		}
	case batch.None:
	}
	return nil
}

func (c *compressor) finishStream(w io.WriteCloser, body []byte) []byte {
	if _, err := w.Write(body); err != nil || w.Close() != nil || c.stream.Len() >= len(body) {
		return nil
	}
	return c.stream.Bytes()
}
