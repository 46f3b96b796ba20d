package upgrade

import (
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const (
	// manyDelayed is more delayed messages than a cursor's window holds.
	manyDelayed = 1500
	sharedJobs  = 6
)

// A level2State is the stored state that came with feature level 2: batches, the key index, filtered, paused and shared
// groups, transactions, the timer store and what Kafka clients store. Its topics and groups begin with prefix.
type level2State struct {
	shell
	tag                string
	batches            []string
	committed, pending string // transaction handles
	kafka              *kafkaState
	described          surface
}

func writeLevel2(d *deployment, prefix string) state {
	s := &level2State{shell: shell{prefix}, tag: "sent"}
	if d.launched == d.release && d.release.level == 2 {
		s.tag = "*" // later versions refuse this filter, but a stored one keeps its literal meaning
	}
	s.batches = publishBatches(d, prefix+"-batches")
	for _, command := range []string{
		"topics create @-jobs --partitions 1 --index",
		"groups create @-shared --topic @-jobs --shared --max-members 7 --lease 5m --idle-expiry 30d",
		"groups create @-tagged --topic @-jobs --handover 1m --tags paid," + s.tag,
		"pub @-jobs 1 2 3 --key early --tag paid --id first --header trace=7f --compression zstd",
		"pub @-jobs 4 5 6 --key late --tag other",
		"sub @-jobs --group @-shared --count 2",
		"groups pause @-tagged --topic @-jobs",

		"topics create @-later --partitions 1",
		"pub @-later --delay 7d < " + strings.Repeat("later\n", manyDelayed),
		"pub @-later now",
		"sub @-later --group @-timers --count 1",

		"topics create @-parked --partitions 1",
		"pub @-parked parked --delay 7d",
		"pub @-parked < " + strings.Repeat(strings.Repeat("x", 256<<10)+"\n", 12),
		"topics update @-parked --retention-bytes 1MiB",

		"topics create @-payments --partitions 1",
	} {
		s.run(d, command)
	}
	prepare := func(value string) string {
		return strings.TrimSpace(s.run(d, "tx prepare @-payments "+value+" --producer-group checkout --check-after 1h"))
	}
	s.committed, s.pending = prepare("committed"), prepare("pending")
	s.run(d, "tx commit "+s.committed)
	s.kafka = writeKafka(d, prefix+"-kafka")
	s.awaitCounts(d)
	s.described = s.describe(d)
	return s
}

// awaitCounts waits for the groups' acknowledgements, and until retention has moved the parked message to the timer store.
func (s *level2State) awaitCounts(d *deployment) {
	d.t.Helper()
	d.awaitGroup(s.prefix+"-jobs", s.prefix+"-shared", 2, 0)
	d.awaitGroup(s.prefix+"-later", s.prefix+"-timers", 1, 0)
	await.Until(d.t, "the timer store has the message", func() error {
		metrics := d.get("/metrics")
		series := fmt.Sprintf("mortarmq_topic_timer_store_messages{topic=%q} 1\n", s.prefix+"-parked")
		if !strings.Contains(metrics, series) {
			return errors.New("the metrics lack " + series)
		}
		return nil
	})
}

// describe records what the release's command line shows of the state that finish does not change.
func (s *level2State) describe(d *deployment) surface {
	facts := surface{}
	for _, command := range []string{
		"sub @-batches --exit-empty",
		"find @-jobs --key early",
		"find @-jobs --id first",
		"groups describe @-shared --settings",
		"groups describe @-tagged --settings",
		"trace @-later 0 " + fmt.Sprint(manyDelayed) + " --group @-timers",
	} {
		facts.addJSON(command, s.run(d, "--json "+command), isReceiveTime)
	}
	return facts
}

func isReceiveTime(field string) bool { return field == "time" }

// verify checks the state without changing it, before or after finish.
func (s *level2State) verify(d *deployment) {
	t := d.t
	compare(t, s.described, s.describe(d), len(s.batches))
	if got, want := s.run(d, `sub @-batches --exit-empty --format %k=%v\n`), strings.Join(s.batches, ""); got != want {
		t.Errorf("the batches hold %q, want %q", got, want)
	}
	s.kafka.verify(d)
}

// finish completes the work that was open. It can run only once.
func (s *level2State) finish(d *deployment) {
	t := d.t
	s.awaitCounts(d)
	if got := s.run(d, "sub @-jobs --group @-shared --exit-empty"); strings.Count(got, "\n") != sharedJobs-2 {
		t.Errorf("the shared group got %q, want the %d jobs that it had not finished", got, sharedJobs-2)
	}
	d.awaitGroup(s.prefix+"-jobs", s.prefix+"-shared", sharedJobs, 0)

	s.run(d, "pub @-jobs 7 --tag "+s.tag)
	s.run(d, "groups resume @-tagged --topic @-jobs")
	s.want(d, "sub @-jobs --group @-tagged --exit-empty", "1\n2\n3\n7\n")
	s.run(d, "groups pause @-tagged --topic @-jobs")

	if got := s.run(d, "tx list @-payments"); strings.Count(got, "\n") != 1 || !strings.Contains(got, s.pending) {
		t.Errorf("the pending transactions are %q, want only %s", got, s.pending)
	}
	s.run(d, "tx commit "+s.committed)
	s.run(d, "tx commit "+s.pending)
	s.want(d, "sub @-payments --exit-empty", "committed\npending\n")
	s.kafka.finish(d)
}
