package features

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// Each handler of a worker gets at least leastJobs. Other consumers get leastStored messages, or leastStoredBytes
	// if those are fewer.
	leastJobs                     = 8
	leastStored, leastStoredBytes = 4000, 8 << 20
	// A backlog has up to mostStored messages, and a third of Settings.BacklogBytes.
	mostStored = 1_000_000
	// checkLimit is how long the broker's statistics may lag.
	checkLimit = 5 * time.Second
)

// api is an interface of the broker, with its client.
type api struct {
	name string
	open func(*Turn) load.Library
}

// The interfaces.
var (
	viaGo        = api{"go", func(t *Turn) load.Library { return t.goClient(false) }}
	viaGoBatches = api{"go-batches", func(t *Turn) load.Library { return t.goClient(true) }}
	viaFranz     = api{"franz", func(t *Turn) load.Library { return load.NewFranz(t.franzOptions()) }}
	viaShare     = api{"share", func(t *Turn) load.Library { return load.NewShare(t.franzOptions()) }}
	viaHTTP      = httpAPI("http", load.HTTPOptions{})
	viaRawHTTP   = httpAPI("http-raw", load.HTTPOptions{Raw: true})
	viaAckHTTP   = httpAPI("http-ack", load.HTTPOptions{AckWithReceive: true})
	viaRocketMQ  = api{"rocketmq", func(t *Turn) load.Library {
		return load.NewRocketMQ(t.endpoint(t.Node.RocketMQAddr), t.goClient(false))
	}}
	viaFloor = api{"minimal server", func(t *Turn) load.Library { return load.NewFloor(t.Host.Addr) }}
)

func httpAPI(name string, options load.HTTPOptions) api {
	return api{name, func(t *Turn) load.Library {
		o := options
		o.Endpoint, o.Topics = t.endpoint(t.Node.AdminAddr), t.goClient(false)
		return load.NewHTTP(o)
	}}
}

func (t *Turn) endpoint(addr string) load.Endpoint {
	return load.Endpoint{Addr: addr, TLS: t.Host.TLS, Token: t.Token}
}

func (t *Turn) goOptions(batches bool) load.GoOptions {
	return load.GoOptions{Addr: t.Host.Addr, Batches: batches, TLS: t.Host.TLS, Token: t.Token}
}

func (t *Turn) goClient(batches bool) load.Library { return load.NewGo(t.goOptions(batches)) }

func (t *Turn) franzOptions() load.FranzOptions {
	return load.FranzOptions{Addr: t.Node.KafkaAddr, Replicas: -1, TLS: t.Host.TLS, User: userName, Token: t.Token}
}

// work returns the work that runs a job on a new topic. The turn gives the job its names and its length.
func (a api) work(job load.Job) Work {
	return Work{Via: a.name, Run: func(ctx context.Context, t *Turn) error {
		job := job
		job.Topic, job.Group = load.Topic{Name: t.Name, Partitions: rows.FewPartitions}, t.Name
		job.LeadIn, job.Duration = t.Length/8, t.Length
		if job.Kind == load.Publish && job.Size >= largeSize { // its lead-in would begin with thousands of messages
			job.LeadIn = 0
		}
		job.Text = job.Kind != load.Deliver // whose values carry a time
		if !t.Host.IsMortard() {
			return t.measureJob(ctx, a, job)
		}
		topics := t.goClient(false)
		if err := topics.Create(ctx, job.Topic); err != nil {
			return err
		}
		return errors.Join(t.checkedJob(ctx, a, job), topics.Delete(ctx, job.Topic))
	}}
}

func (t *Turn) measureJob(ctx context.Context, a api, job load.Job) error {
	library := a.open(t)
	if job.Producers > 1 {
		library = library.Shared()
	}
	return t.Measure(job.Size, func() (load.Result, error) { return library.Run(ctx, job, new(atomic.Uint64)) })
}

// checkedJob measures a job, and asks the broker whether it was done. The loads count the deliveries themselves.
func (t *Turn) checkedJob(ctx context.Context, a api, job load.Job) error {
	c, err := t.goOptions(false).Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if job.Kind == load.Drain {
		least := cmp.Or(leastJobs*job.Handlers, min(leastStored, leastStoredBytes/job.Size))
		job.Count = t.Count(uint64(least), min(mostStored, uint64(t.Settings.BacklogBytes)/3/uint64(job.Size)))
		if err := t.fill(ctx, job); err != nil {
			return err
		}
	}
	if job.Retry {
		settings := fmt.Appendf(nil, `{"shared":true,"retry":[%d]}`, load.RetryDelay.Milliseconds())
		if _, err := c.DeclareGroup(ctx, t.Name, job.Group, client.GroupOptions{Settings: settings}); err != nil {
			return err
		}
	}
	if err := t.measureJob(ctx, a, job); err != nil {
		return err
	}
	return awaitDone(ctx, func() error {
		switch {
		case job.Kind != load.Drain && job.Kind != load.Deliver:
			return checkStored(ctx, c, t.Name, t.sample.Messages)
		case a.name == viaFranz.name: // a Kafka group is not listed, and its load waits for the last commit
			return nil
		default:
			return checkFinished(ctx, c, t.Name)
		}
	})
}

// fill stores Job.Count messages of text in the job's topic, with its size and its delay.
func (t *Turn) fill(ctx context.Context, job load.Job) error {
	stored := load.Job{Kind: load.Publish, Topic: job.Topic, Size: job.Size, Count: job.Count, Delay: job.Delay, Text: true}
	_, err := t.goClient(true).Run(ctx, stored, new(atomic.Uint64))
	return err
}

// listing returns what the broker lists of one topic, or of its groups.
func listing(ctx context.Context, c *client.Client, what protocol.StatsList, topic string) (l stat.Listing, err error) {
	text, err := c.ShareStats(ctx, protocol.Stats{List: what, Topic: topic})
	if err == nil {
		err = json.Unmarshal(text, &l)
	}
	return l, err
}

func checkStored(ctx context.Context, c *client.Client, topic string, acknowledged uint64) error {
	l, err := listing(ctx, c, protocol.ListTopics, topic)
	if err == nil && (len(l.Topics) != 1 || l.Topics[0].Messages != acknowledged) {
		return fmt.Errorf("%d messages were acknowledged, but the broker has %+v", acknowledged, l.Topics)
	}
	return err
}

// checkFinished fails unless the topic's one group has finished every message.
func checkFinished(ctx context.Context, c *client.Client, topic string) error {
	l, err := listing(ctx, c, protocol.ListGroups, topic)
	if g := l.Groups; err == nil && (len(g) != 1 || g[0].Lag+g[0].InFlight+g[0].Waiting+g[0].Delayed > 0) {
		return fmt.Errorf("the messages are not finished by one group: %+v", g)
	}
	return err
}
