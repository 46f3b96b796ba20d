package client_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/mortarmq/mortarmq/client"
)

// A shared group is a work queue: three jobs of one partition run at once. More processes could join in the same way.
func ExampleGroupOptions_shared() {
	ctx := context.Background()
	c, err := client.Dial(ctx, client.StartExampleSharedBroker())
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.DeclareGroup(ctx, "jobs", "workers", client.GroupOptions{Shared: true}); err != nil {
		log.Fatal(err)
	}
	p, err := c.NewProducer(ctx, "jobs", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	for _, job := range []string{"resize", "index", "notify"} {
		p.SendAsync(ctx, client.Record{Value: []byte(job)})
	}
	if err := p.Close(ctx); err != nil {
		log.Fatal(err)
	}

	k, err := c.NewConsumer(ctx, "jobs", "workers", client.ConsumerOptions{Concurrency: 3})
	if err != nil {
		log.Fatal(err)
	}
	defer k.Close(ctx)
	running, stop := context.WithCancel(ctx)
	defer stop()
	var started sync.WaitGroup
	started.Add(3)
	err = k.Run(running, func(_ context.Context, m *client.Message) error {
		fmt.Println(string(m.Value))
		started.Done()
		started.Wait()
		stop()
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Unordered output:
	// resize
	// index
	// notify
}

// The broker sends this group only the messages with one of two tags. Its consumers need no option for that.
func ExampleGroupOptions_tags() {
	ctx := context.Background()
	c := dialOrders(ctx)
	defer c.Close()
	_, err := c.DeclareGroup(ctx, "orders", "refunds", client.GroupOptions{Tags: []string{"returned", "cancelled"}})
	fmt.Println(err)

	// Later, widen the filter while the consumers run.
	fmt.Println(c.UpdateGroup(ctx, "orders", "refunds", []byte(`{"tags":["returned","cancelled","lost"]}`)))
	// Output:
	// <nil>
	// <nil>
}

// Pause a group while the database behind it is down, so that its messages do not use up their attempts.
func ExampleClient_PauseGroup() {
	ctx := context.Background()
	c := dialOrders(ctx)
	defer c.Close()
	if _, err := c.DeclareGroup(ctx, "orders", "billing", client.GroupOptions{}); err != nil {
		log.Fatal(err)
	}
	if err := c.PauseGroup(ctx, "orders", "billing"); err != nil {
		log.Fatal(err)
	}
	fmt.Println("paused")
	if err := c.ResumeGroup(ctx, "orders", "billing"); err != nil {
		log.Fatal(err)
	}
	fmt.Println("resumed")
	// Output:
	// paused
	// resumed
}
