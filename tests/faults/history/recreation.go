package history

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const (
	earlierPrefix = "earlier-"
	// earlierMessages is how many each producer publishes. Together they are more than the workers take.
	earlierMessages = 4
)

// earlierTopic has the name of the run's topic, and is deleted before the history begins. The gateways' clients use it
// first and keep running, so the gateways meet the new topic with the producers, members and receipts of the old one.
//
// Its messages are not recorded. So one that reaches the new topic, or a worker after the deletion, is a phantom.
// It is nil for a plan without the gateways' clients.
type earlierTopic struct {
	*gatewayPlan
	run *run

	mu sync.Mutex
	// held has the token of each worker's first job, which lasts until the topic is recreated.
	held map[*session]string
}

func newEarlierTopic(r *run) *earlierTopic {
	if r.plan.gateways == nil {
		return nil
	}
	return &earlierTopic{gatewayPlan: r.plan.gateways, run: r, held: map[*session]string{}}
}

// useAndDelete starts the gateways' clients, and deletes the topic once each has published or holds a job.
func (e *earlierTopic) useAndDelete(ctx context.Context) error {
	if e == nil {
		return nil
	}
	r := e.run
	if err := e.command(ctx, "topics", "create", topic, "--partitions", strconv.Itoa(e.earlierPartitions)); err != nil {
		return err
	}
	workers := 0
	for _, g := range e.groups {
		if err := e.command(ctx, "groups", "create", g.name, "--topic", topic, "--shared"); err != nil {
			return err
		}
		r.workers[g].earlier = e
		r.workers[g].start()
		workers += len(g.workers)
	}
	for _, p := range filter(r.producers, func(p *producer) bool { return e.hasProducer(p.producerPlan) }) {
		p.start()
		if err := e.publish(ctx, p); err != nil {
			return err
		}
	}
	err := await.Poll(ctx, "every gateway's workers hold a job", func() error {
		e.mu.Lock()
		defer e.mu.Unlock()
		return when(len(e.held) < workers, fmt.Errorf("%d of %d do", len(e.held), workers))
	})
	if err != nil {
		return err
	}
	return retry(ctx, "deleting the earlier topic", func() error {
		err := r.admin.command(ctx, "topics", "delete", topic)
		gone := err != nil && strings.Contains(err.Error(), "there is no topic") // an earlier try has deleted it
		return when(!gone, err)
	})
}

func (e *earlierTopic) command(ctx context.Context, args ...string) error {
	return retry(ctx, strings.Join(args, " "), func() error { return e.run.site.viaFollower(ctx, operatorUser, args...) })
}

// publish sends messages one at a time, until enough are confirmed.
func (e *earlierTopic) publish(ctx context.Context, p *producer) error {
	sent, confirmed := 0, 0
	var m *check.Message
	return await.Poll(ctx, p.name+" publishes to the earlier topic", func() error {
		if _, open := p.waiting(); open > 0 {
			return fmt.Errorf("%s has no outcome", m.ID())
		}
		if m != nil && m.Outcome == check.Confirmed {
			confirmed++
		}
		if confirmed == earlierMessages {
			return nil
		}
		sent++
		m = &check.Message{Content: check.Content{
			Key: fmt.Sprint("k", sent), Value: earlierPrefix + messageID(p.name, sent) + ":",
		}}
		p.sendUnrecorded(m)
		return fmt.Errorf("%d of %d are confirmed", confirmed, sent)
	})
}

// hold keeps a worker busy with the first of the earlier topic's jobs that it gets, and reports whether this is that job.
func (e *earlierTopic) hold(s *session, token, value string) bool {
	if e == nil || !strings.HasPrefix(value, earlierPrefix) {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, holds := e.held[s]; holds {
		return false
	}
	e.held[s] = token
	return true
}

// finishJobs has the workers acknowledge the jobs of the deleted topic, which must not affect the new one.
func (e *earlierTopic) finishJobs() {
	if e == nil {
		return
	}
	e.mu.Lock()
	for s, token := range e.held {
		s.say(string(check.Succeeded), token)
	}
	e.run.count(heldInARecreate, len(e.held))
	e.mu.Unlock()
	for _, g := range e.groups {
		w := e.run.workers[g]
		for _, s := range w.using(kafkaPort) { // franz-go never adopts the id of a recreated topic
			s.stop()
			w.replace(s)
		}
	}
}
