package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

var seed = flag.Uint64("seed", 1, "seed of the messages and of the offsets at which connections are cut")

func TestCutConnections_EveryMessageIsStoredOnceAndIntact(t *testing.T) {
	t.Parallel()
	cutEveryTransport(t, *seed, 5000)
}

func cutEveryTransport(t *testing.T, seed uint64, count int) {
	records := randomRecords(seed, count)
	for _, transport := range []struct {
		name    string
		tls, ws bool
	}{{"tcp", false, false}, {"tls", true, false}, {"ws", false, true}, {"wss", true, true}} {
		t.Run(fmt.Sprintf("%s/seed=%d", transport.name, seed), func(t *testing.T) {
			t.Parallel()
			wsAddr := harness.LastingAddr()
			config := map[string]any{"listen_ws": wsAddr}
			var secure *tls.Config
			var direct []client.Option
			if transport.tls {
				ca := testca.New(t)
				config["tls_cert_file"], config["tls_key_file"] = ca.Issue("broker")
				secure = &tls.Config{RootCAs: ca.Pool, ServerName: "localhost"}
				direct = append(direct, client.WithTLS(secure))
			}
			d := site.Start(t, site.Options{Config: config}).Broker()
			reader := site.Dial(t, d.ClientAddr, direct...)
			_, err := reader.Declare(site.Context(t), "t", client.DeclareOptions{Partitions: 1})
			check(t, err)

			wire := &cutter{rnd: rand.New(rand.NewPCG(seed, 1))}
			quick := client.WithBackoff(time.Millisecond, 5*time.Millisecond)
			var writer *client.Client
			if transport.ws {
				writer = site.Dial(t, wsAddr, quick,
					withWebSocket(transport.name, &http.Transport{DialContext: wire.dial, TLSClientConfig: secure}))
			} else {
				writer = site.Dial(t, d.ClientAddr, append(direct, quick, client.WithDialer(wire.dial))...)
			}
			wire.armed.Store(true) // not earlier: Dial makes only one attempt
			deduplicated := 0
			for i, compression := range []client.Compression{client.CompressionNone, client.CompressionNone, client.CompressionSnappy, client.CompressionZstd} {
				deduplicated += publishAll(t, writer, records[i*count/4:(i+1)*count/4], compression)
			}
			t.Logf("%d cuts, %d resends deduplicated", wire.cuts.Load(), deduplicated)
			if deduplicated == 0 {
				t.Error("no stored message was resent, so deduplication was not tested")
			}
			requireStored(t, reader, records)
			if n, err := d.Stored("t"); err != nil || n != uint64(count) {
				t.Errorf("%d messages stored, want %d (error: %v)", n, count, err)
			}
		})
	}
}

// withWebSocket runs the Go client over a WebSocket. Each write, usually many PUB frames, becomes one binary message.
func withWebSocket(scheme string, transport *http.Transport) client.Option {
	return client.WithDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
		ws, _, err := websocket.Dial(ctx, scheme+"://"+addr, &websocket.DialOptions{HTTPClient: &http.Client{Transport: transport}})
		if err != nil {
			return nil, err
		}
		return websocket.NetConn(context.Background(), ws, websocket.MessageBinary), nil
	})
}

// randomRecords returns mostly small records, and a few that are large enough for the broker to read them into buffers of their own.
func randomRecords(seed uint64, count int) []client.Record {
	rnd := rand.New(rand.NewPCG(seed, 0))
	records := make([]client.Record, count)
	for i := range records {
		limit := 3 << 10
		if rnd.IntN(200) == 0 {
			limit = 200 << 10
		}
		value := make([]byte, rnd.IntN(limit))
		for j := range len(value) * 3 / 4 { // the rest compresses
			value[j] = byte(rnd.Uint32())
		}
		records[i] = client.Record{Key: fmt.Append(nil, i), Value: value}
		if i < count/4 {
			records[i].Redriven = i%2 == 0 // a batch has one set of flags, so these travel as single PUBs
		} else {
			records[i].Properties.ID = strconv.Itoa(i)
		}
	}
	return records
}

// publishAll pipelines the records to topic t and returns how many the broker recognized as resends.
func publishAll(t *testing.T, c *client.Client, records []client.Record, compression client.Compression) (deduplicated int) {
	t.Helper()
	ctx := site.Context(t)
	// The window is smaller than what most connections carry, so responses arrive between cuts.
	p, err := c.NewProducer(ctx, "t", client.ProducerOptions{MaxBufferedBytes: 128 << 10, Compression: compression})
	check(t, err)
	futures := make([]*client.Future, len(records))
	for i, r := range records {
		futures[i] = p.SendAsync(ctx, r)
	}
	for i, f := range futures {
		result, err := f.Wait(ctx)
		if err != nil {
			t.Fatalf("message %d: %v", i, err)
		}
		if result.Deduplicated {
			deduplicated++
		}
	}
	check(t, p.Close(ctx))
	return deduplicated
}

// requireStored checks that topic t begins with the records, in order.
func requireStored(t *testing.T, c *client.Client, records []client.Record) {
	t.Helper()
	ctx := site.Context(t)
	k, err := c.NewConsumer(ctx, "t", "verify", client.ConsumerOptions{})
	check(t, err)
	var wrong []int
	for i, want := range records {
		select {
		case m := <-k.Messages():
			if !bytes.Equal(m.Key, want.Key) || !bytes.Equal(m.Value, want.Value) || m.Properties().ID != want.Properties.ID {
				wrong = append(wrong, i)
			}
			check(t, m.Ack())
		case <-ctx.Done():
			t.Fatalf("only %d of %d messages were delivered", i, len(records))
		}
	}
	check(t, k.Close(ctx))
	if len(wrong) > 0 {
		t.Errorf("%d of %d acknowledged messages differ from what was sent; the first is message %d", len(wrong), len(records), wrong[0])
	}
}
