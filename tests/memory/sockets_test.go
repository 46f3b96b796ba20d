package memory

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testsize"
)

// pipelineDepth is the number of requests that a producer keeps in flight.
const pipelineDepth = 5

func TestSoakSockets_StayWithinTheContainer(t *testing.T) {
	testsize.Soak(t)
	for _, p := range ports {
		t.Run("paused/"+p.name, func(t *testing.T) { pausedConsumers(startContainer(t, p), p, 220) })
		t.Run("pipelining/"+p.name, func(t *testing.T) { pipeliningProducers(startContainer(t, p), p, 150) })
	}
}

// pausedConsumers has n consumers each ask for a backlog of 3 MiB, and stop reading.
func pausedConsumers(c *container, p port, n int) {
	c.createTopic("backlog")
	messages := 32
	if p.name == "http" || p.name == "rocketmq" { // their first response may have a single message
		messages = 1
	}
	for range messages {
		check(c.t, c.user(listeners[0], 0, plainDial).publish(c.ctx, "backlog", filler[:3*mib/messages]))
	}
	beginBacklogs(c, p, "backlog", n)
	c.passMessage(listeners[0], "quiet", 1000)
}

// beginBacklogs has n consumers, each with its own group, begin to read a topic.
func beginBacklogs(c *container, p port, topic string, n int) {
	groups := make([]string, n)
	for i := range groups {
		groups[i] = c.createGroup(p.listener, topic, i)
	}
	for i, conn := range c.connect(p, n) {
		begun := make(chan bool, 1)
		c.members.Go(func() { begun <- c.record(conn.beginBacklog(topic, groups[i])) })
		// Consumers that arrive at once would share a budget, and get smaller responses.
		select {
		case <-begun:
		case <-time.After(50 * time.Millisecond):
		}
	}
	c.awaitResponses(1)
	c.meters[0].awaitPlateau()
}

// pipeliningProducers has n producers keep publishes of 1 MB in flight, until they have had three responses each.
func pipeliningProducers(c *container, p port, n int) {
	c.createTopic("bulk")
	publish, err := c.connect(p, 1)[0].encodePublish("bulk", filler[:1_000_000])
	check(c.t, err)
	for _, conn := range c.connect(p, n) {
		c.members.Go(func() { keepPublishing(c, conn, publish) })
	}
	c.awaitResponses(3 * n)
}

// keepPublishing fills a connection's pipeline until the crowd leaves.
func keepPublishing(c *container, conn rawConn, publish []byte) {
	ctx, cancel := context.WithCancel(c.crowdCtx)
	defer cancel()
	responses := make(chan struct{}, pipelineDepth)
	c.members.Go(func() {
		// If sending fails, so does reading, which reports it.
		for sent := 1; conn.send(publish) == nil; sent++ {
			if sent < pipelineDepth {
				continue
			}
			select {
			case <-responses:
			case <-ctx.Done():
				return
			}
		}
	})
	_, closedAfterRefusal := conn.(httpConn)
	for {
		err := conn.awaitStored()
		if !c.record(err) && (!errors.Is(err, errRefused) || closedAfterRefusal || ctxtime.Sleep(ctx, retryPause) != nil) {
			return
		}
		responses <- struct{}{}
	}
}
