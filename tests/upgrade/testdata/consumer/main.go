// Command consumer receives a number of deliveries and responds to each. It must compile with the Go client of every
// release.
//
//	consumer -server ADDRS -topic TOPIC -group GROUP -deliveries N [-leave] RESPONSE...
//
// The responses apply to a partition's sequences in turn. Each is ack, reject, hold (no response) or retry, which
// fails a message twice and then holds it.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

var (
	server     = flag.String("server", "", "the brokers' addresses")
	topic      = flag.String("topic", "", "the topic")
	group      = flag.String("group", "", "the consumer group")
	deliveries = flag.Int("deliveries", 0, "the number of deliveries to wait for")
	leave      = flag.Bool("leave", false, "leave the group at the end")
)

func main() {
	flag.Parse()
	if err := run(context.Background(), flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, responses []string) error {
	c, err := client.Dial(ctx, *server)
	if err != nil {
		return err
	}
	k, err := c.NewConsumer(ctx, *topic, *group, client.ConsumerOptions{CreditBytes: 16 << 20})
	if err != nil {
		return err
	}
	var toAck []*client.Message
	for range *deliveries {
		m := <-k.Messages()
		if m == nil {
			return fmt.Errorf("the consumer has ended: %w", k.Err())
		}
		switch response := responses[int(m.Sequence-1)%len(responses)]; {
		case response == "ack":
			toAck = append(toAck, m)
		case response == "reject":
			err = m.Nack(protocol.NackReject)
		case response == "retry" && m.Attempt < 3:
			err = m.Nack(protocol.NackRetryLater)
		}
		if err != nil {
			return err
		}
	}
	// The ACKs come last, because a confirmed one shows that the partition's earlier NACKs are durable.
	for _, m := range toAck {
		if err := m.AckSync(ctx); err != nil {
			return err
		}
	}
	if *leave {
		return k.Close(ctx)
	}
	return nil
}
