package record

import "github.com/mortarmq/mortarmq/internal/batch"

// minLenToCompress is the shortest body that is worth compressing.
const minLenToCompress = 512

// compressor compresses the bodies of Kafka batches. The zero value is ready to use.
type compressor struct {
	scratch []byte
}

// compress returns the compressed body of b, which is valid until the next call. It returns nil if the body is too
// short to be worth compressing, or would not get smaller.
func (c *compressor) compress(b *batch.Builder, codec batch.Codec) []byte {
	_, body := b.Body()
	if codec == batch.None || len(body) < minLenToCompress {
		return nil
	}
	c.scratch = b.Finish(c.scratch[:0], codec)
	if h, err := batch.ParseHeader(c.scratch); err == nil && h.Codec == codec {
		return c.scratch[batch.HeaderLen+h.TagsLen:]
	}
	return nil
}
