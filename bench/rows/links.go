package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/client"
)

// linkShards is the number of shards that these rows compare with one.
const linkShards = 4

func linkTitle(k host.LinkKind) string {
	switch k {
	case host.LimitEach:
		return "limit per connection"
	case host.LimitTotal:
		return "limit in total"
	default:
		return "loopback"
	}
}

// linkRounds is higher on loopback, where the machine's varying speed sets the figures.
func linkRounds(k host.LinkKind) int {
	if k.IsShaped() {
		return LeastPairs
	}
	return 2 * LeastPairs
}

// linkRows returns the rows that compare four shards with one on three nodes. Rows that share brokers are adjacent.
func linkRows() (rows []*Row) {
	add := func(kind host.LinkKind, r Row) {
		r.Name = fmt.Sprintf("links-%s-%s", r.Name, kind)
		r.Title += ", " + linkTitle(kind)
		r.Systems = []string{systems.ShardsPrefix + "1", systems.BaseShardsPrefix + "1", systems.ShardsPrefix + "4"}
		if !kind.IsShaped() { // over slow links, the turns of a base with one connection for four shards take too long
			r.Systems = append(r.Systems, systems.BaseShardsPrefix+"4")
		}
		r.links, r.Nodes, r.sets, r.Extra = kind, 3, []string{LinksSet}, true
		r.DefaultRounds = linkRounds(kind)
		rows = append(rows, &r)
	}
	fullSpeed := Row{Name: "rate", Title: "1 KiB", Job: load.Job{Kind: load.Publish}, Partitions: linkShards,
		TurnLength: time.Second}
	for _, kind := range []host.LinkKind{host.LimitEach, host.LimitTotal} {
		add(kind, fullSpeed)
		add(kind, Row{Name: "quiet", Title: "Quiet topic", Job: QuietJob, Trial: besideBusyShard, Partitions: 1,
			TurnLength: NeighborTurn, Figures: quietFigures(Figure{"bulk MB/s", results.Value(BulkWriteKey), Higher})})
	}
	add(host.Loopback, fullSpeed)
	add(host.Loopback, Row{Name: "delivery", Title: "1,000/s", Job: load.Job{Kind: load.Deliver, Rate: 1000},
		Partitions: linkShards, TurnLength: time.Second})
	return rows
}

// besideBusyShard runs the row's job while four producers fill a topic of one partition. They start before the job's
// lead-in, because a shard limits bulk only once it has seen a quiet topic beside it, and a slow link takes long to
// send what was accepted until then.
func besideBusyShard(ctx context.Context, e *Entrant, s *results.Sample) error {
	const producers = 4
	addr := e.Server.Addr
	return e.WithJob(ctx, func(quiet load.Job) error {
		return e.WithJob(ctx, func(bulk load.Job) error {
			if err := checkShardsDiffer(ctx, addr, quiet.Topic, bulk.Topic); err != nil {
				return err
			}
			clients, err := openBulk(ctx, slices.Repeat([]bulkSpec{{Addr: addr, Topic: bulk.Topic}}, producers))
			if err != nil {
				return err
			}
			defer clients.stop()
			if err := saturate(clients, 0); err != nil {
				return err
			}
			quiet.Meter = func(timed func() error) error { return meterBulk(clients, s, timed) }
			err = e.MeasureTimedPart(ctx, s, quiet)
			s.CPUSecondsPerMillion = 0 // most of it belongs to the bulk topic
			return err
		})
	})
}

// checkShardsDiffer returns an error if two topics of one partition would share one of linkShards. Such a topic's shard
// is its id modulo their number.
func checkShardsDiffer(ctx context.Context, addr string, a, b load.Topic) error {
	c, err := client.Dial(ctx, addr)
	if err != nil {
		return err
	}
	defer c.Close()
	first, firstErr := c.Declare(ctx, a.Name, client.DeclareOptions{Partitions: 1})
	second, secondErr := c.Declare(ctx, b.Name, client.DeclareOptions{Partitions: 1})
	if err := errors.Join(firstErr, secondErr); err != nil {
		return err
	}
	if first.ID%linkShards == second.ID%linkShards {
		return fmt.Errorf("topics %d and %d share a shard", first.ID, second.ID)
	}
	return nil
}
