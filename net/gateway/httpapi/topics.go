package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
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
	OpenLetters *uint64  `json:"open_dead_letters,omitempty" doc:"In a dead-letter topic: the messages that have not been redriven"`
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
	return list, a.addOpenLetters(ctx, list.Topics)
}

// addOpenLetters sets OpenLetters in the dead-letter topics of a list.
func (a *API) addOpenLetters(ctx context.Context, topics []topicState) error {
	byName := map[string]*topicState{}
	for i := range topics {
		if t := &topics[i]; strings.HasPrefix(t.Name, protocol.DLQPrefix) {
			byName[t.Name], t.OpenLetters = t, new(t.Stored)
		}
	}
	if len(byName) == 0 {
		return nil
	}
	q := coord.Query{Groups: true, Group: protocol.RedriveGroup}
	if len(topics) == 1 {
		q.Topic = topics[0].Name
	}
	snap, err := a.snapshot(ctx, q)
	if err != nil {
		return err
	}
	spread, err := a.whole(ctx, snap, q)
	local := slices.DeleteFunc(snap.Groups(), func(g stat.Group) bool { return snap.Placement.Spans(g.Topic) })
	for _, g := range append(local, spread.groups...) {
		if t := byName[g.Topic]; t != nil {
			*t.OpenLetters = min(t.Stored, g.InFlight+g.Waiting)
		}
	}
	return err
}

func stateOf(who *caller, t stat.Topic) topicState {
	state := topicState{Topic: t.WithVisibleGroups(who.Sees)}
	for _, p := range t.PartitionStats {
		state.Stored += p.Stored()
	}
	return state
}

func (a *API) getTopic(ctx context.Context, in *TopicPath) (topicState, error) {
	found, err := a.lookUp(ctx, coord.Query{Topics: true, Topic: in.Topic})
	if err != nil {
		return topicState{}, err
	}
	for _, t := range found.topics {
		if t.State != "deleting" {
			state := []topicState{stateOf(callerOf(ctx), t)}
			err := a.addOpenLetters(ctx, state)
			return state[0], err
		}
	}
	return topicState{}, found.missing(fmt.Errorf("there is no topic %q: %w", in.Topic, protocol.CodeUnknownTopic))
}

type newTopic struct {
	Partitions uint16          `json:"partitions,omitempty" maximum:"65534"`
	Settings   json.RawMessage `json:"settings,omitempty"`
}

func createTopic(ctx context.Context, c *client.Client, in *topicInput[*newTopic]) (Outcome, error) {
	body := cmp.Or(in.Body, &newTopic{})
	t, err := c.Declare(ctx, in.Topic, client.DeclareOptions{Partitions: body.Partitions, Settings: body.Settings})
	return created(t.Created), err
}

type topicPatch struct {
	Settings json.RawMessage `json:"settings"`
}

type updateTopicInput struct {
	TopicPath
	DryRunQuery
	Body topicPatch
}

func (a *API) updateTopic(ctx context.Context, c *client.Client, in *updateTopicInput) (Outcome, error) {
	if !in.DryRun {
		return Outcome{Result: "updated"}, c.UpdateTopic(ctx, in.Topic, in.Body.Settings)
	}
	e, err := c.PreviewUpdateTopic(ctx, in.Topic, in.Body.Settings)
	return dryRunResult(describeRemoval(ctx, c, preview.Retention, in.Topic, &e, err))
}
