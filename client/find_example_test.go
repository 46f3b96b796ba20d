package client_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// Print the last day's messages about one order.
func ExampleClient_Find() {
	ctx := context.Background()
	c, err := client.Dial(ctx, addr)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if err := c.UpdateTopic(ctx, "orders", []byte(`{"index":true}`)); err != nil { // once; without it the broker scans
		log.Fatal(err)
	}
	opts := client.FindOptions{Key: []byte("order-1042"), Since: time.Now().Add(-24 * time.Hour)}
	for {
		page, err := c.Find(ctx, "orders", opts)
		if err != nil {
			log.Fatal(err)
		}
		for _, m := range page.Messages {
			fmt.Printf("%d/%d %s\n", m.Partition, m.Sequence, m.Value)
		}
		opts.Continue = page.Continue
		if opts.Continue == "" {
			return
		}
	}
}

// Find out who is holding up a message.
func ExampleClient_Trace() {
	ctx := context.Background()
	c, err := client.Dial(ctx, addr)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	trace, err := c.Trace(ctx, "orders", 0, 1, client.TraceOptions{})
	if err != nil {
		log.Fatal(err)
	}
	for _, g := range trace.Groups {
		fmt.Println(g.Group, g.State)
		if g.State == client.TraceInFlight {
			fmt.Printf("  with member %d at %s until %v\n", g.Member, g.Addr, g.At)
		}
	}
}
