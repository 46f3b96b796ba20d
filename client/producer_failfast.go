package client

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// ErrNotStored says that a message was refused and will never be stored; see ProducerOptions.FailFast. The error also
// wraps the broker's refusal.
var ErrNotStored = errors.New("not stored")

// isAdmissionRefusal reports whether code means that a quota, a rate limit or a full disk refused a publish before
// anything was written.
func isAdmissionRefusal(code protocol.ErrorCode) bool {
	return code == protocol.CodeQuotaExceeded || code == protocol.CodeRateLimited ||
		code == protocol.CodeStorageHighWatermark
}

// failAllAsNotStored fails all queued messages of a partition with ErrNotStored. None of them can have been stored: the
// first was sent only once and was refused, and the broker stores nothing after a gap in the producer sequence.
func (s *producerSession) failAllAsNotStored(part *producerPartition) {
	s.failAll(part, fmt.Errorf("publish to %q: %w: %w", s.topic.Name, ErrNotStored, part.failFastErr))
	part.failFastErr, part.needsNewProducerID = nil, true
	s.resend(part)
	s.clearFailures(part)
}
