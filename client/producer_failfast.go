package client

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// ErrNotStored says that a message was refused and will never be stored; see ProducerOptions.FailFast. The error also
// wraps the broker's refusal.
var ErrNotStored = errors.New("not stored")

// refusesAdmission reports whether code turns a publish away before anything is written, for a cause that may last.
func refusesAdmission(code protocol.ErrorCode) bool {
	return code == protocol.CodeQuotaExceeded || code == protocol.CodeRateLimited ||
		code == protocol.CodeStorageHighWatermark
}

// failRefused fails all that a partition holds. The first message was refused the only time that it was sent, and the
// broker stores nothing after such a gap.
func (s *producerSession) failRefused(part *partition) {
	s.failAll(part, fmt.Errorf("publish to %q: %w: %w", s.topic.Name, ErrNotStored, part.refusal))
	part.refusal, part.renew = nil, true
	s.resend(part)
	s.clearFailures(part)
}
