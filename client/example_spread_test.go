package client_test

import (
	"context"
	"fmt"
	"log"

	"github.com/mortarmq/mortarmq/client"
)

// A spread topic is used like any other, from a broker of any replica group. Its route tells where a partition is.
func ExampleClient_Route() {
	ctx := context.Background()
	c, err := client.Dial(ctx, client.StartExampleGroups())
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)
	route, err := c.Route(ctx, "orders")
	if err != nil {
		log.Fatal(err)
	}

	for _, key := range []string{"order-1", "order-2", "order-3"} {
		r, err := p.Send(ctx, client.Record{Key: []byte(key), Value: []byte("paid")})
		if err != nil {
			log.Fatal(err)
		}
		share, _, _ := route.Locate(int(r.Partition))
		fmt.Printf("%s: partition %d, in %s\n", key, r.Partition, route.Shares[share].Group)
	}
	// Output:
	// order-1: partition 1, in g0
	// order-2: partition 0, in g0
	// order-3: partition 3, in g1
}
