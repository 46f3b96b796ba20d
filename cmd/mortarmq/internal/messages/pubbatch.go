package messages

import (
	"io"

	"github.com/mortarmq/mortarmq/client"
)

// The limits of the batches that pub gathers.
const (
	pubBatchRecords = 1024
	pubBatchBytes   = 128 << 10
)

// pubBatch gathers records that have already been read, and sends them together.
type pubBatch struct {
	send    func([]client.Record) error
	records []client.Record
	data    []byte // their keys and values
	err     error  // of send; nothing is sent after it
}

func newPubBatch(send func([]client.Record) error) *pubBatch {
	return &pubBatch{send: send, data: make([]byte, 0, pubBatchBytes)}
}

// add copies m's key and value. Its properties must stay valid.
func (b *pubBatch) add(m client.Record) error {
	size := len(m.Key) + len(m.Value)
	if len(b.records) == pubBatchRecords || len(b.data)+size > pubBatchBytes {
		_ = b.flush() // b.err has the result
	}
	if size > pubBatchBytes {
		b.records = append(b.records, m)
		return b.flush()
	}
	m.Key, m.Value = b.keep(m.Key), b.keep(m.Value)
	b.records = append(b.records, m)
	return b.err
}

func (b *pubBatch) keep(v []byte) []byte {
	b.data = append(b.data, v...)
	return b.data[len(b.data)-len(v):]
}

// flush sends what has been gathered, and returns the first error of any send.
func (b *pubBatch) flush() error {
	if b.err == nil && len(b.records) > 0 {
		b.err = b.send(b.records)
	}
	b.records, b.data = b.records[:0], b.data[:0]
	return b.err
}

// flushingReader returns r with a flush before every read, so that no record waits for more input.
func (b *pubBatch) flushingReader(r io.Reader) io.Reader { return flushingReader{r, b} }

type flushingReader struct {
	r     io.Reader
	batch *pubBatch
}

func (f flushingReader) Read(p []byte) (int, error) {
	if err := f.batch.flush(); err != nil {
		return 0, err
	}
	return f.r.Read(p)
}
