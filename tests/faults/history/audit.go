package history

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// auditor reads the state of the brokers, with the working tree's Go client.
type auditor struct {
	plan  *Plan
	site  *deployment
	admin *admin
	rec   *recorder
}

// status is what the leaders report.
type status struct {
	views []check.View
	// unfinished counts the messages of each group that are neither acknowledged nor given up.
	unfinished map[string]uint64
	// missing are the groups that a replica group lacks.
	missing []string
	// last is each partition's last sequence.
	last map[int]uint64
}

func (s *status) addViews(source, group string, values map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		setting := check.Setting{Group: group, Name: name}
		s.views = append(s.views, check.View{Setting: setting, Source: source, Value: values[name]})
	}
}

func (a *auditor) status(ctx context.Context) (*status, error) {
	s := &status{unfinished: map[string]uint64{}, last: map[int]uint64{}}
	for _, g := range a.site.groups {
		if err := a.addShare(s, g); err != nil {
			return nil, err
		}
	}
	if a.plan.spread() && a.plan.kafkaHome == nil {
		return s, nil
	}
	settings, err := a.admin.kafkaSettings(ctx)
	if err != nil {
		return nil, err
	}
	s.addViews("Kafka's DescribeConfigs", "", settings)
	if err := a.noteOpenTransactions(ctx, s); err != nil {
		return nil, err
	}
	if err := a.lowerEndsToVisible(ctx, s); err != nil {
		return nil, err
	}
	for _, g := range filter(a.plan.groups, func(g *groupPlan) bool { return g.kind == offsetGroup }) {
		offsets, err := a.admin.committed(ctx, g.name)
		if err != nil {
			return nil, err
		}
		for partition, last := range s.last {
			s.unfinished[g.name] += last - min(offsets[partition], last)
		}
	}
	return s, nil
}

func leaderStats(g *replicaGroup, report *stat.Report) error {
	if err := g.probe(); err != nil {
		return err
	}
	return g.Nodes[g.lastLeader()].Daemon().FetchJSON("/stats?leader=required&topic="+topic, report)
}

func (a *auditor) addShare(s *status, g *replicaGroup) error {
	var report stat.Report
	if err := leaderStats(g, &report); err != nil {
		return err
	}
	for _, t := range report.Topics {
		s.addViews(g.Name, "", topicSettings(&t))
		first := 0
		if t.Spread != nil {
			first = t.Spread.FirstPartition
		}
		for _, p := range t.PartitionStats {
			if p.FirstSeq > 0 && p.FirstSeq <= p.LastSeq { // nobody commits in an empty partition
				s.last[first+p.Partition] = p.LastSeq
			}
		}
	}
	for _, planned := range filter(a.plan.groups, (*groupPlan).native) {
		i := slices.IndexFunc(report.Groups, func(g stat.Group) bool {
			return g.Group == planned.name && g.Settings != nil
		})
		if i < 0 {
			s.missing = append(s.missing, fmt.Sprintf("%s lacks %s", g.Name, planned.name))
			continue
		}
		group := report.Groups[i]
		s.addViews(g.Name, planned.name, groupSettings(group.Settings))
		s.unfinished[planned.name] += max(group.InFlight+group.Waiting, min(group.Lag, 1))
	}
	return nil
}

func (a *auditor) dial(ctx context.Context) (*client.Client, error) {
	return a.site.dial(ctx, a.site.groups[0].Addrs(), client.WithLogger(nil),
		client.WithReadPreference(client.ReadLeader), client.WithBackoff(pollPause, time.Second))
}

func (a *auditor) pendingTransactions(ctx context.Context) (n int, err error) {
	if a.plan.checkers() == nil {
		return 0, nil
	}
	c, err := a.dial(ctx)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	for _, err := range c.PendingTxs(ctx, client.TxFilter{Topic: topic}) {
		if n++; err != nil {
			return 0, err
		}
	}
	return n, nil
}

// read returns the dead letters and the log.
func (a *auditor) read(ctx context.Context) (final check.Final, err error) {
	c, err := a.dial(ctx)
	if err != nil {
		return final, err
	}
	defer c.Close()
	for _, g := range filter(a.plan.groups, func(g *groupPlan) bool { return g.kind != offsetGroup }) {
		letters, err := a.readLetters(ctx, c, g.name)
		if err != nil {
			return final, err
		}
		final.Letters = append(final.Letters, letters...)
	}
	final.Removed, err = readAll(ctx, c, topic, withCopies, func(m client.StoredMessage) error {
		final.Log = append(final.Log, a.entryOf(m))
		return nil
	})
	final.Read = a.rec.now()
	return final, err
}

// noteLetters counts the dead letters of a group. Any later redrive must find those that it has read.
func (a *auditor) noteLetters(ctx context.Context, group string) (int, error) {
	c, err := a.dial(ctx)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	letters, err := a.readLetters(ctx, c, group)
	return len(letters), err
}

func (a *auditor) readLetters(ctx context.Context, c *client.Client, group string) (letters []check.Letter, err error) {
	_, err = readAll(ctx, c, client.DeadLetterTopic(group), withoutCopies, func(m client.StoredMessage) error {
		var e deadletter.Envelope
		value, err := e.Decode(m.Value)
		if err == nil {
			letters = append(letters, a.rec.sawLetter(check.Letter{
				Content: contentOf(m.Key, value, m.Properties), Group: group, Reason: e.Reason.String(),
				Sequence: e.Sequence, Attempts: int(e.Attempts), Written: m.StoredAt.Sub(a.rec.start),
				Partition: int(e.Partition),
			}))
		}
		return err
	})
	return letters, when(!errors.Is(err, client.ErrUnknownTopic), err)
}

// readAll reads a topic to its end, and returns how many messages each partition has lost to retention.
func readAll(
	ctx context.Context, c *client.Client, name string, view logView, each func(client.StoredMessage) error,
) (removed map[int]uint64, err error) {
	r, err := c.NewReader(ctx, name, client.ReaderOptions{StopAtEnd: true, GroupCopies: view == withCopies})
	if err != nil {
		return nil, err
	}
	defer r.Close()
	removed = map[int]uint64{}
	for _, p := range r.Ranges() {
		removed[int(p.Partition)] = max(p.Start, 1) - 1
	}
	for err == nil {
		var m client.StoredMessage
		if m, err = r.Next(ctx); err == nil {
			err = each(m)
		}
	}
	return removed, when(!errors.Is(err, io.EOF), err)
}

func (a *auditor) entryOf(m client.StoredMessage) check.Entry {
	group, _ := m.Properties.Header(batch.GroupHeader)
	return check.Entry{
		Content:    contentOf(m.Key, m.Value, m.Properties),
		At:         check.Position{Partition: int(m.Partition), Sequence: m.Sequence},
		RedrivenTo: when(m.Redriven, string(group)),
		Stored:     m.StoredAt.Sub(a.rec.start),
	}
}

func contentOf(key, value []byte, p client.Properties) check.Content {
	header, _ := p.Header("h")
	return check.Content{Key: string(key), Header: string(header), Value: string(value)}
}

// checkSums requires every group's counters to add up on its leader.
func (a *auditor) checkSums() error {
	for _, g := range a.site.groups {
		if err := g.probe(); err != nil {
			return err
		}
		if _, err := g.Nodes[g.lastLeader()].Daemon().CheckSums(); err != nil {
			return err
		}
	}
	return nil
}
