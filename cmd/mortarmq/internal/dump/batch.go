//go:build linux

package dump

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// batch verifies a batch record and prints it, followed by its messages. Each of those is a "record" line with the
// fields of an unbatched one, so scripts see the same lines however the producer grouped its messages.
func (d *dumper) batch(f *inspect.RecordFound, fields fieldList) error {
	value := f.Record.Value
	h, err := batch.ValidateStored(value, &d.inflated)
	if errors.Is(err, protocol.CodeBatchTooLarge) && isOneWholeMessage(value, &h) {
		err = nil // a dead letter's envelope and key header may exceed the publish limit
	}
	var body []byte
	if err == nil && !d.o.check {
		body, err = batch.Inflate(value, &d.inflated)
	}
	if err != nil {
		return d.bad(f.Offset, fmt.Errorf("sequence %d: %w", f.Record.Sequence, err))
	}
	if h.Holes > 0 {
		fields = fields.with("holes", h.Holes)
	}
	err = d.print(f.Offset, "batch", fields.with("count", h.Count, "codec", h.Codec.String(),
		"stored_bytes", len(value), "raw_bytes", h.RawLen))
	for previous := -1; err == nil && len(body) > 0; {
		var m batch.Message
		n, index := batch.NextAt(body, &h, &m, previous)
		body, previous = body[n:], index
		r := *f.Record
		r.Sequence += wal.Sequence(index)
		if r.ProducerSeq != 0 {
			r.ProducerSeq += uint64(index)
		}
		err = d.print(f.Offset, "record", d.withMessage(recordFields(f.Stream, &r), &m))
	}
	return err
}

// isOneWholeMessage reports whether an uncompressed batch has a valid checksum and exactly one well-formed message.
func isOneWholeMessage(value []byte, h *batch.Header) bool {
	if h.Count != 1 || h.Codec != batch.None {
		return false
	}
	body, err := batch.Inflate(value, nil)
	n, _ := batch.NextAt(body, h, new(batch.Message), -1)
	return err == nil && n == len(body)
}

func (d *dumper) withMessage(fields fieldList, m *batch.Message) fieldList {
	if m.Key != nil {
		fields = fields.with("key", d.clip(m.Key))
	}
	fields = fields.with("value_bytes", len(m.Value), "value", d.clip(m.Value))
	if m.Value == nil {
		fields = fields.with("null_value", true)
	}
	if m.TimeMs > 0 {
		fields = fields.with("produced_at", unixMs(uint64(m.TimeMs)))
	}
	var headers list
	for name, value := range m.Headers.Unfold().All() {
		switch string(name) {
		case batch.TagHeader:
			fields = fields.with("tag", string(value))
		case batch.IDHeader:
			fields = fields.with("id", string(value))
		default:
			headers = append(headers, headerText(string(name), d.clip(value)))
		}
	}
	if headers != nil {
		fields = fields.with("headers", headers)
	}
	return fields
}

func headerText(name string, value cli.Payload) string {
	if value.Bytes == nil {
		return fmt.Sprintf("%q=null", name)
	}
	return fmt.Sprintf("%q=%v", name, value)
}
