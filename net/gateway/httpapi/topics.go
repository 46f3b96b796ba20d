package httpapi

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi/internal/monitor"
	"github.com/mortarmq/mortarmq/protocol"
)

type topicList struct {
	Topics []topicState `json:"topics"`
	Total  int          `json:"total"`
	View
	Coverage
}

type topicState struct {
	stat.Topic
	Stored uint64 `json:"stored" doc:"Sequences that retention has not removed, including those of compacted and aborted messages"`

	PublishRate *float64 `json:"published_per_s,omitempty" doc:"In a list: from the newest sample of /history, if it covers the topic"`
}

type listTopicsInput struct {
	Paging
	Sort string `query:"sort" enum:"name,disk_bytes,messages" default:"name" doc:"A figure sorts largest first, as of the last 1 to 10 s"`
}

func (a *API) listTopics(ctx context.Context, in *listTopicsInput) (topicList, error) {
	p, err := a.snapshotPage(ctx, coord.Query{Topics: true}, in.Paging, order(in.Sort))
	if err != nil {
		return topicList{}, err
	}
	list := topicList{Topics: []topicState{}, Total: p.total, View: p.View, Coverage: p.Coverage}
	for _, t := range p.topics {
		state := stateOf(callerOf(ctx), t)
		state.PartitionStats = nil
		if f, ok := a.monitor.Latest(monitor.Selection{Name: monitor.Name{Topic: t.Name}}); ok && t.Placement == nil {
			state.PublishRate = new(rounded(f.Published))
		}
		list.Topics = append(list.Topics, state)
	}
	return list, nil
}

func stateOf(who *caller, t stat.Topic) topicState {
	state := topicState{Topic: t.WithVisibleGroups(who.sees)}
	for _, p := range t.PartitionStats {
		state.Stored += p.Stored()
	}
	return state
}

func (a *API) getTopic(ctx context.Context, in *TopicPath) (topicState, error) {
	snap, err := a.snapshot(ctx, coord.Query{Topics: true, Topic: in.Topic})
	if err != nil {
		return topicState{}, err
	}
	whole, err := a.whole(ctx, snap, in.Topic, "")
	if err != nil {
		return topicState{}, err
	}
	if !snap.Placement.Spans(in.Topic) {
		whole.topics = snap.Topics()
	}
	for _, t := range whole.topics {
		if t.State != "deleting" {
			return stateOf(callerOf(ctx), t), nil
		}
	}
	return topicState{}, whole.missing(fmt.Errorf("there is no topic %q: %w", in.Topic, protocol.CodeUnknownTopic))
}

type newTopic struct {
	Partitions uint16          `json:"partitions,omitempty" maximum:"65534"`
	Settings   json.RawMessage `json:"settings,omitempty"`
}

type createTopicInput struct {
	TopicPath
	Body *newTopic
}

// maxSettingsBytes is what the client protocol can carry.
const maxSettingsBytes = 65535

func checkSettings(settings json.RawMessage) error {
	if len(settings) > maxSettingsBytes {
		return invalid("the settings have %d bytes; the limit is %d", len(settings), maxSettingsBytes)
	}
	return nil
}

func createTopic(ctx context.Context, c *client.Client, in *createTopicInput) (Outcome, error) {
	var opts client.DeclareOptions
	if in.Body != nil {
		opts = client.DeclareOptions{Partitions: in.Body.Partitions, Settings: in.Body.Settings}
	}
	if err := checkSettings(opts.Settings); err != nil {
		return Outcome{}, err
	}
	t, err := c.Declare(ctx, in.Topic, opts)
	return created(t.Created), err
}

type settingsPatch struct {
	Settings json.RawMessage `json:"settings"`
}

type updateTopicInput struct {
	TopicPath
	Body settingsPatch
}

func updateTopic(ctx context.Context, c *client.Client, in *updateTopicInput) (Outcome, error) {
	if err := checkSettings(in.Body.Settings); err != nil {
		return Outcome{}, err
	}
	return Outcome{"updated"}, c.UpdateTopic(ctx, in.Topic, in.Body.Settings)
}

func deleteTopic(ctx context.Context, c *client.Client, in *TopicPath) (Outcome, error) {
	if _, err := c.Lookup(ctx, in.Topic); err != nil {
		return Outcome{}, err
	}
	return Outcome{"deleted"}, c.DeleteTopic(ctx, in.Topic)
}
