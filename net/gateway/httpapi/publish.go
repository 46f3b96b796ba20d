package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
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

type publishInput struct {
	TopicPath
	DedupMs int  `query:"dedup_ms" minimum:"1000" maximum:"604800000"`
	Murmur2 bool `query:"murmur2" doc:"Choose each key's partition as Kafka's Java client does"`
	Body    publishRequest
}

type publishResult struct {
	Messages []position `json:"messages"`
	Warnings []string   `json:"warnings,omitempty" doc:"About fields that were ignored; the messages are stored all the same"`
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

func (a *API) publish(ctx context.Context, in *publishInput) (result publishResult, err error) {
	records, warnings, err := in.records()
	if err != nil {
		return result, err
	}
	result.Warnings = warnings
	opts := storeOptions{Partition: in.Body.Partition, Murmur2: in.Murmur2, DedupMs: in.DedupMs}
	result.Messages, err = a.store(ctx, in.Topic, records, opts)
	return result, err
}
