package features

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// The bounds of a redrive's count. Making the dead letters takes longer than redriving them.
const leastRedriven, mostRedriven = 5000, 20_000

var redrive = withTopic(viaCommand, func(ctx context.Context, t *Turn, c *client.Client) error {
	count := t.Count(leastRedriven, mostRedriven)
	if err := t.storeDeadLetters(ctx, c, t.Name, count); err != nil {
		return err
	}
	var out bytes.Buffer
	var result struct{ Redriven uint64 }
	err := t.measureOnce(smallSize, count, func() error { return t.mortarmq(ctx, &out, "dlq", "redrive", t.Name, "--json") })
	if err == nil {
		err = json.Unmarshal(out.Bytes(), &result)
	}
	if err == nil && result.Redriven != count {
		err = fmt.Errorf("%d of %d dead letters were redriven", result.Redriven, count)
	}
	return errors.Join(err, c.DeleteTopic(ctx, protocol.DLQPrefix+t.Name))
})

// storeDeadLetters publishes count messages to the turn's topic, and has a new group fail each permanently.
func (t *Turn) storeDeadLetters(ctx context.Context, c *client.Client, group string, count uint64) error {
	if err := t.store(ctx, smallSize, count); err != nil {
		return err
	}
	options := client.GroupOptions{Shared: true, Settings: []byte(`{"max_attempts":1}`)}
	if _, err := c.DeclareGroup(ctx, t.Name, group, options); err != nil {
		return err
	}
	consumer, err := c.NewConsumer(ctx, t.Name, group, client.ConsumerOptions{SharedCreditCount: leastRedriven})
	if err != nil {
		return err
	}
	for failed := uint64(0); failed < count && err == nil; failed++ {
		select {
		case m, open := <-consumer.Messages():
			if !open {
				return consumer.Err()
			}
			err = m.Nack(protocol.NackRetryNow)
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if err = errors.Join(err, consumer.Close(ctx)); err != nil {
		return err
	}
	return awaitDone(ctx, func() error { return checkStored(ctx, c, protocol.DLQPrefix+group, count) })
}
