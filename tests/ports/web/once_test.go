package web

import (
	"strconv"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestJobs_JavaScriptPublishesOnceCancelsAndLimits(t *testing.T) {
	t.Parallel()
	ctx, d := site.Context(t), startBroker(t)
	c := site.Dial(t, d.ClientAddr)
	topic, err := c.Declare(ctx, "grown", client.DeclareOptions{Partitions: 3})
	check(t, err)
	records := make([]client.Record, 20)
	for i := range records {
		records[i].Properties.ID = strconv.Itoa(i)
	}
	_, err = c.PublishOnceBatch(ctx, "grown", records, client.OnceOptions{Window: time.Hour})
	check(t, err)
	_, err = c.GrowTopic(ctx, "grown", 7, client.GrowOptions{})
	check(t, err)
	conn, err := harness.DialV2(d.ClientAddr, "")
	check(t, err)
	defer conn.Close()
	for i := range 20 {
		key := strconv.Itoa(i)
		check(t, conn.PlaceJob(topic.ID, protocol.Route([]byte(key), 3), key, "keyed-"+key))
	}
	runScript(t, "once.mjs", wsURL(d))
}
