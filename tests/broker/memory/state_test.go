package memory

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const wideTopic = "wide"

func (s *scene) declareWideGroup(name string) error {
	_, err := s.admin.DeclareGroup(s.ctx, wideTopic, name, client.GroupOptions{})
	return err
}

// fillWithGroups creates groups of 1,000 partitions from many clients at once, until each client is refused.
func (s *scene) fillWithGroups() int64 {
	_, err := s.admin.Declare(s.ctx, wideTopic, client.DeclareOptions{Partitions: 1000})
	check(s.t, err)
	var created atomic.Int64
	var creators sync.WaitGroup
	for creator := range 20 {
		c := site.Dial(s.t, s.Addrs())
		creators.Go(func() {
			for i := 0; ; i++ {
				_, err := c.DeclareGroup(s.ctx, wideTopic, fmt.Sprint("g", creator, "-", i), client.GroupOptions{})
				if err != nil {
					s.expectNoMemory(err)
					return
				}
				created.Add(1)
			}
		})
	}
	creators.Wait()
	return created.Load()
}

func (s *scene) expectNoMemory(err error) {
	s.t.Helper()
	if err == nil || !strings.Contains(err.Error(), "or raise the broker's memory limit") {
		s.t.Errorf("got %v, want a refusal with the remedy", err)
	}
}

func (s *scene) logPeak(when string) {
	usage, err := s.Broker().Usage()
	check(s.t, err)
	s.t.Logf("%s, the peak is %d MiB and the live heap %d MiB", when, usage.PeakRSS/mib, s.report(0).HeapLiveBytes/mib)
}

func TestCgroup_GroupsAreRefusedWhileTheBrokerCanStillStart(t *testing.T) {
	t.Parallel()
	s := newScene(t, startInCgroups(t, everyListener(1, site.Config{}), 512*mib))
	created := s.fillWithGroups()
	if created < 200 {
		t.Errorf("only %d groups fit", created)
	}
	if s.Metrics(0).Sum("mortarmq_memory_creations_refused_total") == 0 {
		t.Error("no refusal was counted")
	}
	s.logPeak(fmt.Sprint("with ", created, " groups"))
	s.Kill()
	s.Start()
	s.logPeak("after a crash")
	if strings.Contains(s.Logs(), "memory.state_too_large") {
		t.Error("the broker warns about what it has accepted")
	}

	_, err := s.admin.Declare(s.ctx, "widest", client.DeclareOptions{Partitions: 50_000})
	check(t, err)
	for _, l := range listeners {
		if l.name == "native" || l.name == "http" { // their consumers create a group, and do not retry
			s.expectNoMemory(s.user(l, 0, plainDial).consume(s.ctx, "widest", l.name, nil))
		}
	}
	check(t, s.admin.DeleteTopic(s.ctx, wideTopic))
	await.Until(t, "the deletion has made space", func() error {
		_, err := s.admin.DeclareGroup(s.ctx, "widest", "g", client.GroupOptions{})
		return err
	})
	s.logPeak("after the deletion")
}

func TestSoakLimit_ASmallFollowerAcceptsItsLeadersGroups(t *testing.T) {
	testsize.Soak(t)
	f := site.Prepare(t, everyListener(3, site.Config{"memory_limit_bytes": 400 * mib}))
	f.Nodes[2].Config["memory_limit_bytes"] = 200 * mib
	s := newScene(t, f.Start())
	if s.Leader() == 2 {
		s.Transfer(0)
	}
	created := s.fillWithGroups()
	await.True(t, "the follower warns", func() bool { return strings.Contains(s.Logs(), "memory.state_too_large") })
	s.Transfer(2)
	s.expectNoMemory(s.declareWideGroup("another"))
	check(t, s.declareWideGroup("g0-0"))
	usage, err := s.Node(2).Usage()
	check(t, err)
	t.Logf("the promotion with %d groups took %d MiB", created, usage.PeakRSS/mib)
	check(t, s.admin.DeleteTopic(s.ctx, wideTopic))
}

func TestSoakCgroup_FirstMessagesAreRefusedWhileTheBrokerCanStillStart(t *testing.T) {
	testsize.Soak(t)
	s := newScene(t, startInCgroups(t, everyListener(1, site.Config{}), 256*mib))
	s.createTopic("used")
	s.createTopic("unused")
	kafka := kafkaUser{addr: s.Nodes[0].KafkaAddr, dial: plainDial}
	check(t, kafka.publish(s.ctx, "used", filler[:1]))
	_, err := s.admin.Declare(s.ctx, "widest", client.DeclareOptions{Partitions: 60_000})
	check(t, err)
	p, err := s.admin.NewProducer(s.ctx, "widest", client.ProducerOptions{FailFast: true})
	check(t, err)
	sent := 0
	for ; err == nil; sent++ {
		record := client.Record{Key: fmt.Append(nil, sent), Value: filler[:1]}
		if sent%1000 != 0 {
			p.SendAsync(s.ctx, record)
		} else {
			_, err = p.Send(s.ctx, record)
		}
	}
	if !errors.Is(err, protocol.CodeQuotaExceeded) {
		t.Fatalf("got %v", err)
	}
	s.expectNoMemory(err)
	// A new measurement may have found some more space.
	if err := kafka.publish(s.ctx, "unused", filler[:1]); err != nil && !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("a Kafka producer got %v", err)
	}
	check(t, kafka.publish(s.ctx, "used", filler[:1]))
	s.logPeak(fmt.Sprint("after ", sent, " messages"))
	s.Kill()
	s.Start()
	s.logPeak("after a crash")
}
