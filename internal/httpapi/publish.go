package httpapi

import (
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/msgjson"
	"github.com/mortarmq/mortarmq/protocol"
)

type newMessage struct {
	msgjson.Content
	DelayMs int64 `json:"delay_ms,omitempty" minimum:"0" maximum:"3456000000" doc:"Groups get the message this long after it is stored"`
}

type publishRequest struct {
	Messages  []newMessage `json:"messages" minItems:"1" maxItems:"1000" nullable:"false"`
	Partition *uint16      `json:"partition,omitempty" maximum:"65534" doc:"Default: by key, or in turn"`
}

type publishInput struct {
	TopicPath
	Body    publishRequest
	RawBody []byte
}

type publishResult struct {
	Messages []position `json:"messages" doc:"In the order of the request"`
}

type position struct {
	Partition uint16 `json:"partition"`
	Sequence  uint64 `json:"sequence"`
}

// records converts every message before any is sent, so that an invalid one stores nothing.
func (in *publishInput) records() ([]client.Record, error) {
	if !msgjson.ValidUnicode(in.RawBody) {
		return nil, invalid("%v", msgjson.ErrInvalidUnicode)
	}
	records := make([]client.Record, len(in.Body.Messages))
	for i, m := range in.Body.Messages {
		if !m.HasValue() {
			return nil, invalid(`message %d has no "value" or "value_base64"`, i+1)
		}
		r, err := m.Record()
		if r.Delay = time.Duration(m.DelayMs) * time.Millisecond; err == nil {
			err = r.Validate()
		}
		if err != nil {
			return nil, invalid("message %d: %v", i+1, err)
		}
		records[i] = r
	}
	return records, nil
}

func publish(ctx context.Context, c *client.Client, in *publishInput) (result publishResult, err error) {
	records, err := in.records()
	if err != nil {
		return result, err
	}
	var opts client.ProducerOptions
	partition := in.Body.Partition
	if partition != nil {
		opts.Route = func([]byte, uint16) uint16 { return *partition }
	}
	p, err := c.NewProducer(ctx, in.Topic, opts)
	if err != nil {
		return result, err
	}
	if n := p.Topic().Partitions; partition != nil && *partition >= n {
		return result, fmt.Errorf("partition %d is outside 0..%d: %w", *partition, n-1, protocol.CodeUnknownPartition)
	}
	futures := make([]*client.Future, len(records))
	for i, r := range records {
		futures[i] = p.SendAsync(ctx, r)
	}
	for i, f := range futures {
		r, err := f.Wait(ctx)
		if err != nil {
			return result, fmt.Errorf("%d of %d messages are stored, and the rest may or may not be: %w", i, len(records), err)
		}
		result.Messages = append(result.Messages, position{r.Partition, r.Sequence})
	}
	return result, nil
}
