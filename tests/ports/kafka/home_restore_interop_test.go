//go:build interop

package kafka

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Both replica groups are standalone brokers. One backup of the home is older than the adoption of clicks. The other
// is newer, but older than the growth of orders and the creation of later.
func TestInteropHome_ARestoredHomeNeverListsTooFewPartitions(t *testing.T) {
	t.Parallel()
	f := site.Prepare(t, site.Options{Groups: 2, Kafka: true, Controller: true})
	c := &oneCluster{t: t, home: f, second: f.Group(1)}
	c.ctx, c.fail = failable(t)
	f.Start().AwaitFeatures()
	c.second.AwaitFeatures()
	c.ctl("groups set-home g0")
	c.ctl("groups join-kafka g1")
	c.ctl("topics create orders --partitions 1 --groups g0")
	c.createPlain(1, "clicks", "plain")
	beforeAdoption, afterAdoption := t.TempDir(), t.TempDir()
	runCLI(c.ctx, t, f.Node(0), "backup", beforeAdoption)
	c.ctl("topics extend clicks g1 --adopt --partitions 1")
	runCLI(c.ctx, t, f.Node(0), "backup", afterAdoption)
	c.ctl("topics extend orders g1 --partitions 2")
	c.ctl("topics create later --partitions 2 --groups g0,g1")

	want := map[string]int{"plain": 1, "clicks": 2, "orders": 3, "later": 2}
	req := kmsg.NewPtrMetadataRequest()
	for topic := range want {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	req.Version, req.AllowAutoTopicCreation = 12, true
	// countListed returns how many topics the home lists, each of which must have all its partitions.
	countListed := func() (listed int) {
		for _, topic := range dial(c.ctx, t, f.KafkaAddrs()).do(req).(*kmsg.MetadataResponse).Topics {
			if len(topic.Partitions) == want[*topic.Topic] {
				listed++
			} else if topic.ErrorCode != leaderNotAvailable || len(topic.Partitions) > 0 {
				t.Fatalf("the home describes %s as %+v", *topic.Topic, topic)
			}
		}
		return listed
	}
	restore := func(backup string) {
		f.Kill()
		f.Nodes[0].DataDir += "-restored"
		harness.Run(t, site.Program(t, "mortarmq"), "restore", backup, "--data-dir", f.Nodes[0].DataDir,
			"--journal-file-bytes=4MiB")
		f.Start()
		if listed := countListed(); listed > 0 {
			t.Fatalf("the copy lists %d topics before it has replaced the original", listed)
		}
	}
	replace := "groups update g0 --restored --server " + f.Addrs()

	restore(beforeAdoption)
	c.await("the older backup is refused", func() error {
		out, err := f.Site.Controller.Run(c.ctx, strings.Fields(replace)...)
		if err == nil || !strings.Contains(err.Error(), `"clicks" as a plain topic`) {
			return errors.Join(err, fmt.Errorf("mortarctl printed %q", out))
		}
		return nil
	})

	restore(afterAdoption)
	c.ctl(replace)
	c.await("the copy lists every topic", func() error {
		if listed := countListed(); listed < len(want) {
			return fmt.Errorf("it lists %d", listed)
		}
		return nil
	})
	producer := c.client(c.second.KafkaAddrs(), "", kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for topic, partitions := range want {
		for p := range int32(partitions) {
			check(t, producer.ProduceSync(c.ctx, &kgo.Record{Topic: topic, Partition: p}).FirstErr())
		}
	}
	c.ctl("status")
}
