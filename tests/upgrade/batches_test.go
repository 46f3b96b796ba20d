package upgrade

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestBatches_ReleasedClientsSeePlainMessages(t *testing.T) {
	needRelease(t, oldest)
	d := oldest.deploy(t, standalone, current)
	lines := publishBatches(d, "events")
	d.killAll()
	d.startAll(current)
	want := func(what, got string, lines []string) {
		t.Helper()
		if want := strings.Join(lines, ""); got != want {
			t.Errorf("%s:\ngot  %q\nwant %q", what, got, want)
		}
	}
	const sub = `sub events --exit-empty --format %k=%v\n `
	want("a group", d.cli(oldest, sub+"--group all").output(t), lines)
	want("from inside a batch", d.cli(oldest, sub+"--from 150").output(t), lines[149:])
	if node, err := exec.LookPath("node"); err == nil {
		r := execute(t, nil, "", node, "--experimental-websocket", "testdata/consume.mjs", oldest.jsClient(t),
			"ws://"+d.Nodes[0].WebSocketAddr, "events", fmt.Sprint(len(lines)))
		want("JavaScript", r.output(t), lines)
	} else {
		t.Log("Node.js is not installed; leaving out the JavaScript client")
	}

	// A dead letter with properties is itself stored as a batch.
	k, err := d.dial().NewConsumer(bounded(t), "events", "picky", client.ConsumerOptions{})
	check(t, err)
	check(t, receive(t, k).Nack(protocol.NackReject))
	d.awaitGroup("events", "picky", 0, 1)
	d.cli(oldest, "dlq redrive picky").output(t)
	want("a redriven message", d.cli(oldest, sub+"--group all").output(t), lines[:1])
}

// publishBatches publishes a batch in every codec, with headers and nulls, and a message of the released client after each. It returns a line
// key=value for each message.
func publishBatches(d *deployment, name string) (lines []string) {
	t := d.t
	conn, err := harness.DialV2(d.Node(d.leader()).ClientAddr, "compat")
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
		d.cli(d.release, "pub "+name+" single").output(t)
		lines = append(lines, "=single\n")
	}
	return lines
}
