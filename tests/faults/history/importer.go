package history

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const (
	importedTopic = "imported"
	// importDice is the first of the random streams of an import. Each partition of the source has another.
	importDice = 100
	// entriesPerStep is how far an importer is ahead of the topic.
	entriesPerStep = 4

	importedMessages event = "messages imported"
	importedGaps     event = "gaps imported"
	importedInAFault event = "entries imported in a fault"
)

// addImport has its own dice, so it changes no other draw. It leaves a backlog alone, whose run counts the bytes that
// the brokers send.
func (p *Plan) addImport() {
	p.imports = !p.spread() && !p.backlog && dice{rand.New(rand.NewPCG(p.Seed, importDice))}.chance(50)
}

// importRun copies a source to a second topic through all faults of a run. Two importers compete for each offset, as
// "mortarmq import kafka" may, and a Kafka consumer follows them. It is nil for a plan without an import.
type importRun struct {
	run    *run
	source *importSource
	// read is how far the consumer has come in each partition.
	read    [importedPartitions]int64
	cancel  context.CancelFunc
	clients sync.WaitGroup
}

func newImportRun(r *run) *importRun {
	if !r.plan.imports {
		return nil
	}
	return &importRun{run: r, source: newImportSource(r.plan.Seed), cancel: func() {}}
}

// start creates the topic, and starts the clients.
func (m *importRun) start(ctx context.Context) error {
	if m == nil {
		return nil
	}
	c := &importClient{site: m.run.site}
	defer c.close()
	err := m.run.within(ctx, func(ctx context.Context) error {
		return retry(ctx, "creating the imported topic", func() error { return c.createTopic(ctx) })
	})
	if err != nil {
		return err
	}
	ctx, m.cancel = context.WithCancel(ctx)
	importMore := func(ctx context.Context, c *importClient, partition int) error {
		_, err := m.copyRest(ctx, c, partition, entriesPerStep)
		return err
	}
	for _, step := range []importStep{importMore, importMore, m.consume} {
		m.clients.Go(func() { m.repeat(ctx, step) })
	}
	return nil
}

func (m *importRun) stop() {
	if m != nil {
		m.cancel()
		m.clients.Wait()
	}
}

type importStep func(ctx context.Context, c *importClient, partition int) error

// repeat takes the partitions in turn until ctx ends.
func (m *importRun) repeat(ctx context.Context, step importStep) {
	c := &importClient{site: m.run.site}
	defer c.close()
	for turn := 0; ctxtime.Sleep(ctx, pollPause) == nil; turn++ {
		if err := bounded(ctx, 2*requestTimeout, func(ctx context.Context) error {
			return step(ctx, c, turn%importedPartitions)
		}); err != nil {
			m.run.rec.log.Printf("import: %v", err)
			_ = ctxtime.Sleep(ctx, settlePause)
		}
	}
}

// copyRest appends what a partition lacks, after the source has grown by some entries. It reports whether nothing was
// missing.
func (m *importRun) copyRest(ctx context.Context, c *importClient, partition, more int) (complete bool, err error) {
	r := m.run
	end, err := c.end(ctx, partition)
	if err != nil {
		return false, err
	}
	entries, err := m.source.from(partition, end, more)
	if err != nil {
		r.rec.incident(check.Imported, err)
		return false, await.Permanent(err)
	}
	if len(entries) == 0 {
		return true, nil
	}
	sent := r.rec.now()
	confirmed, err := c.store(ctx, partition, entries)
	r.rec.update(func(h *check.History) {
		for _, a := range confirmed {
			a.Sent, a.Told = sent, r.rec.now()
			h.Import.Appends = append(h.Import.Appends, a)
		}
	})
	r.count(importedInAFault, when(r.inFault.Load(), len(confirmed)))
	return false, err
}

// consume records one fetch.
func (m *importRun) consume(ctx context.Context, c *importClient, partition int) error {
	from := m.read[partition]
	log, next, err := c.fetch(ctx, partition, from)
	if err != nil || next == from {
		return err
	}
	m.read[partition] = next
	m.record(check.Read{
		Reader: "consumer", Partition: partition, Log: log,
		From: positionOf(partition, from).Sequence, Next: positionOf(partition, next).Sequence,
	})
	return nil
}

func (m *importRun) record(read check.Read) {
	m.run.rec.update(func(h *check.History) { h.Import.Reads = append(h.Import.Reads, read) })
}

// complete lets the import and its consumer reach the source's end, and reads the topic from every node.
func (m *importRun) complete(ctx context.Context) error {
	if m == nil {
		return nil
	}
	m.stop()
	c := &importClient{site: m.run.site}
	defer c.close()
	for i := range m.source.partitions {
		p := &m.source.partitions[i]
		if err := retry(ctx, "completing the import", func() error { return m.copyToEnd(ctx, c, p) }); err != nil {
			return err
		}
		// The consumer sends nothing between its fetches. Any other request would give up its turn for a full budget.
		if err := retry(ctx, "consuming the import", func() error { return m.consumeToEnd(ctx, c, p) }); err != nil {
			return err
		}
		m.run.rec.update(func(h *check.History) { h.Import.Source = append(h.Import.Source, p.messages...) })
		m.run.count(importedMessages, len(p.messages))
		m.run.count(importedGaps, len(filter(p.entries, func(e sourceEntry) bool { return e.Gap > 0 })))
	}
	for _, n := range m.run.site.groups[0].Nodes {
		if err := retry(ctx, "reading the import on "+n.Name, func() error { return m.readNode(ctx, n) }); err != nil {
			return err
		}
	}
	return nil
}

func (m *importRun) copyToEnd(ctx context.Context, c *importClient, p *sourcePartition) error {
	if complete, err := m.copyRest(ctx, c, p.index, 0); !complete {
		return errors.Join(err, fmt.Errorf("partition %d lacked entries", p.index))
	}
	return nil
}

func (m *importRun) consumeToEnd(ctx context.Context, c *importClient, p *sourcePartition) error {
	if err := m.consume(ctx, c, p.index); err != nil || m.read[p.index] == p.end {
		return err
	}
	return fmt.Errorf("the consumer of partition %d is at offset %d of %d", p.index, m.read[p.index], p.end)
}

// readNode records all that the Go client gets from one node.
func (m *importRun) readNode(ctx context.Context, n *node) error {
	replica, err := m.run.auditor.readReplica(ctx, m.run.site.groups[0], n, importedTopic, 0, withoutCopies)
	if err != nil {
		return err
	}
	for partition := range importedPartitions {
		log := filter(replica.Log, func(e check.Entry) bool { return e.At.Partition == partition })
		m.record(check.Read{Reader: n.Name, Partition: partition, From: 1, Next: math.MaxUint64, Log: log})
	}
	return nil
}
