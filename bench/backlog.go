package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/client"
)

const (
	backlogTopic = "backlog"
	// The quiet topic gets quietRate messages a second while backlogReaders groups read the backlog.
	quietRate      = 1000
	backlogReaders = 4
)

// backlog is a partition of stored messages that are in the page cache but not in the broker's memory.
type backlog struct {
	topic            *goTopic
	count            uint64
	received, groups atomic.Uint64
}

// withBacklog stores a backlog through the Go client, restarts the broker and calls fn.
func withBacklog(ctx context.Context, r *runner, s *Sample, fn func(*mortardServer, *backlog) error) error {
	b := &backlog{count: uint64(r.cfg.CatchupMessages)}
	with := func(fn func(*mortardServer) error) error {
		return r.withBroker(ctx, s, func(m *mortardServer) (err error) {
			b.topic, err = openGoTopic(ctx, m.addr, backlogTopic, 1)
			if err != nil {
				return err
			}
			defer b.topic.close()
			return fn(m)
		})
	}
	err := with(func(*mortardServer) error {
		g, err := b.topic.sender(ctx, s, nil)
		if err != nil {
			return err
		}
		return g.Run(b.count, nil)
	})
	if err != nil {
		return err
	}
	if err := fillCache(r.dataDir()); err != nil {
		return err
	}
	return with(func(m *mortardServer) error { return fn(m, b) })
}

// consume reads the backlog once, as a new group. Cumulative acknowledgements are the fastest mode of a broker without batches.
func (b *backlog) consume(ctx context.Context) error {
	return b.readWith(ctx, b.topic.library(true), fmt.Sprint(groupName, b.groups.Add(1)))
}

func (b *backlog) readWith(ctx context.Context, l load.Library, group string) error {
	job := load.Job{Kind: load.Drain, Topic: load.Topic{Name: b.topic.name}, Group: group, Count: b.count}
	_, err := l.Run(ctx, job, &b.received)
	return err
}

// drain is consume without the Go client, whose copies and garbage collection would take CPU time from what is measured.
func (b *backlog) drain(ctx context.Context) error {
	total := NewTally(b.count, 0)
	c, err := NewConsumer(ConsumerOptions{Addr: b.topic.addr, TopicID: b.topic.id, Partitions: 1, Group: fmt.Sprint(groupName, b.groups.Add(1)),
		CreditCount: largeCreditCount, CreditBytes: largeCreditBytes, Ack: AckBatch, Total: total, Batches: true})
	if err != nil {
		return err
	}
	defer c.Close()
	err = c.Run(ctx)
	b.received.Add(total.received.Load())
	return err
}

// fetch reads the backlog once, without a group.
func (b *backlog) fetch(ctx context.Context) error {
	rd, err := b.topic.c.NewReader(ctx, backlogTopic, client.ReaderOptions{StopAtEnd: true})
	if err != nil {
		return err
	}
	defer rd.Close()
	for i := range b.count {
		if _, err := rd.Next(ctx); err != nil {
			return fmt.Errorf("read message %d of %d: %w", i+1, b.count, err)
		}
		b.received.Add(1)
	}
	return nil
}

// readBacklog reads the backlog repeatedly. The first pass is the warm-up: the broker uses sendfile only for what it has verified before.
func readBacklog(pass func(*backlog, context.Context) error) func(context.Context, *runner, *Sample) error {
	return func(ctx context.Context, r *runner, s *Sample) error {
		return withBacklog(ctx, r, s, func(m *mortardServer, b *backlog) error {
			if err := pass(b, ctx); err != nil {
				return err
			}
			return r.measure(m, s, b.received.Load, func() error {
				for end := now() + int64(r.cfg.loadTime()); ; {
					if err := pass(b, ctx); err != nil || now() >= end {
						return err
					}
				}
			})
		})
	}
}

// quietTopic measures end-to-end latency on one topic while several groups read another one's backlog at full speed.
func quietTopic(ctx context.Context, r *runner, s *Sample) error {
	return withBacklog(ctx, r, s, func(m *mortardServer, b *backlog) error { return b.measureBeside(ctx, r, s, m) })
}

// measureBeside is quietTopic on a running broker.
func (b *backlog) measureBeside(ctx context.Context, r *runner, s *Sample, m *mortardServer) error {
	// With spare processors, the measuring goroutines do not queue behind the readers in this process's scheduler.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.NumCPU() + backlogReaders))
	readers, reading := newTeam(ctx)
	for range backlogReaders {
		readers.start(func() error {
			for {
				if err := cmp.Or(b.drain(reading), reading.Err()); err != nil {
					return err
				}
			}
		})
	}
	began := now()
	err := endToEndAt(ctx, r, s, m, 1, quietRate)
	endedEarly := reading.Err() != nil
	readers.cancel()
	if readErr := readers.wait(); endedEarly {
		return errors.Join(err, readErr)
	}
	read := float64(b.received.Load()) * float64(s.Size)
	s.Values = map[string]float64{"backlog_mb_per_s": read * 1e3 / float64(now()-began)}
	return err
}
