package main

import (
	"context"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/protocol"
)

// checkKeyOrder refuses an extension that would let messages overtake the backlog of an ordered group. Only Kafka
// producers move their keys to an added share, so it concerns only the topics that Kafka clients see.
func (s session) checkKeyOrder(ctx context.Context, e extension) error {
	if e.force {
		return nil
	}
	r, err := control.Read(ctx, s.store)
	if err != nil {
		return err
	}
	for _, name := range groupsWithMovingKeys(r, e) {
		g := r.Groups[name]
		if g.Health == control.Down {
			continue
		}
		err := s.inGroup(ctx, g, func(conn control.Conn) error { return refuseOrderedBacklog(ctx, conn, e.topic) })
		if err != nil {
			return err
		}
	}
	return nil
}

// groupsWithMovingKeys returns the replica groups from which the extension would take keys of Kafka producers.
func groupsWithMovingKeys(r *control.Registry, e extension) (names []string) {
	t := r.Topics[e.topic]
	if _, extended := t.Share(e.group); extended || r.Kafka.Home() == nil {
		return nil
	}
	switch {
	case t.Route == nil && e.adopt:
		return []string{r.Kafka.Home().Group}
	case t.Route != nil && r.Kafka.Serves(&t.Route.TopicRoute):
		for _, share := range t.Shares() {
			names = append(names, share.Group)
		}
	}
	return names
}

func refuseOrderedBacklog(ctx context.Context, conn control.Conn, topic string) error {
	report, err := spread.Ask(ctx, conn.Client, protocol.Stats{Topic: topic})
	if err != nil {
		return err
	}
	for _, g := range report.Groups {
		if g.Settings != nil && g.Settings.Ordered && g.Lag > 0 {
			return exit.Refusedf("topic %q was not extended: the ordered group %q has unfinished messages, which "+
				"later ones from Kafka producers would overtake; stop those producers and wait until the group has "+
				"finished, or add --force if none of them sets keys", topic, g.Group)
		}
	}
	return nil
}
