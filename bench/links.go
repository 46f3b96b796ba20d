package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/client"
)

// linkShards is the number of shards that these rows compare with one.
const linkShards = 4

func linkTitle(k linkKind) string {
	switch k {
	case limitEach:
		return "limit per connection"
	case limitTotal:
		return "limit in total"
	default:
		return "loopback"
	}
}

// linkRounds is higher on loopback, where the machine's varying speed sets the figures.
func linkRounds(k linkKind) int {
	if k.isShaped() {
		return leastPairs
	}
	return 2 * leastPairs
}

// linkRows returns the rows that compare four shards with one on three nodes. Rows that share brokers are adjacent.
func linkRows() (rows []*row) {
	add := func(kind linkKind, r row) {
		r.name = fmt.Sprintf("links-%s-%s", r.name, kind)
		r.title += ", " + linkTitle(kind)
		r.systems = []string{shardsPrefix + "1", releaseShardsPrefix + "1", shardsPrefix + "4"}
		if !kind.isShaped() { // over slow links, the turns of a base with one connection for four shards take too long
			r.systems = append(r.systems, releaseShardsPrefix+"4")
		}
		r.links, r.nodes, r.sets, r.extra = kind, 3, []string{linksSet}, true
		r.defaultRounds = linkRounds(kind)
		rows = append(rows, &r)
	}
	fullSpeed := row{name: "rate", title: "1 KiB", job: load.Job{Kind: load.Publish}, partitions: linkShards,
		turnLength: time.Second}
	for _, kind := range []linkKind{limitEach, limitTotal} {
		add(kind, fullSpeed)
		add(kind, row{name: "quiet", title: "Quiet topic", job: quietJob, trial: besideBusyShard, partitions: 1,
			turnLength: neighborTurn, figures: quietFigures(figure{"bulk MB/s", value(bulkWriteKey), higher})})
	}
	add(loopback, fullSpeed)
	add(loopback, row{name: "delivery", title: "1,000/s", job: load.Job{Kind: load.Deliver, Rate: 1000},
		partitions: linkShards, turnLength: time.Second})
	return rows
}

// besideBusyShard runs the row's job while four producers fill a topic of one partition. They start before the job's
// lead-in, because a shard limits bulk only once it has seen a quiet topic beside it, and a slow link takes long to
// send what was accepted until then.
func besideBusyShard(ctx context.Context, e *entrant, s *Sample) error {
	const producers = 4
	addr := e.host.addr
	return e.withJob(ctx, func(quiet load.Job) error {
		return e.withJob(ctx, func(bulk load.Job) error {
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
			err = e.measureTimedPart(ctx, s, quiet)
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
