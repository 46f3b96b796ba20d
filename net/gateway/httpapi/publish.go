package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

// maxWarnings bounds the warnings in one response.
const maxWarnings = 10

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

// PublishTarget is the input that both forms of a publish have.
type PublishTarget struct {
	TopicPath
	DedupMs int  `query:"dedup_ms" minimum:"1000" maximum:"604800000"`
	Murmur2 bool `query:"murmur2" doc:"Choose each key's partition as Kafka's Java client does"`
}

type publishInput struct {
	PublishTarget
	// Body is nil if parsePublication has decoded it.
	Body *publishRequest
}

type publishResult struct {
	Messages []position `json:"messages"`
	Warnings []string   `json:"warnings,omitempty" doc:"About fields that were ignored; the messages are stored all the same"`
}

// decode converts a request that parsePublication has left to huma.
func (in *publishRequest) decode() (*publication, error) {
	if in == nil {
		return nil, problem(http.StatusBadRequest, "request body is required")
	}
	out := &publication{partition: in.Partition}
	for i, text := range in.Messages {
		m, err := msgjson.Decode(text.RawMessage)
		if err == nil {
			err = m.Validate()
		}
		if errors.Is(err, msgjson.ErrNoValue) {
			return nil, invalid("message %d %v", i+1, err)
		} else if err != nil {
			return nil, invalid("message %d: %v", i+1, err)
		}
		out.messages = append(out.messages, m)
	}
	return out, nil
}

// records returns what to store. It warns once about each ignored field.
func (p *publication) records() (records []client.Record, warnings []string) {
	var warned []string
	records = make([]client.Record, len(p.messages))
	for i, m := range p.messages {
		for _, name := range m.Ignored {
			if len(warned) < maxWarnings && !slices.Contains(warned, name) {
				warned = append(warned, name)
				warnings = append(warnings, fmt.Sprintf("message %d: the field %q of an export is ignored", i+1, name))
			}
		}
		records[i] = m.Record
	}
	return records, warnings
}

func (a *API) publish(ctx context.Context, in *publishInput) (result publishResult, err error) {
	request := chargesOf(ctx).body.publication
	if request == nil {
		if request, err = in.Body.decode(); err != nil {
			return result, err
		}
	}
	records, warnings := request.records()
	result, err = a.storeBody(ctx, &in.PublishTarget, request.partition, records)
	result.Warnings = warnings
	return result, err
}

// storeBody stores records that refer to the request's body.
func (a *API) storeBody(ctx context.Context, to *PublishTarget, partition *uint16, records []client.Record,
) (result publishResult, err error) {
	opts := storeOptions{Partition: partition, Murmur2: to.Murmur2, DedupMs: to.DedupMs}
	result.Messages, err = a.store(ctx, to.Topic, records, opts)
	if err == nil {
		chargesOf(ctx).body.recycle()
	}
	return result, err
}
