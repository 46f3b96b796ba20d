package client_test

import (
	"context"
	"fmt"
	"log"

	"github.com/mortarmq/mortarmq/client"
)

// Keep an export off the leader. The client falls back to the leader if no follower is healthy.
func ExampleWithReadPreference() {
	ctx := context.Background()
	c, err := client.Dial(ctx, addr, client.WithReadPreference(client.ReadFollower))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Declare(ctx, "audit", client.DeclareOptions{Partitions: 1}); err != nil {
		log.Fatal(err)
	}
	p, err := c.NewProducer(ctx, "audit", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := p.Send(ctx, client.Record{Value: []byte("login")}); err != nil {
		log.Fatal(err)
	}

	r, err := c.NewReader(ctx, "audit", client.ReaderOptions{StopAtEnd: true})
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close()
	m, err := r.Next(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s, stale: %v\n", m.Value, r.Stale())
}

// Keep a cache warm even when two of three nodes are down. The handler must tolerate duplicates.
func ExampleConsumer_Detached() {
	ctx := context.Background()
	c, err := client.Dial(ctx, addr)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Declare(ctx, "quotes", client.DeclareOptions{Partitions: 1}); err != nil {
		log.Fatal(err)
	}
	p, err := c.NewProducer(ctx, "quotes", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := p.Send(ctx, client.Record{Key: []byte("EUR"), Value: []byte("1.08")}); err != nil {
		log.Fatal(err)
	}

	k, err := c.NewConsumer(ctx, "quotes", "cache", client.ConsumerOptions{ContinueWithoutLeader: true})
	if err != nil {
		log.Fatal(err)
	}
	defer k.Close(ctx)
	m := <-k.Messages()
	fmt.Printf("%s=%s, without a leader: %v\n", m.Key, m.Value, k.Detached())
	if err := m.Ack(); err != nil {
		log.Print(err)
	}
	// Output: EUR=1.08, without a leader: false
}
