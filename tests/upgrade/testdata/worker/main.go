// Command worker takes one job from a work queue and prints its value. It acknowledges the job when its standard input
// ends. Its arguments are the addresses, the topic and the group.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/mortarmq/mortarmq/client"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2], os.Args[3]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, addrs, topic, group string) error {
	c, err := client.Dial(ctx, addrs)
	if err != nil {
		return err
	}
	defer c.Close()
	k, err := c.NewConsumer(ctx, topic, group, client.ConsumerOptions{})
	if err != nil {
		return err
	}
	job := make([]*client.Message, 1)
	if _, err := k.Receive(ctx, job); err != nil {
		return err
	}
	fmt.Printf("%s\n", job[0].Value)
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	if err := job[0].AckSync(ctx); err != nil {
		return err
	}
	return k.Close(ctx)
}
