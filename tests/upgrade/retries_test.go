package upgrade

import (
	"fmt"
	"strings"
)

// failThreeJobs creates a topic and a work queue. Jobs 1 to 3 fail once and wait a day for their retry, and job 4 is
// acknowledged.
func failThreeJobs(d *deployment, topic, group string) {
	t := d.t
	d.cli(d.tools, "topics create "+topic+" --partitions 1").output(t)
	d.cli(d.tools, "groups create "+group+" --topic "+topic+" --shared --retry 24h --lease 5m").output(t)
	d.cli(d.tools, "pub "+topic+" first second third fourth").output(t)
	d.respond("-topic " + topic + " -group " + group + " -deliveries 4 -leave retry retry retry ack")
}

// seedRetries creates topic chores and group cleaners, which has three failed jobs.
func seedRetries(d *deployment) {
	failThreeJobs(d, "chores", "cleaners")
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
	if d.release.level >= operatorMarkLevel {
		d.wantAPI("GET /dead-letters/"+s.prefix+"-operated", `"by_operator":true`)
	}
}

func (s *overriddenQueue) finish(d *deployment) {
	s.want(d, "sub @-failed --group @-operated --count 1", "first\n")
	d.awaitGroup(s.prefix+"-failed", s.prefix+"-operated", 2, 1)
	s.retries = s.retries[1:]
}
