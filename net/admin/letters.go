package admin

import (
	"context"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// letterSources reports which topics a consumer group reads. It ignores grants: a hidden topic must not pass for one that is not read.
func letterSources(ctx context.Context, src Source, placement port.RouteView, group string) (*stat.LetterSources, error) {
	snap, err := src.Snapshot(ctx, coord.Query{Groups: true, Group: group})
	if err != nil {
		return nil, err
	}
	var plain, letters bool
	read := map[string]bool{}
	for _, g := range snap.Groups() {
		read[g.Topic] = true
		plain, letters = plain || !placement.Spans(g.Topic), letters || isLetterTopic(g.Topic)
	}
	sources := &stat.LetterSources{Plain: plain && !letters, Held: map[string][]uint64{}}
	for _, r := range placement.Routes {
		for _, s := range r.Shares {
			sources.Held[s.Group] = append(sources.Held[s.Group], r.ID)
		}
		switch {
		case read[r.Topic]:
			sources.Read = append(sources.Read, r.ID)
		case r.Local >= 0 && r.FirstPartition(r.Local) < int(r.KeyPartitions):
			sources.Unread = append(sources.Unread, r.ID)
		}
	}
	return sources, nil
}
