package messages

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// queueOptions are the flags with which sub asks for a work queue.
type queueOptions struct {
	shared, ordered bool
}

func (q *queueOptions) add(f *pflag.FlagSet) {
	f.BoolVar(&q.shared, "shared", false, "join or create a work queue, and refuse a group of another kind")
	f.BoolVar(&q.ordered, "ordered", false, "with --shared: the work queue must keep the order of each key")
}

func (q *queueOptions) check(o *subOptions) error {
	switch {
	case q.ordered && !q.shared:
		return exit.Usagef("--ordered needs --shared; for order per partition, use 'groups create --ordered'")
	case q.shared && o.group == "":
		return exit.Usagef("--shared needs --group")
	case q.shared && o.broadcast:
		return exit.Usagef("--shared and --broadcast cannot be used together")
	}
	return nil
}

// require creates the work queue, or checks that the group is one. Settings that an operator can change may differ.
func (q *queueOptions) require(ctx context.Context, inv *invocation.Invocation, c *client.Client,
	o *subOptions) (created bool, err error) {
	settings := `{"shared":true}`
	if q.ordered {
		settings = `{"shared":true,"ordered":true}`
	}
	created, err = beginGroup(ctx, inv, c, o.topic, o.group, o.start, settings)
	if created || !errors.Is(err, client.ErrGroupExistsMismatch) || errors.Is(err, client.ErrInvalidGroupSettings) {
		return created, err
	}
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	text, readErr := c.GroupSettings(ctx, o.topic, o.group)
	if readErr != nil {
		return false, inv.BrokerError(readErr)
	}
	var actual struct{ Shared, Ordered bool }
	if json.Unmarshal(text, &actual) != nil || !actual.Shared || (q.ordered && !actual.Ordered) {
		return false, err
	}
	return false, nil
}
