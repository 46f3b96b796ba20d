package messages

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/outlet"
)

// These bound the jobs of a work queue that are written at a time.
const (
	defaultJobBatch = 64
	maxJobBatch     = 1024
)

// queueOptions are the flags with which sub asks for a work queue.
type queueOptions struct {
	shared, ordered bool
	batch           int // 0 unless --batch is given
}

func (q *queueOptions) add(f *pflag.FlagSet) {
	f.BoolVar(&q.shared, "shared", false, "join or create a work queue, and refuse a group of another kind")
	f.BoolVar(&q.ordered, "ordered", false, "with --shared: the work queue must keep the order of each key")
	f.IntVar(&q.batch, "batch", 0, "in a work queue: write up to this many jobs at a time, "+
		"which a reader that dies may lose (default: 1 into a pipe, otherwise 64)")
}

func (q *queueOptions) check(f *pflag.FlagSet, o *subOptions) error {
	switch {
	case f.Changed("batch") && (o.group == "" || o.exec.command != ""):
		return exit.Usagef("--batch needs --group, and cannot be used with --exec")
	case f.Changed("batch") && (q.batch < 1 || q.batch > maxJobBatch):
		return exit.Usagef("--batch is %d: use 1 to %d", q.batch, maxJobBatch)
	case q.ordered && !q.shared:
		return exit.Usagef("--ordered needs --shared; for order per partition, use 'groups create --ordered'")
	case q.shared && o.group == "":
		return exit.Usagef("--shared needs --group")
	case q.shared && o.broadcast:
		return exit.Usagef("--shared and --broadcast cannot be used together")
	}
	return nil
}

// credit returns how many jobs of a work queue sub holds while it prints. They are unavailable to other members.
func (q *queueOptions) credit(out *outlet.Outlet) int {
	if out.IsPipe() {
		return cmp.Or(q.batch, 1)
	}
	return cmp.Or(q.batch, defaultJobBatch)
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
