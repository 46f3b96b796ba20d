package web

import (
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

func TestGrowth_AnOpenConnectionUsesTheNewPartition(t *testing.T) {
	t.Parallel()
	ctx, d := t.Context(), startBroker(t)
	c, err := client.Dial(ctx, d.ClientAddr)
	check(t, err)
	defer c.Close()
	_, err = c.Declare(ctx, "grows", client.DeclareOptions{Partitions: 1})
	check(t, err)
	r, err := c.NewReader(ctx, "grows", client.ReaderOptions{})
	check(t, err)
	var growing sync.WaitGroup
	defer growing.Wait()
	defer r.Close()
	growing.Go(func() {
		if _, err := r.Next(ctx); err != nil {
			return // the script has failed or was skipped
		}
		if _, err := c.GrowTopic(ctx, "grows", 2, client.GrowOptions{}); err != nil {
			t.Error(err)
		}
	})
	runScript(t, "growth.mjs", wsURL(d))
}

func TestGrowth_APausedProducerHashesItsNextKeyOverTheNewCount(t *testing.T) {
	t.Parallel()
	runScript(t, "paused.mjs", wsURL(startBroker(t)))
}
