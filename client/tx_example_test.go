package client_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/mortarmq/mortarmq/client"
)

var txAddr = client.StartExampleBatchBroker()

// Publish a message if and only if some local work commits. The map stands in for a database table; examples/orders in the repository uses SQL.
func ExampleTxProducer() {
	ctx := context.Background()
	c, err := client.Dial(ctx, txAddr)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	var outcomes sync.Map // by handle; the first writer wins
	p, err := c.NewTxProducer(ctx, "orders", "checkout", client.TxProducerOptions{
		// The broker asks when a producer of the group died or is slow. Recording the rollback keeps slow work from committing later.
		Check: func(_ context.Context, check client.TxCheck) (client.TxDecision, error) {
			outcome, _ := outcomes.LoadOrStore(check.Handle, client.TxRollback)
			return outcome.(client.TxDecision), nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()

	handle, err := p.Prepare(ctx, client.Record{Key: []byte("customer-7"), Value: []byte("order 17 placed")})
	if err != nil {
		log.Fatal(err)
	}
	if _, tooLate := outcomes.LoadOrStore(handle, client.TxCommit); tooLate { // the local transaction
		log.Fatal("a check has rolled the order back")
	}
	sequence, err := p.Commit(ctx, handle)
	fmt.Println(sequence, err)
	// Output: 1 <nil>
}
