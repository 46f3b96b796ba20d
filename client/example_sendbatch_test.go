package client_test

import (
	"context"
	"fmt"
	"log"
	"strconv"

	"github.com/mortarmq/mortarmq/client"
)

func ExampleProducer_SendBatch() {
	ctx := context.Background()
	c := dialOrders(ctx)
	defer c.Close()
	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)

	records := []client.Record{
		{Key: []byte("customer-7"), Value: []byte("ordered")},
		{Key: []byte("customer-7"), Value: []byte("paid")},
	}
	result, err := p.SendBatch(ctx, records)
	if err != nil {
		log.Print(err) // some records may be stored all the same
	}
	for i := range result.Len() {
		r, err := result.At(i)
		fmt.Printf("%s: sequence %d, error %v\n", records[i].Value, r.Sequence, err)
	}
	// Output:
	// ordered: sequence 1, error <nil>
	// paid: sequence 2, error <nil>
}

// One goroutine keeps many batches in flight, and reuses its records at once.
func ExampleProducer_SendBatchFunc() {
	ctx := context.Background()
	c := dialOrders(ctx)
	defer c.Close()
	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}

	stored := 0
	done := func(result client.BatchResult, err error) { // the calls never overlap
		if err != nil {
			log.Print(err)
			return
		}
		stored += result.Len()
	}
	records := make([]client.Record, 100)
	for n := range 10 {
		for i := range records {
			records[i].Value = fmt.Appendf(records[i].Value[:0], "reading %d", 100*n+i)
		}
		if err := p.SendBatchFunc(ctx, records, done); err != nil {
			log.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil { // waits for the results
		log.Fatal(err)
	}
	fmt.Println(stored)
	// Output: 1000
}

func ExampleConsumer_RunBatch() {
	ctx := context.Background()
	c := dialOrders(ctx)
	defer c.Close()
	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)
	amounts := []client.Record{{Value: []byte("40")}, {Value: []byte("two")}, {Value: []byte("2")}}
	if _, err := p.SendBatch(ctx, amounts); err != nil {
		log.Fatal(err)
	}

	k, err := c.NewConsumer(ctx, "orders", "billing", client.ConsumerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer k.Close(ctx)
	running, stop := context.WithCancel(ctx)
	defer stop()
	total, seen := 0, 0
	err = k.RunBatch(running, func(_ context.Context, b *client.Batch) error {
		for _, m := range b.Messages {
			amount, err := strconv.Atoi(string(m.Value)) // m.Value is valid only in this call
			if err != nil {
				m.Fail(fmt.Errorf("%w: %w", client.ErrReject, err)) // dead-letters only this message
				continue
			}
			total += amount
		}
		if seen += len(b.Messages); seen == len(amounts) {
			stop() // a real service keeps running
		}
		return nil // acknowledges the others
	})
	fmt.Println(total, err)
	// Output: 42 <nil>
}
