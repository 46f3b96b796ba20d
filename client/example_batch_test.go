package client_test

import (
	"context"
	"fmt"
	"log"

	"github.com/mortarmq/mortarmq/client"
)

// dialOrders connects to a new broker that has a topic "orders".
func dialOrders(ctx context.Context) *client.Client {
	c, err := client.Dial(ctx, client.StartExampleBatchBroker())
	if err != nil {
		log.Fatal(err)
	}
	return c
}

func ExampleProperties() {
	ctx := context.Background()
	c := dialOrders(ctx)
	defer c.Close()

	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)
	_, err = p.Send(ctx, client.Record{Value: []byte(`{"total":42}`), Properties: client.Properties{
		ID: "order-1", Tag: "paid", Headers: []client.Header{{Name: "content-type", Value: []byte("application/json")}},
	}})
	if err != nil {
		log.Fatal(err)
	}

	k, err := c.NewConsumer(ctx, "orders", "billing", client.ConsumerOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer k.Close(ctx)
	m := <-k.Messages()
	properties := m.Properties()
	contentType, _ := properties.Header("content-type")
	fmt.Printf("%s %s %s\n", properties.ID, properties.Tag, contentType)
	if err := m.AckSync(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: order-1 paid application/json
}

// Messages that are sent without waiting share batches, and a batch compresses far better than its messages would one by one.
func ExampleCompression() {
	ctx := context.Background()
	c := dialOrders(ctx)
	defer c.Close()

	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{Compression: client.CompressionZstd})
	if err != nil {
		log.Fatal(err)
	}
	var last *client.Future
	for i := range 1000 {
		last = p.SendAsync(ctx, client.Record{Value: fmt.Appendf(nil, `{"order":%d,"state":"paid"}`, i)})
	}
	if err := p.Close(ctx); err != nil { // reports any message that failed
		log.Fatal(err)
	}
	r, err := last.Wait(ctx)
	fmt.Println(r.Sequence, err)
	// Output: 1000 <nil>
}
