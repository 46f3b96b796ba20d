package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// Replay the last hour of a topic without creating a group.
func ExampleClient_NewReader() {
	ctx := context.Background()
	c, err := client.Dial(ctx, addr)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	r, err := c.NewReader(ctx, "orders", client.ReaderOptions{From: client.AtTime(time.Now().Add(-time.Hour)), StopAtEnd: true})
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close()
	for {
		m, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%d/%d %s\n", m.Partition, m.Sequence, m.Value)
	}
}
