package gateway

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// PublishUnlessResent is Publish for records that have ids, from clients that resend after a timeout. A resend stores
// nothing, and gets the position of the first copy.
//
// The broker cannot recognize resends of every record: it may be out of space for ids, the record may be too large, or
// the topic may be spread. A record that fails for any reason is therefore published through p.
func (m *Memory) PublishUnlessResent(
	ctx context.Context, c *client.Client, p *client.Producer, user string, records []client.Record,
) []Outcome {
	bytes := 0
	for i := range records {
		bytes += Size(records[i].Key, records[i].Value, records[i].Properties)
	}
	m.Requests.Add(user, bytes)
	results, err := client.Internal.PublishUnlessResent(ctx, c, p.Topic().Name, records)
	m.Requests.Add(user, -bytes)

	outcomes := make([]Outcome, len(records))
	var failed []int
	var again []client.Record
	for i, r := range results {
		switch {
		case err == nil && r.Err == nil:
			outcomes[i].Result = client.Result{Partition: r.Partition, Sequence: r.Sequence}
		case ctx.Err() != nil:
			outcomes[i].Err = ErrUnconfirmed
		default:
			failed, again = append(failed, i), append(again, records[i])
		}
	}
	if len(again) > 0 {
		for i, o := range m.Publish(ctx, p, user, again, time.Time{}) {
			outcomes[failed[i]] = o
		}
	}
	return outcomes
}
