package peers

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"
)

// AppendBatch appends an atomic batch, which JetStream flushes once and acknowledges at its last message.
func (p *natsProducer) AppendBatch(dst []byte, first uint64, n int, value []byte) []byte {
	p.batched = true
	subject := p.head[:bytes.LastIndexByte(p.head, ' ')]
	common := fmt.Appendf(make([]byte, 0, 128), "NATS/1.0\r\nNats-Batch-Id: %d\r\nNats-Batch-Sequence: ", first)
	for i := 1; i <= n; i++ {
		header := strconv.AppendInt(common, int64(i), 10)
		if dst = append(dst, 'H'); i < n {
			dst = append(dst, subject...)
		} else {
			header = append(header, "\r\nNats-Batch-Commit: 1"...)
			dst = strconv.AppendUint(append(dst, p.head...), first+uint64(n-1), 10)
		}
		header = append(header, "\r\n\r\n"...)
		dst = strconv.AppendInt(append(dst, ' '), int64(len(header)), 10)
		dst = strconv.AppendInt(append(dst, ' '), int64(len(header)+len(value)), 10)
		dst = append(append(dst, "\r\n"...), header...)
		dst = append(append(dst, value...), "\r\n"...)
	}
	return dst
}

// AppendBatch appends a transaction, which Redis flushes once however many reads it takes to arrive.
func (p *redisProducer) AppendBatch(dst []byte, _ uint64, n int, value []byte) []byte {
	dst = respCommand(dst, "MULTI")
	for range n {
		dst = p.Append(dst, 0, value)
	}
	return respCommand(dst, "EXEC")
}

// AppendBatch appends an MPUB.
func (p *nsqProducer) AppendBatch(dst []byte, _ uint64, n int, value []byte) []byte {
	p.batches = append(p.batches, n)
	dst = append(append(dst, 'M'), p.head...)
	dst = binary.BigEndian.AppendUint32(dst, uint32(4+n*(4+len(value))))
	dst = binary.BigEndian.AppendUint32(dst, uint32(n))
	for range n {
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(value))), value...)
	}
	return dst
}
