package lag

import "github.com/mortarmq/mortarmq/internal/stat"

// subtractGroupCopies lowers each lag by the group copies that directly follow the group's position. Those are messages
// that were redriven to another group. A Kafka group never gets them, and some clients commit only what they have got,
// so a group that has read everything would otherwise lag until the next publish.
func (t *Tracker) subtractGroupCopies(groups []stat.KafkaGroup, src Source) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for g, read := range stat.KafkaPositions(groups) {
		topic, ok := src.Topic(read.Topic)
		if !ok {
			continue
		}
		for i := range read.Partitions {
			p := &read.Partitions[i]
			s := t.samples[sampleKey{g.Group, topic.Incarnation, topic.ID, uint16(p.Partition)}]
			if from := positionOf(p); s.from <= from && from < s.copiesEnd {
				p.Lag -= min(p.Lag, s.copiesEnd-from)
			}
		}
	}
}

// positionOf returns the sequence of a group's next message. A sequence is an offset plus 1.
func positionOf(p *stat.KafkaPartition) uint64 { return uint64(p.End) - p.Lag + 1 }
