package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/net/gateway"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxWarnings bounds the warnings in one response.
const maxWarnings = 10

// lastAttemptTime is how long before its deadline a refused publish stops retrying, so that its outcome is known.
const lastAttemptTime = time.Second

// newMessage keeps a message's text for msgjson.Decode.
type newMessage struct{ json.RawMessage }

// Schema describes the message in the OpenAPI document.
func (newMessage) Schema(r huma.Registry) *huma.Schema {
	return r.Schema(reflect.TypeFor[msgjson.NewMessage](), true, "")
}

type publishRequest struct {
	Messages  []newMessage `json:"messages" minItems:"1" maxItems:"1000" nullable:"false"`
	Partition *uint16      `json:"partition,omitempty" maximum:"65534"`
}

type publishInput struct {
	TopicPath
	DedupMs int  `query:"dedup_ms" minimum:"1000" maximum:"604800000"`
	Murmur2 bool `query:"murmur2" doc:"Choose each key's partition as Kafka's Java client does"`
	Body    publishRequest
}

// route returns nil unless the request names a partition.
func (in *publishInput) route() func(key []byte, partitions uint16) uint16 {
	if in.Body.Partition == nil {
		return nil
	}
	return func([]byte, uint16) uint16 { return *in.Body.Partition }
}

type publishResult struct {
	Messages []position `json:"messages"`
	Warnings []string   `json:"warnings,omitempty" doc:"About fields that were ignored; the messages are stored all the same"`
}

type position struct {
	Partition uint16 `json:"partition"`
	Sequence  uint64 `json:"sequence"`
	Duplicate *bool  `json:"duplicate,omitempty"`
}

// records converts every message before any is sent, so that an invalid one stores nothing. It warns once about each ignored field.
func (in *publishInput) records() (records []client.Record, warnings []string, err error) {
	var warned []string
	for i, text := range in.Body.Messages {
		m, err := msgjson.Decode(text.RawMessage)
		if err == nil {
			err = m.Validate()
		}
		if errors.Is(err, msgjson.ErrNoValue) {
			return nil, nil, invalid("message %d %v", i+1, err)
		} else if err != nil {
			return nil, nil, invalid("message %d: %v", i+1, err)
		}
		for _, name := range m.Ignored {
			if len(warned) < maxWarnings && !slices.Contains(warned, name) {
				warned = append(warned, name)
				warnings = append(warnings, fmt.Sprintf("message %d: the field %q of an export is ignored", i+1, name))
			}
		}
		records = append(records, m.Record)
	}
	return records, warnings, nil
}

func publish(ctx context.Context, c *client.Client, in *publishInput) (result publishResult, err error) {
	records, warnings, err := in.records()
	if err != nil {
		return result, err
	}
	result.Warnings = warnings
	if in.DedupMs != 0 {
		result.Messages, err = publishOnce(ctx, c, in, records)
		return result, err
	}
	opts := client.ProducerOptions{FailFast: true, Route: in.route(), Murmur2: in.Murmur2 && in.Body.Partition == nil}
	p, err := c.NewProducer(ctx, in.Topic, opts)
	if err != nil {
		return result, err
	}
	partition := in.Body.Partition
	if n := p.Topic().Partitions; partition != nil && *partition >= n {
		return result, fmt.Errorf("partition %d is outside 0..%d: %w", *partition, n-1, protocol.CodeUnknownPartition)
	}
	deadline, _ := ctx.Deadline()
	outcomes := chargesOf(ctx).memory.Publish(ctx, p, callerOf(ctx).User(), records, deadline.Add(-lastAttemptTime))
	if !slices.ContainsFunc(outcomes, func(o gateway.Outcome) bool { return !errors.Is(o.Err, client.ErrNotStored) }) {
		return result, outcomes[0].Err
	}
	for i, o := range outcomes {
		const partly = "%d of %d messages are stored, and the rest may or may not be"
		if errors.Is(o.Err, client.ErrNotStored) { // its own status would say that nothing is stored
			return result, problem(http.StatusGatewayTimeout, partly+": %v", i, len(records), o.Err)
		} else if o.Err != nil {
			return result, fmt.Errorf(partly+": %w", i, len(records), o.Err)
		}
		result.Messages = append(result.Messages, position{Partition: o.Partition, Sequence: o.Sequence})
	}
	return result, nil
}
