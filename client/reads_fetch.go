package client

import (
	"bytes"
	"fmt"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxDecodedBytes limits how much of one FETCH response is decoded, because compressed records may expand to far
	// more than the requested size.
	maxDecodedBytes = 4 * maxFetchBytes
	// decodedOverheadBytes is the approximate size of a batch.Stored.
	decodedOverheadBytes = 128
)

// fetchResponse is the verified and decoded response to one FETCH.
type fetchResponse struct {
	protocol.FetchResult
	// messages begin at the requested sequence, unless it is no longer stored. There may be gaps between them.
	messages    []batch.Stored
	memoryBytes int
}

// sendFetch requests messages from a sequence on, without waiting for new ones. The response ends at the first gap
// unless allowGaps is set. It includes the messages that were redriven to one group, which may be the caller's.
func (l *readConn) sendFetch(partition uint16, from uint64, maxBytes int, allowGaps bool) error {
	m := protocol.Fetch{TopicID: uint32(l.topic.ID), Incarnation: l.binding.incarnation(), Partition: partition,
		Position: from, MaxBytes: uint32(maxBytes), Accept: l.role, Gaps: allowGaps}
	m.GroupCopies = l.BrokerInfo.Features.Has(protocol.FeatureGroupCopies)
	_, err := l.Write(m.AppendFrame(nil))
	return err
}

// fetch calls sendFetch and reads the response. No other request may be in flight.
func (l *readConn) fetch(partition uint16, from uint64, maxBytes int) (f fetchResponse, err error) {
	if err := l.sendFetch(partition, from, maxBytes, true); err != nil {
		return f, err
	}
	for {
		op, payload, err := l.NextFrame()
		if err == nil && op == protocol.OpRecords {
			err = f.decode(payload, from)
		}
		if err != nil {
			return f, err
		}
		result, answered, err := link.MatchResponse(protocol.OpFetch, op, payload)
		if err == nil && answered {
			err = f.FetchResult.Decode(result)
		}
		if err != nil || answered {
			return f, err
		}
	}
}

// decode copies the messages of a RECORDS frame, which is borrowed.
func (f *fetchResponse) decode(payload []byte, from uint64) error {
	var m protocol.Records
	if err := m.Decode(payload); err != nil {
		return err
	}
	first, next, err := batch.Span(m.Records)
	if err != nil {
		return err
	}
	from = max(from, first)
	// After gaps there are far fewer messages than sequences, so the size of the records limits the estimate too.
	f.messages = make([]batch.Stored, 0, min(next-min(from, next), uint64(len(m.Records)/decodedOverheadBytes)))
	var blocks blockCopier
	s := batch.Scanner{Keep: blocks.copyBytes}
	want := from
	for s.Reset(m.Records); f.memoryBytes < maxDecodedBytes && s.Next(); {
		switch {
		case s.Sequence >= want:
			want = s.Sequence + 1
			f.messages, f.memoryBytes = append(f.messages, s.Stored), f.memoryBytes+s.Size+decodedOverheadBytes
		case len(f.messages) > 0:
			return fmt.Errorf("client: partition %d: sequence %d: %w", m.Partition, want, errMissingRecord)
		}
	}
	return s.Err()
}

// blockCopier copies small slices into shared blocks, so that keeping one message keeps little else alive.
type blockCopier struct{ blockRemainder []byte }

func (c *blockCopier) copyBytes(b []byte) []byte {
	if len(b) > valueBlockBytes/4 {
		return bytes.Clone(b)[:len(b):len(b)]
	}
	if len(c.blockRemainder) < len(b) {
		c.blockRemainder = make([]byte, valueBlockBytes)
	}
	own := c.blockRemainder[:len(b):len(b)]
	c.blockRemainder = c.blockRemainder[copy(own, b):]
	return own
}
