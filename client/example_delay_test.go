package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// A delayed message is stored, and gets its sequence, at once. Groups receive it when it is due.
func ExampleRecord_deliverAt() {
	ctx := context.Background()
	c, err := client.Dial(ctx, client.StartExampleBatchBroker())
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)

	for _, days := range []int{14, 60} {
		r, err := p.Send(ctx, client.Record{Value: []byte("send a reminder"), DeliverAt: time.Now().AddDate(0, 0, days)})
		switch {
		case errors.Is(err, client.ErrDelay):
			fmt.Printf("in %d days: too far ahead\n", days)
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Printf("in %d days: stored as %d\n", days, r.Sequence)
		}
	}
	// Output:
	// in 14 days: stored as 1
	// in 60 days: too far ahead
}
