package harness

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// PlaceJob publishes a job once, into a partition to which its key need not lead. Earlier releases left such jobs
// behind when a topic gained partitions. The job is due in an hour. The connection must be of protocol version 2.
func (c *Conn) PlaceJob(topic, partition uint16, key, id string) error {
	const hourMs = 3_600_000
	var b batch.Builder
	b.Add(&batch.Message{
		Key: []byte(key), Headers: batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, []byte(id)),
	})
	m := protocol.PubOnce{
		TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Partition: partition,
		Messages: []protocol.OnceMessage{{WindowMs: hourMs, DelayMs: hourMs, Batch: b.Finish(nil, batch.None)}},
	}
	_, err := c.Request(protocol.OpPubOnce, m.AppendFrame(nil))
	return err
}
