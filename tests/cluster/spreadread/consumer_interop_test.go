//go:build interop

package spreadread

import (
	"context"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestInteropConsumer_OutlivesAThreeNodeReplicaGroup(t *testing.T) { outliveReplicaGroup(t, true) }

func TestInteropConsumer_HungHandlerGivesUpEveryShare(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	r.Publish(1, 0)
	release := make(chan struct{})
	k := r.Consume("g", client.ConsumerOptions{Lease: 3 * time.Second, MaxProcessing: time.Second}, func(ctx context.Context, _ *client.Message) error {
		select {
		case <-release:
		case <-r.Ctx.Done():
		}
		return nil
	})
	r.Await("the member has both partitions", func() bool { return len(k.Partitions()) == 2 })
	r.Await("the member has left both replica groups", func() bool { return len(k.Partitions()) == 0 })
	close(release)
	r.Await("the member is back", func() bool { return len(k.Partitions()) == 2 })
}
