package web

import (
	"strconv"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

func TestJobs_JavaScriptPublishesOnceCancelsAndLimits(t *testing.T) {
	t.Parallel()
	ctx, d := site.Context(t), startBroker(t)
	c := site.Dial(t, d.ClientAddr)
	_, err := c.Declare(ctx, "grown", client.DeclareOptions{Partitions: 3})
	check(t, err)
	records := make([]client.Record, 40)
	for i := range 20 {
		records[i].Properties.ID = strconv.Itoa(i)
		records[20+i].Properties.ID, records[20+i].Key = "keyed-"+strconv.Itoa(i), []byte(strconv.Itoa(i))
	}
	_, err = c.PublishOnceBatch(ctx, "grown", records, client.OnceOptions{Window: time.Hour})
	check(t, err)
	_, err = c.GrowTopic(ctx, "grown", 7, client.GrowOptions{})
	check(t, err)
	runScript(t, "once.mjs", wsURL(d))
}
