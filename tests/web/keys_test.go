package web

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

func TestMurmur2_RoutesLikeTheGoClient(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	d := startBroker(t)
	c, err := client.Dial(ctx, d.ClientAddr)
	check(t, err)
	defer c.Close()
	_, err = c.Declare(ctx, "keys", client.DeclareOptions{Partitions: 7})
	check(t, err)
	p, err := c.NewProducer(ctx, "keys", client.ProducerOptions{Murmur2: true})
	check(t, err)
	const keys = 60
	for i := range keys {
		p.SendAsync(ctx, client.Record{Key: fmt.Appendf(nil, "%d%s", i, strings.Repeat("€", i))})
	}
	check(t, p.Close(ctx))
	runScript(t, "murmur2.mjs", wsURL(d), strconv.Itoa(keys))
}
