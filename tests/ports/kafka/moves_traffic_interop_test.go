//go:build interop

package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// movingTraffic is the clients of all libraries on one topic. Every consumer and worker has a group of its own.
type movingTraffic struct {
	t         *testing.T
	libraries []*clientLibrary
	topic     string
	servers   string
	// excused has the acknowledged values that belong to another topic, or that a restore may have discarded.
	excused map[string]bool
}

// newMovingTraffic creates the topic, and lets its share groups begin at its start.
func newMovingTraffic(t *testing.T, libraries []*clientLibrary, servers, topic string) *movingTraffic {
	m := &movingTraffic{t: t, libraries: libraries, topic: topic, servers: servers, excused: map[string]bool{}}
	m.excuseAllBut(nil)
	c, ctx := newClient(t, servers), longContext(t)
	defer c.Close()
	_, err := kadm.NewClient(c).CreateTopic(ctx, 4, 1, nil, topic)
	check(t, err)
	m.each([]role{workerRole}, func(l *clientLibrary, r role) {
		req := groupConfig("share.auto.offset.reset", "earliest")
		req.Resources[0].ResourceName = l.group(r, topic)
		resp, err := c.SeedBrokers()[0].Request(ctx, req)
		check(t, err)
		check(t, kerr.ErrorForCode(resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode))
	})
	return m
}

// only returns the part of the traffic that one library makes.
func (m *movingTraffic) only(name string) *movingTraffic {
	part := *m
	part.libraries = slices.DeleteFunc(slices.Clone(m.libraries), func(l *clientLibrary) bool { return l.name != name })
	return &part
}

func (m *movingTraffic) each(roles []role, f func(*clientLibrary, role)) {
	for _, l := range m.libraries {
		for _, r := range roles {
			if slices.Contains(l.roles, r) {
				f(l, r)
			}
		}
	}
}

// await waits until a condition holds for all clients in the roles. It is called with their library's lock.
func (m *movingTraffic) await(what string, roles []role, holds func(*clientLibrary, role) error) {
	m.t.Helper()
	await.Until(m.t, what, func() (all error) {
		m.each(roles, func(l *clientLibrary, r role) {
			if err := l.inspect(func() error { return holds(l, r) }); err != nil {
				all = errors.Join(all, fmt.Errorf("the %s of %s: %w", r, l.name, err))
			}
		})
		return all
	})
}

func (m *movingTraffic) start(roles ...role) {
	m.each(roles, func(l *clientLibrary, r role) { l.start(r, m.servers, m.topic) })
}

func (m *movingTraffic) stop(roles ...role) {
	m.t.Helper()
	m.each(roles, func(l *clientLibrary, r role) { l.command("stop " + string(r)) })
	m.await("the clients have stopped", roles, func(l *clientLibrary, r role) error {
		if l.running[r] {
			return errors.New("it runs")
		}
		return nil
	})
}

func (m *movingTraffic) acknowledged() (values []string) {
	for _, l := range m.libraries {
		values = append(values, l.acknowledged()...)
	}
	return values
}

// excuseAllBut allows the loss of the values that were acknowledged so far, except for some.
func (m *movingTraffic) excuseAllBut(safe []string) {
	for _, value := range m.acknowledged() {
		if !slices.Contains(safe, value) {
			m.excused[value] = true
		}
	}
}

// awaitProducers waits until every producer has had more messages acknowledged.
func (m *movingTraffic) awaitProducers() {
	m.t.Helper()
	const more = 10
	before := map[*clientLibrary]int{}
	for _, l := range m.libraries {
		before[l] = len(l.acknowledged())
	}
	m.await("the producers continue", []role{producerRole}, func(l *clientLibrary, r role) error {
		if got := len(l.values[r]) - before[l]; got < more {
			return fmt.Errorf("%d new acknowledgements", got)
		}
		return nil
	})
}

// verify requires that all clients make progress: the topic has every acknowledged message once, every consumer and
// worker gets all that it has, and the consumers' commits follow.
func (m *movingTraffic) verify() {
	m.t.Helper()
	m.awaitProducers()
	acknowledged := m.acknowledged()
	stored, ends := m.readTopic()
	for _, value := range acknowledged {
		if n := stored[value]; n > 1 || (n == 0 && !m.excused[value]) {
			m.t.Fatalf("%s is stored %d times", value, n)
		}
	}
	m.await("all messages are delivered", []role{consumerRole, workerRole}, func(l *clientLibrary, r role) error {
		var missing []string
		for value := range stored {
			if !l.values[r][value] {
				missing = append(missing, value)
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("it lacks %d: %.100s", len(missing), strings.Join(missing, " "))
		}
		return nil
	})
	m.awaitCommits(ends)
}

// readTopic counts the copies of each value, up to the partitions' present ends.
func (m *movingTraffic) readTopic() (stored map[string]int, ends kadm.ListedOffsets) {
	ctx, cancel := context.WithTimeout(m.t.Context(), await.Limit)
	defer cancel()
	c := newClient(m.t, m.servers, kgo.ConsumeTopics(m.topic), kgo.MetadataMinAge(100*time.Millisecond))
	defer c.Close()
	await.Until(m.t, "the ends are known", func() (err error) {
		ends, err = kadm.NewClient(c).ListEndOffsets(ctx, m.topic)
		return errors.Join(err, ends.Error())
	})
	var left int64
	ends.Each(func(end kadm.ListedOffset) { left += end.Offset })
	for stored = map[string]int{}; left > 0; check(m.t, ctx.Err()) {
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if r.Offset < ends[m.topic][r.Partition].Offset {
				stored[string(r.Value)]++
				left--
			}
		})
	}
	return stored, ends
}

func (m *movingTraffic) awaitCommits(ends kadm.ListedOffsets) {
	m.t.Helper()
	admin := kadm.NewClient(newClient(m.t, m.servers))
	defer admin.Close()
	m.each([]role{consumerRole}, func(l *clientLibrary, r role) {
		await.Until(m.t, l.name+" commits", func() error {
			committed, err := admin.FetchOffsets(m.t.Context(), l.group(r, m.topic))
			ends.Each(func(end kadm.ListedOffset) {
				if at := committed[m.topic][end.Partition].At; err == nil && at < end.Offset {
					err = fmt.Errorf("partition %d is at offset %d of %d", end.Partition, at, end.Offset)
				}
			})
			return err
		})
	})
}
