package dlq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// Store is a dead-letter topic in one replica group, at one moment.
type Store struct {
	Topic string
	// ReplicaGroup is empty unless some topic is spread.
	ReplicaGroup string
	// Client reaches the topic in that replica group alone.
	Client *client.Client
	// First and Last are the sequences that it has, 0 if none. Open counts the dead letters that have not been
	// redriven.
	First, Last, Open uint64
	// Progress is that of RedriveGroup. It is zero before the first redrive.
	Progress stat.GroupPartition

	remote          bool
	firstPartitions map[uint16]int
}

// Query asks for what NewStore needs.
func Query(topic string) protocol.Stats {
	return protocol.Stats{Topic: topic, Group: protocol.RedriveGroup, Unsettled: true}
}

// NewStore reads a Store from one replica group's response to Query.
func NewStore(c *client.Client, topic string, r *stat.Report) *Store {
	s := &Store{Topic: topic, Client: c, firstPartitions: r.FirstPartitions}
	for _, t := range r.Topics {
		if t.State == "active" && len(t.PartitionStats) == 1 && t.PartitionStats[0].Stored() > 0 {
			p := t.PartitionStats[0]
			s.First, s.Last, s.Open = p.FirstSeq, p.LastSeq, p.Stored()
		}
	}
	for _, g := range r.Groups {
		if g.State != "deleting" && len(g.Partitions) == 1 {
			s.Open, s.Progress = min(s.Open, g.InFlight+g.Waiting), g.Partitions[0]
		}
	}
	return s
}

// fetchStore asks c's own replica group for the current state of a dead-letter topic.
func fetchStore(ctx context.Context, c *client.Client, topic string) (*Store, error) {
	report, err := spread.Ask(ctx, c, Query(topic))
	if err != nil {
		return nil, err
	}
	return NewStore(c, topic, report), nil
}

// Stores are the parts of a dead-letter topic, in the order of client.DeadLetterShares.
type Stores struct {
	List []*Store
	// Unreachable and Skipped name the replica groups that are missing from List. Those in Skipped hold none of the topics concerned.
	Unreachable, Skipped []stat.Unreachable
}

// SpreadStores reads the Stores from the responses to Query. If only is not empty, it selects one replica group. If
// source is not empty, only the dead letters of that topic are wanted.
func SpreadStores(ctx context.Context, c *client.Client, topic string, all *spread.Collection, only, source string) (out Stores, err error) {
	homeSuffices := source != "" && len(all.Unreachable()) > 0 && isPlain(ctx, c, source)
	var names []string
	for _, p := range all.Parts {
		names = append(names, p.ReplicaGroup)
		switch {
		case only != "" && only != p.ReplicaGroup:
		case p.Err != nil && only == "" && (p.Unrelated || homeSuffices):
			out.Skipped = append(out.Skipped, stat.Unreachable{ReplicaGroup: p.ReplicaGroup, Error: p.Err.Error()})
		case p.Err != nil:
			out.Unreachable = append(out.Unreachable, stat.Unreachable{ReplicaGroup: p.ReplicaGroup, Error: p.Err.Error()})
		default:
			s := NewStore(p.Client, topic, p.Report)
			s.ReplicaGroup, s.remote = p.ReplicaGroup, !p.Home
			if s.Client == nil {
				s.Client, err = localClient(ctx, c, topic)
				if err != nil {
					return out, err
				}
			}
			out.List = append(out.List, s)
		}
	}
	if only != "" && !slices.Contains(names, only) {
		return out, Refusal(fmt.Sprintf("there is no replica group %q: use one of %s", only, strings.Join(names, ", ")))
	}
	return out, nil
}

// isPlain reports whether a topic is known to be a plain one of c's own replica group.
func isPlain(ctx context.Context, c *client.Client, topic string) bool {
	t, err := c.Lookup(ctx, topic)
	return err == nil && t.ID != 0 && !strings.HasPrefix(topic, protocol.DLQPrefix) // a spread topic has no id
}

// localClient returns a client that sees only c's own replica group, which holds no share.
func localClient(ctx context.Context, c *client.Client, topic string) (*client.Client, error) {
	shares, err := c.DeadLetterShares(ctx, topic)
	if i := slices.IndexFunc(shares, func(s client.Share) bool { return s.ClusterID == c.ClusterID() }); i >= 0 {
		return c.ShareClient(shares[i])
	}
	return c, err // no topic is active, so c sees nothing else
}

// CheckUnique fails unless a sequence names at most one dead letter. Each replica group numbers its own.
func (all Stores) CheckUnique(sequence uint64) error {
	var candidates []string
	for _, s := range all.List {
		if s.First <= sequence && sequence <= s.Last {
			candidates = append(candidates, s.ReplicaGroup)
		}
	}
	for _, u := range all.Unreachable {
		candidates = append(candidates, u.ReplicaGroup+" (unreachable)")
	}
	if sequence == 0 || len(candidates) < 2 {
		return nil
	}
	return Refusal(fmt.Sprintf("sequence %d is ambiguous: choose one of the replica groups %s", sequence, strings.Join(candidates, ", ")))
}

// Each visits the dead letters from a sequence on. timeout bounds the wait for each one. Unlike Read, it returns a
// visitor's Stop, so that a loop over Stores can end too.
func (s *Store) Each(ctx context.Context, from uint64, timeout time.Duration, visit func(*Letter) error) error {
	if s.Last < from {
		return nil
	}
	var stop error
	err := Read(ctx, s.Client, s.Topic, from, timeout, func(m client.StoredMessage) error {
		l, err := Decode(s.Topic, m)
		if err != nil {
			return err
		}
		s.place(l)
		l.Redriven = s.redriven(l.Sequence)
		stop = visit(l)
		return stop
	})
	if errors.Is(stop, Stop) {
		return Stop
	}
	return s.named(err)
}

// place tells l where it is among the replica groups.
func (s *Store) place(l *Letter) {
	first, inShare := s.firstPartitions[l.Envelope.TopicID]
	l.ReplicaGroup, l.Spread, l.firstPartition = s.ReplicaGroup, inShare || s.remote, uint16(first)
}

func (s *Store) redriven(seq uint64) bool {
	open := s.Progress.Unsettled
	i, _ := slices.BinarySearchFunc(open, seq, func(r stat.Range, seq uint64) int { return cmp.Compare(r.Last, seq) })
	return seq <= s.Progress.LastSeq && (i == len(open) || seq < open[i].First)
}

func (s *Store) named(err error) error {
	if err == nil || s.ReplicaGroup == "" {
		return err
	}
	return &client.ShareError{Group: s.ReplicaGroup, Err: err}
}

// RunEach is Run for one replica group after another. Limit counts for all of them together, and Backlog is not used.
func (d *Redrive) RunEach(ctx context.Context, stores []*Store) (sum Result, err error) {
	for _, s := range stores {
		one := *d
		one.Limit -= min(d.Limit, sum.Redriven+sum.Failed)
		if d.Limit > 0 && one.Limit == 0 {
			sum.Left += s.Open
			continue
		}
		one.Match = func(l *Letter) bool {
			s.place(l)
			return d.Match(l)
		}
		one.Backlog = func(ctx context.Context) (last, open uint64, err error) {
			ctx, cancel := context.WithTimeout(ctx, d.Timeout)
			defer cancel()
			now, err := fetchStore(ctx, s.Client, s.Topic)
			if err != nil {
				return 0, 0, err
			}
			return now.Last, now.Open, nil
		}
		r, err := one.runOn(ctx, s.Client)
		sum = Result{sum.Redriven + r.Redriven, sum.Left + r.Left, sum.Failed + r.Failed, sum.Unknown + r.Unknown, cmp.Or(sum.FirstFailure, r.FirstFailure)}
		if err != nil {
			return sum, s.named(err)
		}
	}
	return sum, nil
}

// runOn is Run with a client that stays open.
func (d *Redrive) runOn(ctx context.Context, c *client.Client) (Result, error) {
	last, open, err := d.Backlog(ctx)
	if err != nil || open == 0 {
		return Result{}, err
	}
	return d.newRun(c).redrive(ctx, last, open)
}
