package previews

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// The stages of a test, as the time by which the broker's clock is ahead.
const (
	firstStage, secondStage, changeStage = 0, 2 * time.Hour, 4 * time.Hour
	lastStage                            = 30 * 24 * time.Hour
)

// A change previews itself, and returns the function that makes it.
type change func(x *trial, t *testing.T, b *broker) (client.Effect, func() error, error)

var changes = map[string]change{
	"earliest":     reset(func(*trial) client.ResetTarget { return client.Earliest() }, false),
	"latest":       reset(func(*trial) client.ResetTarget { return client.Latest() }, false),
	"time":         reset(someTime, false),
	"time-drop":    reset(someTime, true),
	"offset":       reset(someSequence, false),
	"offset-drop":  reset(someSequence, true),
	"purge":        purgeAll,
	"purge-before": purgeBefore,
	"delete-topic": deleteTopic,
	"delete-group": deleteGroup,
	"tags":         narrowTags,
	"age":          retain(`{"retention_ms":3600000}`),
	"older-age":    retain(`{"retention_ms":10800000}`),
	"age-unread":   retain(`{"retention_ms":10800000,"retention_unread":"delete"}`),
	"size":         retain(`{"retention_bytes":70000}`),
	"size-unread":  retain(`{"retention_bytes":70000,"retention_unread":"delete"}`),
}

// TestPreview_EqualsTheEffect gives each kind of change a topic with a random history. It judges a preview by two copies
// of the data, of which one is changed: what differs between their stored messages and their later deliveries is the
// effect.
func TestPreview_EqualsTheEffect(t *testing.T) {
	for seed := range uint64(3) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { runTrials(t, seed) })
	}
}

func runTrials(t *testing.T, seed uint64) {
	var trials []*trial
	for i, name := range slices.Sorted(maps.Keys(changes)) {
		h := history{rand.New(rand.NewPCG(seed, uint64(i))), name, (uint64(i)+seed)%3 == 0}
		trials = append(trials, &trial{history: h, predicted: map[string]client.GroupEffect{}})
	}
	stage := func(dir string, ahead time.Duration, step func(*trial, *testing.T, *broker)) {
		withBroker(t, dir, ahead, func(b *broker) {
			var wg sync.WaitGroup
			for _, x := range trials {
				wg.Go(func() { t.Run(x.topic, func(t *testing.T) { step(x, t, b) }) })
			}
			wg.Wait()
		})
		if t.Failed() {
			t.FailNow()
		}
	}
	changed, unchanged := t.TempDir(), t.TempDir()
	stage(changed, firstStage, func(x *trial, t *testing.T, b *broker) {
		x.create(t, b)
		x.extend(t, b)
	})
	stage(changed, secondStage, func(x *trial, t *testing.T, b *broker) {
		x.thin(t, b)
		x.extend(t, b)
		if x.topic == "age" || x.topic == "older-age" || x.topic == "size" { // or groups would hold nearly everything back
			x.advanceGroups(t, b, 20+x.Uint64N(20))
		}
	})
	check(t, os.CopyFS(unchanged, os.DirFS(changed)))
	stage(changed, changeStage, (*trial).previewAndChange)
	stage(unchanged, lastStage, func(x *trial, t *testing.T, b *broker) { x.deliveredWithout = x.drain(t, b) })
	stage(changed, lastStage, (*trial).checkDeliveries)
}

// trial is one change of one topic.
type trial struct {
	history
	predicted map[string]client.GroupEffect // by group
	// isDelayed has the messages that were stored before the change, and whether they were waiting for their delay.
	isDelayed        map[position]bool
	deliveredWithout map[string]positions // by group: what it gets without the change
}

type position struct {
	partition uint16
	sequence  uint64
}

type positions = map[position]bool

func (x *trial) previewAndChange(t *testing.T, b *broker) {
	x.isDelayed = x.stored(t, b)
	readable := x.readable(t, b)
	x.checkKafkaReset(t, b, readable)

	e, makeChange, err := changes[x.topic](x, t, b)
	check(t, err)
	x.expect(e)
	kafka := x.someKafkaGroup(t, b)
	report, err := preview.RemovalForGroups(testContext(t), b.client, preview.Purge, x.topic, &e,
		[]stat.KafkaGroup{kafka})
	check(t, err)
	if e.Approximate || !maps.Equal(x.isDelayed, x.stored(t, b)) {
		t.Errorf("the preview is approximate, or has changed the topic: %+v", e)
	}
	check(t, makeChange())

	messages, delayed := x.countMissing(x.isDelayed, x.stored(t, b))
	if e.Messages != messages || e.Delayed != delayed {
		t.Errorf("the preview removes %d messages, %d delayed; the change %d, %d", e.Messages, e.Delayed, messages, delayed)
	}
	maps.DeleteFunc(readable, func(p position, _ bool) bool {
		return int64(p.sequence) <= kafka.Topics[0].Partitions[p.partition].Committed
	})
	var predicted uint64
	if i := slices.IndexFunc(report.Groups, func(g preview.Group) bool { return g.Kafka }); i >= 0 {
		predicted = report.Groups[i].Skipped
	}
	if lost, _ := x.countMissing(readable, x.readable(t, b)); lost != predicted {
		t.Errorf("the Kafka group loses %d messages, but the preview says %d", lost, predicted)
	}
	t.Logf("%+v; the Kafka group loses %d", e, predicted)
}

func (x *trial) expect(e client.Effect) {
	for _, g := range e.Groups {
		g.Members = 0
		x.predicted[g.Group] = g
	}
}

func (x *trial) checkDeliveries(t *testing.T, b *broker) {
	delivered := x.drain(t, b)
	for group, without := range x.deliveredWithout {
		actual, predicted := client.GroupEffect{Group: group}, x.predicted[group]
		actual.Replayed, _ = x.countMissing(delivered[group], without)
		actual.Skipped, actual.Delayed = x.countMissing(without, delivered[group])
		predicted.Group = group
		if predicted != actual {
			t.Errorf("the preview is %+v, and the effect %+v", predicted, actual)
		}
	}
}

// countMissing counts the messages of a that are not in b, and the delayed ones among them.
func (x *trial) countMissing(a, b positions) (messages, delayed uint64) {
	for p := range a {
		if _, ok := b[p]; !ok {
			messages++
			if x.isDelayed[p] {
				delayed++
			}
		}
	}
	return messages, delayed
}

func (x *trial) exists(t *testing.T, b *broker) bool {
	_, err := b.client.Lookup(testContext(t), x.topic)
	return !errors.Is(err, client.ErrUnknownTopic)
}

// stored traces every sequence. It returns the messages that are found, and whether each waits for its delay.
func (x *trial) stored(t *testing.T, b *broker) positions {
	found, ctx := positions{}, testContext(t)
	if !x.exists(t, b) {
		return found
	}
	for p, part := range b.topicStats(t, x.topic).Parts {
		for seq := uint64(1); seq <= part.LastSeq; seq++ {
			m, err := b.client.Trace(ctx, x.topic, uint16(p), seq, client.TraceOptions{})
			check(t, err)
			if !m.Removed {
				found[position{uint16(p), seq}] = m.DueAt.After(b.clock.time()) && !m.Cancelled
			}
		}
	}
	return found
}

// readable returns the messages that a reader gets, which fetches as a Kafka consumer does.
func (x *trial) readable(t *testing.T, b *broker) positions {
	found, ctx := positions{}, testContext(t)
	if !x.exists(t, b) {
		return found
	}
	r, err := b.client.NewReader(ctx, x.topic, client.ReaderOptions{StopAtEnd: true})
	check(t, err)
	defer r.Close()
	for {
		m, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			return found
		}
		check(t, err)
		found[position{m.Partition, m.Sequence}] = true
	}
}

// drain returns what each group gets until it has finished everything.
func (x *trial) drain(t *testing.T, b *broker) map[string]positions {
	all, ctx := map[string]positions{}, testContext(t)
	for kind := range groupKinds {
		group := x.group(kind)
		if exists, _ := b.client.HasGroup(ctx, x.topic, group); !exists {
			continue
		}
		all[group] = positions{}
		isIdle := func(g coord.GroupStats) bool { return g.Lag == 0 }
		b.consume(t, x.topic, group, isIdle, func(m *client.Message) bool {
			all[group][position{m.Partition, m.Sequence}] = true
			check(t, m.Ack())
			return true
		})
	}
	return all
}

func (x *trial) someKafkaGroup(t *testing.T, b *broker) stat.KafkaGroup {
	topic := stat.KafkaTopic{Topic: x.topic}
	for p, part := range b.topicStats(t, x.topic).Parts {
		topic.Partitions = append(topic.Partitions,
			stat.KafkaPartition{Partition: p, Committed: x.Int64N(int64(part.LastSeq) + 1)})
	}
	return stat.KafkaGroup{Group: "kafka", Topics: []stat.KafkaTopic{topic}}
}

func (x *trial) checkKafkaReset(t *testing.T, b *broker, readable positions) {
	from, to := x.someKafkaGroup(t, b).Topics[0].Partitions, x.someKafkaGroup(t, b).Topics[0].Partitions
	var moves []preview.OffsetMove
	for p := range from {
		moves = append(moves, preview.OffsetMove{Partition: int32(p), From: from[p].Committed, To: to[p].Committed})
	}
	actual := preview.Group{Group: "kafka", Topic: x.topic, Kafka: true}
	for p := range readable {
		offset, move := int64(p.sequence)-1, moves[p.partition]
		if before, after := offset >= move.From, offset >= move.To; before && !after {
			actual.Skipped++
		} else if after && !before {
			actual.Replayed++
		}
	}
	r, err := preview.KafkaReset(testContext(t), b.client, x.topic, "kafka", moves)
	check(t, err)
	if r.Groups[0] != actual {
		t.Errorf("moves %v: the preview is %+v, and the effect %+v", moves, r.Groups[0], actual)
	}
}

func someTime(x *trial) client.ResetTarget {
	return client.AtTime(time.Now().Add([]time.Duration{time.Hour, 3 * time.Hour}[x.IntN(2)]))
}

func someSequence(x *trial) client.ResetTarget { return client.AtSequence(1 + x.Uint64N(40)) }

// reset moves every kind of group.
func reset(target func(*trial) client.ResetTarget, dropDelayed bool) change {
	return func(x *trial, t *testing.T, b *broker) (all client.Effect, _ func() error, _ error) {
		var resets []func() error
		for kind := range groupKinds {
			group, to := x.group(kind), target(x)
			opts := client.ResetOptions{Force: true, DropDelayed: dropDelayed, OnePartition: x.IntN(4) == 0}
			e, err := b.client.PreviewReset(testContext(t), x.topic, group, to, opts)
			check(t, err)
			all.Groups, all.Approximate = append(all.Groups, e.Groups...), all.Approximate || e.Approximate
			resets = append(resets, func() error {
				moves, err := b.client.ResetGroupReport(testContext(t), x.topic, group, to, opts)
				if err == nil && !slices.EqualFunc(moves, e.Moves, sameDestination) {
					err = fmt.Errorf("group %s moves by %+v, but the preview by %+v", group, moves, e.Moves)
				}
				return err
			})
		}
		return all, func() (err error) {
			for _, reset := range resets {
				err = cmp.Or(err, reset())
			}
			return err
		}, nil
	}
}

// sameDestination ignores From, because a group passes removed messages in the background.
func sameDestination(a, b client.ResetReport) bool {
	a.From = b.From
	return a == b
}

func checkPurged(e client.Effect, messages uint64, err error) error {
	if err == nil && messages != e.Messages {
		return fmt.Errorf("the purge reports %d messages, and its preview %d", messages, e.Messages)
	}
	return err
}

func purgeAll(x *trial, t *testing.T, b *broker) (client.Effect, func() error, error) {
	e, err := b.client.PreviewPurge(testContext(t), x.topic, nil)
	return e, func() error {
		r, err := b.client.PurgeTopic(testContext(t), x.topic, client.PurgeOptions{})
		return checkPurged(e, r.Messages, err)
	}, err
}

func purgeBefore(x *trial, t *testing.T, b *broker) (client.Effect, func() error, error) {
	before := map[uint16]uint64{}
	for p, part := range b.topicStats(t, x.topic).Parts {
		before[uint16(p)] = 1 + x.Uint64N(part.LastSeq+1)
	}
	e, err := b.client.PreviewPurge(testContext(t), x.topic, before)
	return e, func() error {
		r, err := b.client.PurgeBefore(testContext(t), x.topic, before, client.PurgeOptions{})
		if err == nil && !maps.Equal(r.Starts, e.Starts) {
			err = fmt.Errorf("the partitions begin at %v, but in the preview at %v", r.Starts, e.Starts)
		}
		return checkPurged(e, r.Messages, err)
	}, err
}

func deleteTopic(x *trial, t *testing.T, b *broker) (client.Effect, func() error, error) {
	e, err := b.client.PreviewDeleteTopic(testContext(t), x.topic)
	return e, func() error { return b.client.DeleteTopic(testContext(t), x.topic) }, err
}

func deleteGroup(x *trial, t *testing.T, b *broker) (client.Effect, func() error, error) {
	group := x.group(x.IntN(len(groupKinds)))
	e, err := b.client.PreviewDeleteGroup(testContext(t), x.topic, group)
	return e, func() error {
		_, err := b.client.DeleteGroup(testContext(t), x.topic, group)
		return err
	}, err
}

// narrowTags gives a tag to every kind of group that has none.
func narrowTags(x *trial, t *testing.T, b *broker) (all client.Effect, _ func() error, _ error) {
	patch := []byte(`{"tags":["blue"]}`)
	var groups []string
	for kind := range groupKinds {
		if groupKinds[kind].opts.Tags == nil {
			e, err := b.client.PreviewUpdateGroup(testContext(t), x.topic, x.group(kind), patch)
			check(t, err)
			all.Groups, all.Approximate = append(all.Groups, e.Groups...), all.Approximate || e.Approximate
			groups = append(groups, x.group(kind))
		}
	}
	return all, func() (err error) {
		for _, group := range groups {
			err = cmp.Or(err, b.client.UpdateGroup(testContext(t), x.topic, group, patch))
		}
		return err
	}, nil
}

func retain(limits string) change {
	return func(x *trial, t *testing.T, b *broker) (client.Effect, func() error, error) {
		e, err := b.client.PreviewUpdateTopic(testContext(t), x.topic, []byte(limits))
		return e, func() error {
			applyRetention(t, b, x.topic, limits)
			return nil
		}, err
	}
}
