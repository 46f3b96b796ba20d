package bench

import (
	"context"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/client"
)

// batchWindow is what a client library has in flight on fewPartitions. The peers get the same.
const batchWindow = fewPartitions * maxWindow

// goTopic is a topic that is used through the public Go client.
type goTopic struct {
	c          *client.Client
	addr, name string
	id         uint16
	partitions int
}

func openGoTopic(ctx context.Context, addr, name string, partitions uint16) (*goTopic, error) {
	c, err := client.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	t := &goTopic{c: c, addr: addr, name: name, partitions: int(partitions)}
	topic, err := c.Declare(ctx, name, client.DeclareOptions{Partitions: partitions})
	if err != nil {
		t.close()
		return nil, err
	}
	t.id = topic.ID
	return t, nil
}

// close also closes the topic's producers and consumers. Their errors have shown while they ran.
func (t *goTopic) close() { _ = t.c.Close() }

// library returns the topic's client as a source of load. Its consumers have a large window.
func (t *goTopic) library(cumulativeAcks bool) load.Library {
	return load.NewGo(load.GoOptions{Shared: t.c, Consumer: &client.ConsumerOptions{
		CreditCount: largeCreditCount, CreditBytes: largeCreditBytes, CumulativeAcks: cumulativeAcks}})
}

// job returns the job that publishes one random value repeatedly, with maxWindow in flight on each partition.
func (t *goTopic) job(s *Sample) load.Job {
	return load.Job{Kind: load.Publish, Topic: load.Topic{Name: t.name, Partitions: t.partitions}, Size: s.Size,
		Values: randomBytes(uint64(s.Round), s.Size), Window: t.partitions * maxWindow}
}

// sender opens the producer of job. key may be nil; see load.Job.
func (t *goTopic) sender(ctx context.Context, s *Sample, key func([]byte, uint64) []byte) (*load.Sender, error) {
	job := t.job(s)
	job.Key = key
	return t.library(false).Open(ctx, job)
}

// publishWith measures a job of goTopic, as changed by adjust, through the library that via returns.
func publishWith(via func(*runner, *goTopic) load.Library, adjust func(*load.Job)) loadFunc {
	return func(ctx context.Context, r *runner, s *Sample, srv server) error {
		t, err := openGoTopic(ctx, srv.(*mortardServer).addr, topicName, fewPartitions)
		if err != nil {
			return err
		}
		defer t.close()
		job, sh := t.job(s), shape{1, batchWindow, fewPartitions}
		adjust(&job)
		if job.Kind == load.Single {
			sh.window = 1
		}
		g, err := via(r, t).Open(ctx, job)
		if err != nil {
			return err
		}
		defer g.Close()
		return measurePublishes(r, s, srv, sh, []*load.Sender{g})
	}
}

func goLibrary(_ *runner, t *goTopic) load.Library { return t.library(false) }

func pipelined(*load.Job) {}

func oneAtATime(job *load.Job) { job.Kind, job.Window = load.Single, 0 }
