package httpapi

import (
	"context"
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord"
)

type kafkaGroupList struct {
	Groups []kafkaGroup `json:"groups" doc:"One element for each group and topic"`
	Total  int          `json:"total"`
	View
}

type kafkaGroup struct {
	Group       string `json:"group"`
	Topic       string `json:"topic"`
	State       string `json:"state"`
	MemberCount int    `json:"member_count"`
	Lag         uint64 `json:"lag" doc:"Messages after the committed offsets"`
}

func (a *API) listKafkaGroups(ctx context.Context, in *listGroupsInput) (kafkaGroupList, error) {
	noNativeGroups := &coord.Filter{Keep: func(_, _ string) bool { return false }}
	snap, err := a.snapshot(ctx, coord.Query{Groups: true, Topic: in.Topic, Filter: noNativeGroups})
	if err != nil {
		return kafkaGroupList{}, err
	}
	all := []kafkaGroup{}
	for _, g := range snap.Kafka {
		for _, t := range g.Topics {
			if callerOf(ctx).sees(t.Topic, g.Group) && (strings.Contains(g.Group, in.Contains) || strings.Contains(t.Topic, in.Contains)) {
				lag, _ := t.Lag()
				all = append(all, kafkaGroup{g.Group, t.Topic, g.State, len(g.Members), lag})
			}
		}
	}
	return kafkaGroupList{page(all, in.Paging), len(all), View{stale(snap)}}, nil
}
