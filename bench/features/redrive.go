package features

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// The bounds of a redrive's count. Making the dead letters takes longer than redriving them.
const leastRedriven, mostRedriven = 5000, 20_000

// redriveResult is what a redrive reports.
type redriveResult struct{ Redriven uint64 }

// redriver redrives the group that has the turn's name.
type redriver func(context.Context, *Turn) (redriveResult, error)

func redriveWithCommand(ctx context.Context, t *Turn) (res redriveResult, err error) {
	var out bytes.Buffer
	if err = t.mortarmq(ctx, &out, "dlq", "redrive", t.Name, "--json"); err == nil {
		err = json.Unmarshal(out.Bytes(), &res)
	}
	return res, err
}

func redriveWithRoute(ctx context.Context, t *Turn) (res redriveResult, err error) {
	err = t.request(ctx, http.MethodPost, "/dead-letters/"+t.Name+"/redrive", &res)
	return res, err
}

func redrive(via string, run redriver) Work {
	return withTopic(via, func(ctx context.Context, t *Turn, c *client.Client) error {
		count := t.Count(leastRedriven, mostRedriven)
		if err := t.storeDeadLetters(ctx, c, t.Name, count); err != nil {
			return err
		}
		err := t.measureOnce(smallSize, count, func() error {
			res, err := run(ctx, t)
			if err == nil && res.Redriven != count {
				return fmt.Errorf("%d of %d dead letters were redriven", res.Redriven, count)
			}
			return err
		})
		return errors.Join(err, c.DeleteTopic(ctx, protocol.DLQPrefix+t.Name))
	})
}

// storeDeadLetters publishes count messages to the turn's topic, and has a new group fail each for good.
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
