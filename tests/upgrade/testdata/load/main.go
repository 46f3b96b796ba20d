// Command load publishes to a topic and consumes it. It is compiled in both source trees, so it may use only the released API.
//
//	load ADDRS TOPIC
//
// For each line of input it waits for progress and prints an empty line. At the end of input it checks that every acknowledged message is stored
// exactly once and was consumed.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/cluster"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, addrs, topic string) error {
	o := cluster.DefaultLoad
	o.Addrs, o.Topic, o.Pause = addrs, topic, 10*time.Millisecond
	l, err := cluster.StartLoad(ctx, o)
	if err != nil {
		return err
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		deadline := time.Now().Add(2 * time.Minute)
		for want := l.Acked() + 50; l.Acked() < want; {
			if err := l.AwaitMore(ctx, 25); err != nil {
				return err
			}
			if time.Now().After(deadline) {
				return errors.New("the consumers make no progress")
			}
		}
		fmt.Println()
	}
	c, err := client.Dial(ctx, addrs, client.WithDialTimeout(time.Minute)) // a stalled flush can block an event loop
	if err != nil {
		return err
	}
	defer c.Close()
	return l.Finish(ctx, func() bool {
		moves, err := c.ResetGroup(ctx, topic, "work", client.Latest(), client.ResetOptions{DryRun: true, Force: true})
		return err == nil && !slices.ContainsFunc(moves, func(m client.CursorMove) bool { return m.From != m.To })
	})
}
