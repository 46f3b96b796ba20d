package client

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// attemptLimitTTL is how long a group's attempt limit is used before it is read again.
	attemptLimitTTL = 10 * time.Second
	// maxTrackedFailures bounds the size of retrySizer.failedBatchSize. A bound is needed because an entry is never
	// removed if its message is retried by another member.
	maxTrackedFailures = 1 << 16
	// retrySizeBitsPerAttempt makes the retries of a failed batch shrink as the attempts run out. A retry that leaves n
	// further attempts has at most 1<<(retrySizeBitsPerAttempt*n) messages.
	retrySizeBitsPerAttempt = 4
)

// retrySizer decides how many retried messages may share a batch. Most retries follow a crash or an outage and then
// succeed, so they are still batched. A batch whose handler failed is split, and a message's last attempt runs alone,
// so that a bad message causes no other to be dead-lettered. The workers of one RunBatch share a retrySizer. Its lock
// may be taken while a member's lock is held.
type retrySizer struct {
	mu sync.Mutex
	// failedBatchSize maps each message that failed in this RunBatch to the number of messages that failed in the same
	// call of the handler.
	failedBatchSize map[retryKey]int
	attemptLimits   map[*member]attemptLimit
}

type retryKey struct {
	partition uint16
	sequence  uint64
}

// attemptLimit caches a consumer group's max_attempts setting. The value is 0 while it is unknown.
type attemptLimit struct {
	maxAttempts int
	requestedAt time.Time
}

func newRetrySizer() *retrySizer {
	return &retrySizer{failedBatchSize: map[retryKey]int{}, attemptLimits: map[*member]attemptLimit{}}
}

// recordFailures records the messages that failed in one call of the handler, by its result or by Fail.
func (s *retrySizer) recordFailures(batch []*Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.failedBatchSize) >= maxTrackedFailures {
		clear(s.failedBatchSize)
	}
	for _, m := range batch {
		s.failedBatchSize[retryKey{m.Partition, m.Sequence}] = len(batch)
	}
}

// forgetFailures forgets the earlier failures of a batch's messages.
func (s *retrySizer) forgetFailures(batch []*Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range batch {
		delete(s.failedBatchSize, retryKey{m.Partition, m.Sequence})
	}
}

// maxBatchSizeForPair returns the size of the largest batch that may contain both messages, or 0 if they must not share
// one. Messages with different attempt numbers share a batch only if both are allowed a batch of full size. A message
// that is retried after just one crash of a consumer still is, so it can be batched with new messages.
func (s *retrySizer) maxBatchSizeForPair(ctx context.Context, a, b *Message) int {
	most := min(s.maxBatchSize(ctx, a), s.maxBatchSize(ctx, b))
	if a.Attempt != b.Attempt && most < maxHandlerBatchMessages {
		return 0
	}
	return most
}

// maxBatchSize returns the size of the largest batch that a message may be in. For a retried message the result is 1 as
// long as the group's attempt limit is unknown.
func (s *retrySizer) maxBatchSize(ctx context.Context, m *Message) int {
	if m.Attempt <= 1 {
		return maxHandlerBatchMessages
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	mb := m.assignedPartition.member
	if time.Since(s.attemptLimits[mb].requestedAt) > attemptLimitTTL {
		s.attemptLimits[mb] = attemptLimit{requestedAt: time.Now()}
		go s.fetchAttemptLimit(ctx, mb, mb.topic.Name)
	}
	return retryBatchSize(int(m.Attempt), s.attemptLimits[mb].maxAttempts,
		s.failedBatchSize[retryKey{m.Partition, m.Sequence}])
}

// retryBatchSize computes maxBatchSize for a retry. failedIn is how many messages failed together with this one, or 0
// if no failure of it is recorded.
func retryBatchSize(attempt, maxAttempts, failedIn int) int {
	switch left := maxAttempts - attempt; {
	case left <= 0:
		return 1
	case failedIn > 0:
		return min((failedIn+1)/2, maxHandlerBatchMessages/2, 1<<min(retrySizeBitsPerAttempt*left, 16))
	default:
		return max(maxHandlerBatchMessages>>(attempt-2), 1)
	}
}

// fetchAttemptLimit reads the group's max_attempts and caches it. It uses the statistics, because the group's settings
// omit the value when the broker's default applies.
func (s *retrySizer) fetchAttemptLimit(ctx context.Context, mb *member, topic string) {
	ctx, cancel := context.WithTimeout(ctx, attemptLimitTTL)
	defer cancel()
	var report struct {
		Groups []struct {
			Settings struct {
				MaxAttempts int `json:"max_attempts"`
			}
		}
	}
	text, err := mb.client.ShareStats(ctx, protocol.Stats{Topic: topic, Group: mb.consumerGroup})
	if err == nil {
		err = json.Unmarshal(text, &report)
	}
	if err != nil || len(report.Groups) != 1 {
		mb.log.Debug("the group's attempt limit is unknown; retries are handled one by one", "error", err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attemptLimits[mb] = attemptLimit{report.Groups[0].Settings.MaxAttempts, time.Now()}
}
