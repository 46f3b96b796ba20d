package shard

import (
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/protocol"
)

// writtenPartitionBytes is the heap that a partition costs the shard, the store and the delivery loop together, once it
// has a message.
const writtenPartitionBytes = 3 << 10

// partitionMemory accounts for the partitions that have messages. An empty one costs nothing, so it is the first
// message that must fit in memory, and not the topic's creation.
type partitionMemory struct {
	account   *headroom.Account
	topicName func(id uint16) string
}

// admit charges for a partition that is about to get its first message, or refuses that message.
func (m partitionMemory) admit(p *partition) *port.Refusal {
	if m.account == nil || p.memoryCharged || p.lastAppendedSeq > 0 {
		return nil
	}
	topic := m.topicName(p.stream.Topic)
	if strings.HasPrefix(topic, "$") {
		return nil // the broker's own topics hold messages that it has already accepted
	}
	what := fmt.Sprintf("the first message in partition %d of topic %.64q", p.stream.Partition, topic)
	if refusal, ok := errors.AsType[*headroom.Error](m.account.Admit(what, writtenPartitionBytes)); ok {
		return port.NewRefusal(protocol.CodeQuotaExceeded, refusal.Text)
	}
	p.memoryCharged = true
	return nil
}

// charge charges for a partition whose messages are stored already.
func (m partitionMemory) charge(p *partition) {
	if !p.memoryCharged {
		p.memoryCharged = true
		m.account.Add(writtenPartitionBytes)
	}
}

// release returns the charges for the partitions of a deleted topic.
func (m partitionMemory) release(partitions []*partition) {
	for _, p := range partitions {
		if p != nil && p.memoryCharged {
			m.account.Add(-writtenPartitionBytes)
		}
	}
}
