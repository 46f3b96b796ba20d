package kafka

import (
	"log/slog"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/sockmem"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// fullHost lends its sockets nothing.
type fullHost struct{}

func (fullHost) FitSockets(_, _ int64) sockmem.Allowances { return sockmem.Allowances{} }
func (fullHost) Contended() bool                          { return false }

func TestFetch_AShortenedSendQueueClosesNoPausedConsumer(t *testing.T) {
	sockets := sockmem.NewLimiter(fullHost{}, slog.New(slog.DiscardHandler))
	b := startBroker(t, Options{Sockets: sockets, transferCheckInterval: idleTimeout})
	c, paused, req := b.dial(), b.dial(), largeFetch("t", 0)
	c.create("t", 1)
	c.storeValues("t", 2<<20)
	paused.send(req)
	await.True(t, "the socket has a small part of the response", func() bool {
		return b.kafka.Stats().FetchedBytes > 0 && sockets.UsedBytes() > 32<<10 && sockets.UsedBytes() < 256<<10
	})
	b.checkTransfers(3 * maxIdleChecks)
	if got := decode(t, paused.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches); len(got) != 1 {
		t.Errorf("the consumer got %d messages", len(got))
	}
}
