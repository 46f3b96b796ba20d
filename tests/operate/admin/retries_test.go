package admin

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// failForAnHour receives a message and fails it.
func (r *rig) failForAnHour(k *client.Consumer) {
	r.Helper()
	r.ok(r.receive(k).NackSync(r.ctx, client.NackOptions{Delay: time.Hour, Error: "declined"}))
}

func TestRetryNow_ThroughAFollowerSurvivesTheLeadersDeath(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Nodes: 3})
	f.AwaitFeatures()
	leader := f.Leader()
	r := dial(t, f.Addrs())
	r.createTopic("jobs", 2)
	_, err := r.c.DeclareGroup(r.ctx, "jobs", "w", client.GroupOptions{Shared: true, Ordered: true})
	r.ok(err)
	k := r.join("jobs", "w")
	for i, key := range []string{"retried", "given up", "left"} {
		r.publish("jobs", uint16(i%2), key)
		r.failForAnHour(k)
	}
	r.ok(k.Close(r.ctx))
	r.publish("jobs", 0, "retried")

	operator := dial(t, f.Node((leader+1)%3).ClientAddr).adm
	got, err := operator.RetryNow(r.ctx, "jobs", "w", admin.OneMessage(0, 1), admin.RetryNowOptions{})
	r.ok(err)
	r.equal("the retry", got, admin.Intervention{Messages: 1})
	got, err = operator.DeadLetterNow(r.ctx, "jobs", "w", admin.AllWaitingIn(1), admin.DeadLetterNowOptions{})
	r.ok(err)
	r.equal("the dead letter", got, admin.Intervention{Messages: 1})
	f.Node(leader).Kill()

	page, err := r.adm.Retries(r.ctx, "jobs", "w", admin.RetriesOptions{})
	r.ok(err)
	if len(page.Retries) != 2 || !page.Retries[0].DueAt.IsZero() || page.Retries[1].DueAt.IsZero() {
		t.Fatalf("the new leader lists %+v", page)
	}
	var letters []string
	for l, err := range r.adm.DeadLetters(r.ctx, "w", admin.Filter{}) {
		r.ok(err)
		letters = append(letters, fmt.Sprintf("%s, %s, %d, %s", l.Key, l.Reason, l.Attempts, l.Error))
	}
	r.equal("the dead letters", letters, []string{"given up, rejected, 1, declined"})
	k = r.join("jobs", "w")
	for _, sequence := range []uint64{1, 3} {
		m := r.receive(k)
		r.equal("the next job of the key", m.Sequence, sequence)
		_, err = r.adm.RetryNow(r.ctx, "jobs", "w", admin.OneMessage(0, sequence), admin.RetryNowOptions{})
		r.equal("the refusal of a running job", errors.Is(err, client.ErrMessageInFlight), true)
		r.ok(m.AckSync(r.ctx))
	}
	f.Launch(leader)
	f.AwaitHealthy()
}

func TestRedrive_FollowsKeysThatAddedPartitionsHaveMoved(t *testing.T) {
	const keys = 32
	r := start(t, nil)
	for _, topic := range []string{"native", "kafka", "pinned"} {
		opts := client.ProducerOptions{Murmur2: topic == "kafka"}
		if topic == "pinned" { // the added partitions stay empty
			opts.Route = func(key []byte, _ uint16) uint16 { return uint16(key[len(key)-1] % 2) }
		}
		r.createTopic(topic, 2)
		publishAll := func() map[string]uint16 {
			p, err := r.c.NewProducer(r.ctx, topic, opts)
			r.ok(err)
			partitions := map[string]uint16{}
			for i := range keys {
				key := fmt.Sprint("customer-", i)
				stored, err := p.Send(r.ctx, client.Record{Key: []byte(key), Value: []byte("v")})
				r.ok(err)
				partitions[key] = stored.Partition
			}
			r.ok(p.Close(r.ctx))
			return partitions
		}
		publishAll()
		k := r.join(topic, topic)
		for range keys {
			r.ok(r.receive(k).NackSync(r.ctx, client.NackOptions{Reason: client.NackReject}))
		}
		r.ok(k.Close(r.ctx))
		_, err := r.c.GrowTopic(r.ctx, topic, 5, client.GrowOptions{})
		r.ok(err)
		newer := publishAll()
		warned := false
		warn := func(text string) { warned = warned || strings.Contains(text, "uncertain") }
		r.wantRedrive(topic, admin.RedriveOptions{OnWarning: warn}, admin.RedriveResult{Redriven: keys})
		r.equal("the warning about "+topic, warned, topic == "pinned")

		reader, err := r.c.NewReader(r.ctx, topic, client.ReaderOptions{GroupCopies: true})
		r.ok(err)
		redriven := map[string]uint16{}
		for range 3 * keys {
			m, err := reader.Next(r.ctx)
			r.ok(err)
			if m.Redriven {
				redriven[string(m.Key)] = m.Partition
			}
		}
		reader.Close()
		r.equal("the partitions of the redriven messages of "+topic, redriven, newer)
	}
}

func TestMaxAge_AGroupWithoutMembersHasNothingDue(t *testing.T) {
	r := start(t, nil)
	r.createTopic("alerts", 1)
	_, err := r.c.DeclareGroup(r.ctx, "alerts", "pager", client.GroupOptions{MaxAge: time.Second})
	r.ok(err)
	r.publish("alerts", 0, "k")
	await.True(t, "the group skips the message", func() bool {
		trace, err := r.c.Trace(r.ctx, "alerts", 0, 1, client.TraceOptions{})
		return err == nil && trace.Groups[0].State.String() == "filtered"
	})
}
