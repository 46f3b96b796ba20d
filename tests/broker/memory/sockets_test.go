package memory

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// These crowds fill the broker's sockets.

// pipelineDepth is the number of requests that a producer keeps in flight.
const pipelineDepth = 5

// storeBacklog creates the topic "backlog" with 3 MiB.
func storeBacklog(c *container, p port) {
	c.createTopic("backlog")
	messages := 32
	if p.name == "http" || p.name == "rocketmq" { // their first response may have a single message
		messages = 1
	}
	conn := c.connect(portNamed("native"), 1)[0]
	publish, err := conn.encodePublish("backlog", filler[:3*mib/messages])
	check(c.t, err)
	for range messages {
		check(c.t, store(conn, publish))
	}
}

// pausedConsumers has n consumers each ask for the backlog, and stop reading. Other clients must still be served.
func pausedConsumers(c *container, p port, n int) {
	storeBacklog(c, p)
	c.createTopic("dense")
	// Consumers that arrive at once would share a budget, and get smaller responses.
	beginBacklogs(c, p, []string{"backlog"}, n, 8*time.Second)
	c.t.Logf("with the consumers paused, the peak is %v", c.meters[0].sample())
	// A full cgroup only slows its sockets. It kills the broker when that needs more memory, as for this small request.
	producer := c.connect(portNamed("kafka"), 1)[0]
	check(c.t, store(producer, encodeProduce("dense", denseBatch(batch.Zstd))))
	c.passMessage(listeners[0], "quiet", 1000)
	if c.group.V2 {
		return // a large publish can crawl there, as the memory reference says
	}
	began := time.Now()
	check(c.t, c.user(listeners[0], 0, plainDial).publish(c.ctx, "quiet", filler[:15_000_000]))
	c.t.Logf("a publish of 15 MB took %v", time.Since(began))
}

// fewPausedConsumers has n consumers pause one after another. They fit, so none may be refused. Then producers arrive.
func fewPausedConsumers(c *container, p port, n int) {
	storeBacklog(c, p)
	for i := range n {
		group := c.createGroup(p.listener, "backlog", i)
		if err := c.connect(p, 1)[0].beginBacklog("backlog", group, 1); err != nil {
			c.t.Fatalf("consumer %d: %v", i, err)
		}
		time.Sleep(100 * time.Millisecond) // for the rest of the response
	}
	pipeliningProducers(c, portNamed("kafka"), 150)
}

// beginBacklogs has n consumers, each with its own group, begin to read one of the topics. Each waits up to headStart
// for the previous one to be served.
func beginBacklogs(c *container, p port, topics []string, n int, headStart time.Duration) {
	groups := make([]string, n)
	for i := range groups {
		groups[i] = c.createGroup(p.listener, topics[i%len(topics)], i)
	}
	var conns []rawConn
	for i := range n {
		if i == len(conns) { // they send no keepalives, so they must not wait long for their turn
			conns = append(conns, c.connect(p, min(n-i, 100))...)
		}
		conn := conns[i]
		begun := make(chan bool, 1)
		c.members.Go(func() { begun <- c.record(conn.beginBacklog(topics[i%len(topics)], groups[i], 1)) })
		select {
		case <-begun:
		case <-time.After(headStart):
			headStart /= 4 // the broker is probably delaying them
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
