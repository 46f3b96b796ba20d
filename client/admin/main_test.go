package admin_test

import (
	"context"
	"log"
	"os"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

var mortard string

func TestMain(m *testing.M) { harness.Main(m, harness.Programs{Mortard: &mortard}) }

// connect starts a broker for one example, and returns a client of it.
func connect(ctx context.Context) (c *client.Client, stop func()) {
	dir, err := os.MkdirTemp("", "mortarmq-example-")
	if err != nil {
		log.Fatal(err)
	}
	broker, err := harness.Start(ctx, harness.Options{
		Binary: mortard, DataDir: filepath.Join(dir, "data"), Config: map[string]any{"journal_file_bytes": 4 << 20},
	})
	if err != nil {
		log.Fatal(err)
	}
	if c, err = client.Dial(ctx, broker.ClientAddr, client.WithLogger(nil)); err != nil {
		broker.Kill()
		log.Fatal(err)
	}
	return c, func() {
		c.Close()
		broker.Kill()
		os.RemoveAll(dir)
	}
}

// connectWithDeadLetters is connect for a broker whose group "billing" has rejected two messages of topic "orders".
func connectWithDeadLetters(ctx context.Context) (c *client.Client, stop func()) {
	c, stop = connect(ctx)
	check := func(err error) {
		if err != nil {
			stop()
			log.Fatal(err)
		}
	}
	_, err := c.Declare(ctx, "orders", client.DeclareOptions{Partitions: 1})
	check(err)
	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	check(err)
	k, err := c.NewConsumer(ctx, "orders", "billing", client.ConsumerOptions{})
	check(err)
	for _, order := range [][2]string{{"order-1", "card declined"}, {"order-2", "database timeout"}} {
		_, err := p.Send(ctx, client.Record{Key: []byte(order[0])})
		check(err)
		check((<-k.Messages()).NackSync(ctx, client.NackOptions{Reason: client.NackReject, Error: order[1]}))
	}
	check(k.Close(ctx))
	return c, stop
}
