package batch

import (
	"bytes"
	"errors"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/pierrec/lz4/v4"
)

// streamWriter is an encoder that writes to an io.Writer.
type streamWriter interface {
	io.WriteCloser
	Reset(io.Writer)
}

var (
	gzipWriters = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}
	lz4Writers  = sync.Pool{New: func() any {
		w := lz4.NewWriter(nil)
		// A consumer allocates a whole block for each batch, so use the size that Kafka's producers do.
		return must(w, w.Apply(lz4.BlockSizeOption(lz4.Block64Kb)))
	}}
)

// appendStream appends raw to dst, compressed by a streamWriter from writers.
func appendStream(dst, raw []byte, writers *sync.Pool) []byte {
	w, out := writers.Get().(streamWriter), bytes.NewBuffer(dst)
	defer writers.Put(w)
	w.Reset(out)
	_, err := w.Write(raw)
	err = errors.Join(err, w.Close())
	dst = must(out.Bytes(), err) // writing to memory cannot fail
	*out = bytes.Buffer{}        // the pooled writer must not keep dst alive
	return dst
}
