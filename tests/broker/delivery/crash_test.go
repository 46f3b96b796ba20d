package delivery

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The broker is killed again and again while messages are rejected, out of attempts or acknowledged. In the end each
// poison message is in the dead-letter topic once, and no other message is. The journals are several, so that the steps of
// a letter are in different ones.
func TestCrash_EachPoisonMessageIsInOneLetter(t *testing.T) {
	t.Parallel()
	const messages, kills = 900, 6
	d := site.Start(t, site.Options{Config: site.Config{"shards": 3}})
	topic := declare(t, d, "t", 2)
	c := dial(t, d)
	for i := range messages {
		p := protocol.Pub{TopicID: topic, Partition: uint16(i % 2), Value: fmt.Appendf(nil, "%d", i)}
		if _, err := c.Publish(&p); err != nil {
			t.Fatal(err)
		}
	}
	poison := func(value string) bool { return value[len(value)-1] < '7' } // seven of ten
	rnd := rand.New(rand.NewPCG(1, 2))
	for life := 0; ; life++ {
		answers := 20 + rnd.IntN(100) // before the broker is killed in the middle of the next ones
		victim := d.Broker()
		done := consume(t, d, topic, poison, func() {
			if answers--; answers == 0 && life < kills {
				go victim.Kill()
			}
		})
		if done {
			if life < kills {
				t.Errorf("all was done in life %d", life)
			}
			break
		}
		d.Restart()
	}
	want := 0
	for i := range messages {
		if poison(fmt.Sprint(i)) {
			want++
		}
	}
	awaitSums(t, d, "t", "g", "all done", func(g harness.GroupSums) bool {
		return g.DLQ == uint64(want) && g.Dropped == g.DLQ && g.Acknowledged == uint64(messages-want) && g.Lag == 0
	})
	seen := map[string]int{}
	m := join(t, d, "look", topicOf(t, d, "$dlq.g"), "", func(s *protocol.Sub) { s.CreditCount, s.CreditBytes = 65535, 64<<20 })
	for i := range want {
		msg := m.want(uint64(i+1), 1)
		var e deadletter.Envelope
		value, err := e.Decode(msg.Value)
		if err != nil {
			t.Fatal(err)
		}
		seen[string(value)]++
	}
	m.silent(200 * time.Millisecond)
	for i := range messages {
		value := fmt.Sprint(i)
		if n := seen[value]; poison(value) != (n == 1) || n > 1 {
			t.Errorf("message %s is in %d letters", value, n)
		}
	}
}

// consume rejects poison, or lets it run out of attempts, until nothing is left; false: the broker was killed. It calls answered for each
// answer that it gives.
func consume(t *testing.T, d *site.Fixture, topic uint16, poison func(string) bool, answered func()) (done bool) {
	conn, err := harness.Dial(d.Addrs(), "")
	if err != nil {
		return false
	}
	defer conn.Close()
	m := &member{t: t, conn: conn}
	s := protocol.Sub{Group: []byte("g"), TopicID: topic, Partition: protocol.AnyPartition, Flags: protocol.SubFlagStream | protocol.SubFlagSettings,
		CreditCount: 65535, CreditBytes: 64 << 20, Settings: []byte(`{"retry":[10],"max_attempts":2}`)}
	m.sub, err = conn.Subscribe(&s)
	if err != nil {
		return false
	}
	m.heartbeats()
	defer close(m.stop)
	for {
		if len(m.msgs) == 0 {
			if _, err := m.read(time.Second, true); err != nil {
				if g, err := d.Broker().GroupStats("t", "g"); err == nil && g.Waiting == 0 && g.InFlight == 0 {
					return true
				}
				select {
				case <-d.Broker().Exited():
					return false
				default:
				}
			}
			continue
		}
		msg := m.msgs[0]
		m.msgs = m.msgs[1:]
		switch value := string(msg.Value); {
		case !poison(value):
			err = m.ack(&msg)
		case value[len(value)-1] < '3':
			err = m.nack(&msg, protocol.NackReject)
		default:
			err = m.nack(&msg, protocol.NackRetryNow)
		}
		if err != nil {
			return false
		}
		answered()
	}
}

func topicOf(t *testing.T, d *site.Fixture, name string) uint16 {
	t.Helper()
	look := protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagLookup}
	result, err := dial(t, d).Request(protocol.OpDeclare, look.AppendFrame(nil))
	var topic protocol.DeclareResult
	if err == nil {
		err = topic.Decode(result)
	}
	if err != nil {
		t.Fatal(err)
	}
	return topic.TopicID
}
