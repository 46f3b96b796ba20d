package client

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// ErrNotStored says that a message was refused and will never be stored; see ProducerOptions.FailFast. The error also
// wraps the broker's refusal.
var ErrNotStored = errors.New("not stored")

// refusesAdmission reports whether code means that a quota, a rate limit or a full disk refused a publish before
// anything was written.
func refusesAdmission(code protocol.ErrorCode) bool {
	return code == protocol.CodeQuotaExceeded || code == protocol.CodeRateLimited ||
		code == protocol.CodeStorageHighWatermark
}

// failRefused fails all queued messages of a partition with ErrNotStored. The first was refused the only time that it
// was sent, and the broker stores nothing after such a gap.
func (s *producerSession) failRefused(part *partition) {
	s.failAll(part, fmt.Errorf("publish to %q: %w: %w", s.topic.Name, ErrNotStored, part.failFastErr))
	part.failFastErr, part.needsNewID = nil, true
	s.resend(part)
	s.clearFailures(part)
}
