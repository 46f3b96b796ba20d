package messages

import "github.com/mortarmq/mortarmq/internal/container"

// printedLog has, by partition, the printed messages whose ACKs are unconfirmed. If one is redelivered, it is
// acknowledged but not printed again. A redelivery after the confirmation is printed: the group was reset.
//
// Partitions are independent, because on a spread topic one replica group may confirm nothing while others go on. The
// credit window bounds what each of them leaves unconfirmed.
type printedLog map[uint16]*printedPartition

type printedPartition struct {
	ranges
	unconfirmed container.Deque[printedBatch]
}

// printedBatch is a batch whose ACKs are in flight.
type printedBatch struct {
	acked <-chan error
	runs  []seqRange
}

// partition returns a partition's messages, without those that the broker has confirmed by now.
func (l printedLog) partition(id uint16) *printedPartition {
	p := l[id]
	if p == nil {
		p = new(printedPartition)
		l[id] = p
	}
	for p.unconfirmed.Len() > 0 && len(p.unconfirmed.Front().acked) > 0 {
		if b := p.unconfirmed.Take(); <-b.acked == nil {
			for _, run := range b.runs {
				p.remove(run)
			}
		}
	}
	return p
}

func (b *printedBatch) add(sequence uint64) {
	if n := len(b.runs) - 1; n >= 0 && b.runs[n].last+1 == sequence {
		b.runs[n].last++
	} else {
		b.runs = append(b.runs, seqRange{sequence, sequence})
	}
}
