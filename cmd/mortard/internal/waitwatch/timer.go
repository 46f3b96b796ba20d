package waitwatch

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

// waitTimer finds how long messages have waited at least, without their timestamps. It marks a partition's newest
// message. As long as that message or an earlier one waits, it has waited since the mark. A busy group whose messages
// are different ones in each sample therefore shows no wait.
type waitTimer struct{ marks map[queueKey]mark }

// queueKey identifies a queue of waiting messages. What holds them may change from one sample to the next.
type queueKey struct {
	topic, group  string
	partition     int
	member        uint64
	inTransaction bool
}

type mark struct {
	sequence uint64
	at       time.Duration
	// kind is what held the messages in the last sample.
	kind waits.Kind
}

// observe sums up a sample by subject. The sample was taken at some moment between began and ended.
func (t *waitTimer) observe(held []waits.Held, began, ended time.Duration) map[waits.Subject]diagnosis.HeldMessages {
	marks, sums := make(map[queueKey]mark, len(held)), map[waits.Subject]diagnosis.HeldMessages{}
	for _, h := range held {
		key := queueKey{h.Topic, h.Group, h.Partition, h.Member, h.Kind == stat.CauseTransaction.Wait}
		last := t.marks[key]
		next, waited := mark{h.Newest, ended, h.Kind}, h.Overdue
		if h.Oldest != 0 && h.Oldest <= last.sequence {
			next.sequence, next.at = last.sequence, last.at
			waited = max(waited, began-last.at)
		}
		marks[key] = next
		// Whatever held a message, it is the broker's turn for a moment when that ends.
		if h.Kind == stat.CauseBacklog.Wait && last.kind != stat.CauseBacklog.Wait {
			continue
		}
		sum := sums[h.Subject]
		sums[h.Subject] = diagnosis.HeldMessages{
			Subject: h.Subject, Messages: sum.Messages + h.Messages,
			WaitedUs: max(sum.WaitedUs, waited.Microseconds()), AgeUs: max(sum.AgeUs, h.Age.Microseconds()),
		}
	}
	t.marks = marks
	return sums
}
