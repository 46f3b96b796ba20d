package record

import (
	"hash/crc32"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// markerAttributes is the attributes field of a control batch, and attributesOffset is that field's position in the
// header.
const (
	markerAttributes = 1<<4 | 1<<5 // transactional, control
	attributesOffset = crcEnd
)

// AppendAbortMarker appends an ABORT control batch at a sequence that holds no visible message. Consumers move their
// position past it and return nothing to the application.
func AppendAbortMarker(dst []byte, sequence uint64, epoch int32, timeMs int64) []byte {
	var b batch.Builder
	// The key is version 0 and type ABORT, the value version 0 and coordinator epoch 0.
	b.Add(&batch.Message{Key: make([]byte, 2+2), Value: make([]byte, 2+4), TimeMs: timeMs})
	h, body := b.Body()
	start := len(dst)
	dst = append(
		appendHeader(dst, wal.Sequence(sequence), epochAndAppendTime{epoch: wal.Epoch(epoch)}, &h, len(body)),
		body...,
	)
	be.PutUint16(dst[start+attributesOffset:], markerAttributes)
	be.PutUint32(dst[start+magicOffset+1:], crc32.Checksum(dst[start+crcEnd:], castagnoli))
	return dst
}
