package upgrade

import (
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// failThreeJobs creates a topic and a work queue. Jobs 1 to 3 fail once and wait a day for their retry, and job 4 is
// acknowledged.
func failThreeJobs(d *deployment, topic, group string) {
	t := d.t
	d.cli(d.release, "topics create "+topic+" --partitions 1").output(t)
	d.cli(d.release, "groups create "+group+" --topic "+topic+" --shared --retry 24h --lease 5m").output(t)
	d.cli(d.release, "pub "+topic+" first second third fourth").output(t)
	c := d.dial()
	defer c.Close()
	k, err := c.NewConsumer(bounded(t), topic, group, client.ConsumerOptions{})
	check(t, err)
	for range 3 {
		check(t, receive(t, k).Nack(protocol.NackRetryLater))
	}
	check(t, receive(t, k).AckSync(bounded(t))) // which shows that the NACKs are durable
	check(t, k.Close(bounded(t)))
}

// seedRetries creates topic chores and group cleaners, which has three failed jobs, if the release can manage those.
func seedRetries(d *deployment) {
	if d.release.level >= feature.RetryNow.Level {
		failThreeJobs(d, "chores", "cleaners")
	}
}

// An overriddenQueue has three failed jobs. An operator has made the first due and dead-lettered the second, and the
// third still waits.
type overriddenQueue struct {
	shell
	retries []string
}

func writeOverriddenQueue(d *deployment, prefix string) state {
	s := &overriddenQueue{shell{prefix}, []string{"job 1, failures 1, due true", "job 3, failures 1, due false"}}
	failThreeJobs(d, prefix+"-failed", prefix+"-operated")
	s.run(d, "groups retry @-operated --topic @-failed --partition 0 --sequence 1")
	s.run(d, "groups dead-letter @-operated --topic @-failed --partition 0 --sequence 2")
	d.awaitGroup(prefix+"-failed", prefix+"-operated", 1, 1)
	return s
}

func (s *overriddenQueue) verify(d *deployment) {
	const sequence, failures, dueAt = 1, 2, 4 // columns
	var got strings.Builder
	for line := range strings.Lines(s.run(d, "groups retries @-operated --topic @-failed")) {
		cells := strings.Split(line, "\t")
		due := !timestamp.MatchString(cells[dueAt])
		fmt.Fprintf(&got, "job %s, failures %s, due %t\n", cells[sequence], cells[failures], due)
	}
	if err := sameLines(got.String(), s.retries); err != nil {
		d.t.Errorf("the retries of %s-operated: %v", s.prefix, err)
	}
	s.wantParts(d, "--json dlq show @-operated 1", `"second"`, `"rejected"`)
	if d.release.level >= feature.OperatorMarks.Level {
		d.wantAPI("GET /dead-letters/"+s.prefix+"-operated", `"by_operator":true`)
	}
}

func (s *overriddenQueue) finish(d *deployment) {
	s.want(d, "sub @-failed --group @-operated --count 1", "first\n")
	d.awaitGroup(s.prefix+"-failed", s.prefix+"-operated", 2, 1)
	s.retries = s.retries[1:]
}
