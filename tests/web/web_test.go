package web

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// patience ends a test that hangs.
const patience = 150 * time.Second

var mortard string

func TestMain(m *testing.M) {
	harness.Main(m, harness.Programs{Mortard: &mortard})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func config() map[string]any {
	return map[string]any{"listen_ws": "127.0.0.1:0", "journal_file_bytes": 8 << 20}
}

func wsURL(t *testing.T, d *harness.Daemon) string {
	t.Helper()
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if m := regexp.MustCompile(` ws=(\S+)\s`).FindStringSubmatch(d.Log()); m != nil {
			return "ws://" + m[1]
		}
	}
	t.Fatalf("the broker did not log its WebSocket address:\n%s", d.Log())
	return ""
}

func startBroker(t *testing.T) *harness.Daemon {
	t.Helper()
	d, err := harness.Start(t.Context(), harness.Options{Binary: mortard, DataDir: t.TempDir(), Config: config()})
	check(t, err)
	t.Cleanup(func() { d.EndScenario(t) })
	return d
}

// runScript waits for Node.js to exit by itself, so a leaked timer or socket fails the test.
func runScript(t *testing.T, name string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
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
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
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
	runScript(t, "relay.mjs", wsURL(t, d), strconv.Itoa(len(sent)))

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
	runScript(t, "properties.mjs", wsURL(t, startBroker(t)))
}

func TestReconnect_CutsRefusalsAndTimeouts(t *testing.T) {
	t.Parallel()
	runScript(t, "reconnect.mjs", wsURL(t, startBroker(t)))
}
