package web

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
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

func TestKeyHash_RoutesLikeAKafkaProducer(t *testing.T) {
	t.Parallel()
	args, kafka := []string{wsURL(startBroker(t))}, kgo.StickyKeyPartitioner(nil).ForTopic("keys")
	for i := range 20 {
		args = append(args, strconv.Itoa(kafka.Partition(&kgo.Record{Key: fmt.Append(nil, "key-", i)}, 7)))
	}
	runScript(t, "keyhash.mjs", args...)
}
