package kafka

import (
	"crypto/tls"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/tlsio"
)

func optionalTLS(t *testing.T) (Options, *tls.Config) {
	ca := testca.New(t)
	return Options{TLS: &tls.Config{Certificates: []tls.Certificate{ca.Pair("broker")}}, TLSOptional: true},
		&tls.Config{RootCAs: ca.Pool, ServerName: "localhost"}
}

// withAndWithoutTLS gives test a broker with the topic t, and a connection whose writes are one system call each.
func withAndWithoutTLS(t *testing.T, test func(*testing.T, *testBroker, *testConn)) {
	t.Parallel()
	for _, name := range []string{"plain", "TLS"} {
		t.Run(name, func(t *testing.T) {
			o, config := optionalTLS(t)
			b := startBroker(t, o)
			c := b.dial()
			if name == "TLS" {
				c.Conn = must(tlsio.Client(b.ctx(), c.Conn, config))
			}
			c.create("t", 1)
			test(t, b, c)
		})
	}
}

func produceOf(bytes int) *kmsg.ProduceRequest {
	return produceRequest("t", 0, encode("none", []message{{value: make([]byte, bytes)}}))
}

func (c *testConn) expectProduced(req *kmsg.ProduceRequest, code int16) {
	c.t.Helper()
	if got := c.receive(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]; got.ErrorCode != code {
		c.t.Fatalf("Produce got error %d, want %d", got.ErrorCode, code)
	}
}

func TestProduce_PipelinedRequestsShareAFlush(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, b *testBroker, c *testConn) {
		rounds := func() uint64 { return must(b.engine.Stats(b.ctx(), coord.Query{})).Shards[0].Rounds }
		req := produceOf(16 << 10)
		// TCP may deliver one write in pieces, and the broker has rounds of its own.
		await.Equal(t, "five requests take one round", 1, func() uint64 {
			before := rounds()
			var frames []byte
			for range 5 {
				frames = append(frames, c.frame(req)...)
			}
			must(c.Write(frames))
			for range 5 {
				c.expectProduced(req, 0)
			}
			return rounds() - before
		})
	})
}

func TestProduce_DoesNotWaitForTheRestOfTheNextRequest(t *testing.T) {
	withAndWithoutTLS(t, func(_ *testing.T, _ *testBroker, c *testConn) {
		for _, bytes := range []int{100, maxSmallRequestBytes, maxQueuedBytes} {
			for _, cut := range []int{1, sizePrefixLen, sizePrefixLen + minRequestLen, bytes} {
				req := produceOf(bytes)
				first, second := c.frame(req), c.frame(req)
				must(c.Write(append(first, second[:cut]...)))
				c.expectProduced(req, 0)
				must(c.Write(second[cut:]))
				c.expectProduced(req, 0)
			}
		}
	})
}

func TestTLS_OptionalLeavesPlainConnectionsTheirSendfile(t *testing.T) {
	o, _ := optionalTLS(t)
	o.Sendfile = true
	b := startBroker(t, o)
	c := b.dial()
	c.create("t", 1)
	c.storeBacklog(30, 'a')
	b.awaitSendfile()
}
