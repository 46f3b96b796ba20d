package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/shapedlink"
)

// linkKind says what connects the nodes in one of LinkRows. It ends the row's name.
type linkKind string

const (
	limitEach  linkKind = "each"
	limitTotal linkKind = "total"
	loopback   linkKind = "loopback"
)

const (
	// linkBytesPerSecond is so low that two CPUs can serve linkShards times as much on three nodes.
	linkBytesPerSecond = 10e6
	// linkShards is the number of shards that LinkRows compare with one.
	linkShards = 4
)

// isShaped reports whether the links have a delay and a limit.
func (k linkKind) isShaped() bool { return k == limitEach || k == limitTotal }

func (k linkKind) shape() shapedlink.Shape {
	return shapedlink.Shape{Delay: farRoundTrip / 2, BytesPerSecond: linkBytesPerSecond, PerConnection: k == limitEach}
}

func (k linkKind) title() string {
	switch k {
	case limitEach:
		return "limit per connection"
	case limitTotal:
		return "limit in total"
	default:
		return "loopback"
	}
}

// defaultRounds is higher on loopback, where the machine's varying speed sets the figures.
func (k linkKind) defaultRounds() int {
	if k.isShaped() {
		return leastPairs
	}
	return 2 * leastPairs
}

// linkRows returns the rows that compare four shards with one on three nodes. Rows that share brokers are adjacent.
func linkRows() (rows []*row) {
	add := func(kind linkKind, r row) {
		r.name = fmt.Sprintf("links-%s-%s", r.name, kind)
		r.title += ", " + kind.title()
		r.systems = []string{shardsPrefix + "1", releaseShardsPrefix + "1", shardsPrefix + "4"}
		if !kind.isShaped() { // over slow links, the turns of a base with one connection for four shards take too long
			r.systems = append(r.systems, releaseShardsPrefix+"4")
		}
		r.links, r.nodes, r.extra = kind, 3, true
		r.defaultRounds = kind.defaultRounds()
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

// LinkRows returns those of VersusRows that compare four shards with one on three nodes, over several kinds of links.
func LinkRows() []string { return rowNames(func(r *row) bool { return r.links != "" }) }

// withSmallJournals returns a broker's settings in LinkRows, where 30 journals exist at once, possibly on tmpfs.
func withSmallJournals(settings map[string]any) map[string]any {
	all := map[string]any{"journal_file_bytes": 16 << 20, "journal_max_files": 8}
	maps.Copy(all, settings)
	return all
}

// besideBusyShard runs the row's job while four producers fill a topic of one partition. They start before the job's
// lead-in, because a shard limits bulk only once it has seen a quiet topic beside it, and a slow link takes long to
// send what was accepted until then.
func besideBusyShard(ctx context.Context, e *entrant, s *Sample) error {
	addr, busy := e.host.mortard.addr, neighbors{producers: 4}
	return e.withJob(ctx, func(quiet load.Job) error {
		return e.withJob(ctx, func(bulk load.Job) error {
			if err := checkShardsDiffer(ctx, addr, quiet.Topic, bulk.Topic); err != nil {
				return err
			}
			clients, err := openBulk(ctx, slices.Repeat([]bulkSpec{{Addr: addr, Topic: bulk.Topic}}, busy.producers))
			if err != nil {
				return err
			}
			defer clients.stop()
			if err := saturate(clients, 0); err != nil {
				return err
			}
			quiet.Meter = func(timed func() error) error { return busy.meterBulk(clients, s, timed) }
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
