package web

import (
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check

func startBroker(t *testing.T) *site.Node {
	t.Helper()
	return site.Start(t, site.Options{WebSocket: true}).Nodes[0]
}

func wsURL(n *site.Node) string { return "ws://" + n.WebSocketAddr }

// runScript waits for Node.js to exit by itself, so a leaked timer or socket fails the test.
func runScript(t *testing.T, name string, args ...string) {
	t.Helper()
	ctx := site.Context(t)
	cmd, err := harness.JavaScript(ctx, filepath.Join("testdata", name), args...)
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("Node.js is not installed")
	}
	check(t, err)
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	check(t, cmd.Run())
}

func TestProperties_SurviveARoundTripFromGoThroughJavaScript(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	d := startBroker(t)
	c, err := client.Dial(ctx, d.ClientAddr)
	check(t, err)
	defer c.Close()
	const partitions = 7
	for name, n := range map[string]uint16{"in": 1, "out": partitions} {
		_, err := c.Declare(ctx, name, client.DeclareOptions{Partitions: n})
		check(t, err)
	}

	sent := map[string]client.Record{}
	for _, codec := range []client.Compression{client.CompressionNone, client.CompressionSnappy, client.CompressionZstd} {
		p, err := c.NewProducer(ctx, "in", client.ProducerOptions{Compression: codec})
		check(t, err)
		for range 400 {
			r := variedRecord(len(sent))
			sent[r.Properties.ID] = r
			p.SendAsync(ctx, r)
		}
		check(t, p.Close(ctx))
	}
	runScript(t, "relay.mjs", wsURL(d), strconv.Itoa(len(sent)))

	k, err := c.NewConsumer(ctx, "out", "verify", client.ConsumerOptions{})
	check(t, err)
	defer k.Close(ctx)
	for len(sent) > 0 {
		select {
		case m := <-k.Messages():
			got := m.Properties()
			want := sent[got.ID]
			if !bytes.Equal(m.Key, want.Key) || !bytes.Equal(m.Value, want.Value) || !reflect.DeepEqual(got, want.Properties) {
				t.Fatalf("got %q, %q, %+v; want %+v", m.Key, m.Value, got, want)
			}
			if len(m.Key) > 0 && m.Partition != protocol.Route(m.Key, partitions) {
				t.Fatalf("key %q was routed to partition %d", m.Key, m.Partition)
			}
			delete(sent, got.ID)
			check(t, m.Ack())
		case <-ctx.Done():
			t.Fatalf("%d messages did not come back", len(sent))
		}
	}
}

// variedRecord mixes null and empty fields, repeated headers, and times whose deltas exceed 32 bits in both directions.
func variedRecord(i int) client.Record {
	r := client.Record{Key: fmt.Appendf(nil, "\xffkey-%d", i), Value: bytes.Repeat([]byte("text\x00"), i%90), Properties: client.Properties{ID: strconv.Itoa(i)}}
	switch p := &r.Properties; i % 5 {
	case 0:
		r.Key, p.Tag = nil, "größe"
	case 1:
		r.Key, p.EmptyKey = nil, true
	case 2:
		r.Value, p.NullValue = nil, true
	case 3:
		p.Headers = []client.Header{{Name: "a", Value: []byte{0, 0xff}}, {Name: "__proto__"}, {Name: "a", Value: []byte{}}}
	}
	if i%3 != 2 {
		r.Properties.Time = time.UnixMilli(1_700_000_000_000 - int64(i%7)<<33)
	}
	return r
}

func TestProperties_LimitsRetriesAndChecksums(t *testing.T) {
	t.Parallel()
	runScript(t, "properties.mjs", wsURL(startBroker(t)))
}

func TestReconnect_CutsRefusalsAndTimeouts(t *testing.T) {
	t.Parallel()
	runScript(t, "reconnect.mjs", wsURL(startBroker(t)))
}
