package kafka

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestShareGroup_AQueueThatAWorkerCreatedGainsTheDeclaredOrder(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic(shareTopic, 1)
	b.dial(t).configureGroup("share.auto.offset.reset", "earliest", nil)
	b.cli("pub", shareTopic, "--key", "k", "finished", "running")
	w := b.wireWorker()
	w.acquire("0#1", "1#1")
	w.acknowledge(nil, 0, kgo.AckAccept)

	for range 2 {
		out := b.cli("groups", "create", shareGroup, "--topic", shareTopic, "--shared", "--ordered")
		if strings.TrimSpace(out) != "existed" {
			t.Fatalf("declaring the queue prints %q", out)
		}
	}
	b.cli("pub", shareTopic, "--key", "k", "behind")
	b.cli("pub", shareTopic, "--key", "other", "free")
	w.acquire("3#1")
	w.acknowledge(nil, 1, kgo.AckAccept)
	w.acquire("2#1")
}
