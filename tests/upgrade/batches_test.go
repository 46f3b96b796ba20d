package upgrade

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// publishBatches publishes a batch in every codec, with headers and nulls, and a single message after each. It returns
// a line key=value for each message.
func publishBatches(d *deployment, name string) (lines []string) {
	t := d.t
	conn, err := harness.DialV2(d.Node(d.leader()).ClientAddr, "upgrade")
	check(t, err)
	defer conn.Close()
	topic, err := conn.Declare(name, 1)
	check(t, err)
	headers := batch.AppendHeader(batch.AppendHeaderCount(nil, 1), "trace", []byte("1"))
	for _, codec := range []batch.Codec{batch.Zstd, batch.Snappy, batch.None} {
		var b batch.Builder
		for i := range 100 {
			m := batch.Message{Headers: headers}
			if i%10 != 9 {
				m.Key, m.Value = []byte(codec.String()), fmt.Append(nil, "message ", i)
			}
			b.Add(&m)
			lines = append(lines, fmt.Sprintf("%s=%s\n", m.Key, m.Value))
		}
		p := protocol.PubBatch{TopicID: uint32(topic.TopicID), Incarnation: protocol.UnknownIncarnation, Batch: b.Finish(nil, codec)}
		_, err := conn.Request(protocol.OpPubBatch, p.AppendFrame(nil))
		check(t, err)
		d.cli(d.tools, "pub "+name+" single").output(t)
		lines = append(lines, "=single\n")
	}
	return lines
}
