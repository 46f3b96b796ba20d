//go:build interop

package costs

import (
	"bytes"
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	manualPath = "../../../../docs/reference/kafka-differences.md"
	// maxRuns is how often a row runs before an excess counts.
	maxRuns = 7
	// pause is the time between the messages of the slow workloads.
	pause = 5 * time.Millisecond
	// segmentOverhead is a segment's header and the unused part of its last block. Kafka reports only its batches.
	segmentOverhead = 8 << 10
)

var (
	rowsFlag  = flag.String("rows", "", "run only the rows whose names match this regexp")
	timesFlag = flag.Bool("times", true, "also fail for times, which needs an idle machine")

	check = harness.Check
)

func TestMain(m *testing.M) { site.Main(m) }

// comparison is what the rows share.
type comparison struct {
	t           *testing.T
	kafka, ours *broker
	dir, manual string
}

func TestSoakCostsAtMostTwiceKafkas(t *testing.T) {
	selected, err := regexp.Compile(*rowsFlag)
	check(t, err)
	manual, err := os.ReadFile(manualPath)
	check(t, err)
	c := &comparison{t: t, kafka: startKafka(t), ours: startMortard(t), dir: t.TempDir(), manual: string(manual)}
	fmt.Fprintf(t.Output(), "%17s%17s%17s%17s  (MortarMQ / Kafka)\n", "ms", "requests", "kB on the wire", "kB on disk")
	compared := 0
	for _, name := range []string{franzGo, librdkafka, java} {
		start := sync.OnceValue(func() client { return c.warmUp(startClient(t, name)) })
		var results []*result
		for _, r := range rows {
			if selected.MatchString(r.name(name)) && (r.only == "" || r.only == name) {
				results = append(results, c.compare(r.name(name), start(), r))
			}
		}
		c.ours.writeSegments()
		for _, res := range results {
			c.report(res)
		}
		compared += len(results)
	}
	if compared == 0 {
		t.Fatalf("-rows %q matches no row", *rowsFlag)
	}
}

// warmUp has the JVMs load and compile their code, and Kafka start its coordinators.
func (c *comparison) warmUp(perform client) client {
	for _, b := range []*broker{c.kafka, c.ours} {
		c.run(b, perform, row{workload: burst, shape: shape{transaction: 1000}}, false)
		c.run(b, perform, row{workload: backlog, settings: "group.id=new"}, false)
	}
	return perform
}

// result is a line of the table.
type result struct {
	row         row
	name        string
	ours, kafka cost
	// flushing is Kafka's time if it flushes, or 0 if that was not measured.
	flushing float64
	// topic is mortard's. Its size is final only after writeSegments.
	topic string
}

// excesses allows for noise, for segmentOverhead and, if it was measured, for flushing.
func (res *result) excesses() []measure {
	ours, kafka, noise := res.ours, res.kafka, cost{elapsed: 20, requests: 5}
	if res.row.workload == paced || res.row.workload == trickle {
		noise[elapsed] = 1 // the unit of timestamps
	}
	ours[diskBytes] -= float64(segmentOverhead * min(res.row.shape.partitions, res.row.shape.messages+1))
	kafka[elapsed] = max(kafka[elapsed], res.flushing)
	return excesses(ours, kafka, noise)
}

func (c *comparison) unexplained(res *result) []measure {
	return slices.DeleteFunc(res.excesses(), func(m measure) bool {
		return listed(c.manual, res.name, m) || (m == elapsed && !*timesFlag)
	})
}

func (c *comparison) compare(name string, perform client, r row) *result {
	r.shape = r.shape.withDefaults(r.workload)
	res := &result{row: r, name: name}
	res.kafka, _ = c.run(c.kafka, perform, r, false)
	res.ours, res.topic = c.run(c.ours, perform, r, false)
	if len(c.unexplained(res)) > 0 {
		kafka, ours := [maxRuns]cost{res.kafka}, [maxRuns]cost{res.ours}
		for i := 1; i < maxRuns; i++ {
			kafka[i], _ = c.run(c.kafka, perform, r, false)
			ours[i], _ = c.run(c.ours, perform, r, false)
		}
		res.kafka, res.ours = typicalCost(kafka[:]), typicalCost(ours[:])
	}
	if r.workload != backlog && slices.Contains(c.unexplained(res), elapsed) {
		c.run(c.kafka, perform, r, true) // a new topic's first flushes are slow
		flushing, _ := c.run(c.kafka, perform, r, true)
		res.flushing = flushing[elapsed]
	}
	return res
}

// report completes a result, prints it and judges it.
func (c *comparison) report(res *result) {
	counted := diskBytes
	if res.row.workload != trickle {
		res.ours[diskBytes], counted = c.ours.diskBytes(res.topic, res.row.shape.partitions), measures
	}
	line := formatCosts(res.ours, res.kafka) + "  " + res.name
	if over := res.excesses(); len(over) > 0 {
		line += fmt.Sprint("; over twice: ", over)
	}
	if res.flushing > 0 {
		line += fmt.Sprintf("; Kafka takes %.1f ms if it flushes", res.flushing)
	}
	fmt.Fprintln(c.t.Output(), line)
	if over := c.unexplained(res); len(over) > 0 {
		c.t.Errorf("%s: %v over twice Kafka's; fix that, or list it with its cause in the manual", res.name, over)
	}
	if slices.Contains(res.ours[wireBytes:counted], 0) {
		c.t.Errorf("%s: some of mortard's bytes were not counted", res.name)
	}
}

func formatCosts(ours, kafka cost) string {
	return fmt.Sprintf("%8.1f /%7.1f%8.0f /%7.0f%8.0f /%7.0f%8.0f /%7.0f",
		ours[elapsed], kafka[elapsed], ours[requests], kafka[requests],
		ours[wireBytes]/1000, kafka[wireBytes]/1000, ours[diskBytes]/1000, kafka[diskBytes]/1000)
}

// run measures a row on one broker.
func (c *comparison) run(b *broker, perform client, r row, flushed bool) (spent cost, topic string) {
	r.shape = r.shape.withDefaults(r.workload)
	work := c.prepare(b, r, flushed)
	var sizeBefore float64
	if r.publishes() {
		sizeBefore = b.diskBytes(work.Topic, r.shape.partitions)
	}
	var began time.Time
	var feeding sync.WaitGroup
	defer feeding.Wait()
	b.meter.reset()
	ready := func() {
		began = time.Now()
		if r.workload == trickle {
			b.meter.reset()
			feeding.Go(func() { b.feed(work.Topic, r.shape, pause) })
		}
	}
	perform(c.t, work, ready, func(took time.Duration) {
		if r.workload == burst || r.workload == backlog {
			took = time.Since(began)
		}
		spent[elapsed] = took.Seconds() * 1000
		spent[requests], spent[wireBytes] = float64(b.meter.requests.Load()), float64(b.meter.bytes.Load())
	})
	if r.workload != trickle {
		spent[diskBytes] = b.diskBytes(work.Topic, r.shape.partitions) - sizeBefore
	}
	return spent, work.Topic
}

// prepare makes a row's topic ready and returns the client's task.
func (c *comparison) prepare(b *broker, r row, flushed bool) task {
	s := r.shape
	config := map[string]string{"bootstrap.servers": b.meter.Addr().String(), "client.id": measuredClient}
	for setting := range strings.FieldsSeq(r.settings) {
		name, value, _ := strings.Cut(setting, "=")
		config[name] = value
	}
	if config["group.id"] != "" {
		config["group.id"] = rand.Text()
	}
	kind := topicKind{shape{partitions: s.partitions}, flushed}
	if r.workload == backlog {
		kind.shape = s
	}
	// mortard's topics are measured later, so each producer needs its own. Kafka would take long to create as many.
	topic := b.topic
	if b == c.ours && r.publishes() {
		topic = b.newTopic
	}
	work := task{Topic: topic(kind), Config: config, Messages: s.messages}
	switch r.workload {
	case burst:
		work.Values, work.Transaction = c.valuesFile(s.valueBytes), s.transaction
		if s.transaction > 0 {
			config["transactional.id"] = rand.Text()
		}
	case paced:
		work.Values, work.PauseMs = c.valuesFile(s.valueBytes), int(pause.Milliseconds())
	case backlog:
		work.Offsets = make([]int64, s.partitions)
	case trickle:
		// A message from each partition shows that the consumer is fetching them all.
		work.Offsets, work.Warmup = b.endOffsets(work.Topic, s.partitions), s.partitions
		b.feed(work.Topic, shape{partitions: s.partitions, messages: s.partitions}, 0)
	}
	return work
}

func (c *comparison) valuesFile(size int) string {
	path := filepath.Join(c.dir, fmt.Sprint("values-", size))
	if _, err := os.Stat(path); err != nil {
		check(c.t, os.WriteFile(path, bytes.Join(makeValues(size), []byte("\n")), 0o600))
	}
	return path
}
