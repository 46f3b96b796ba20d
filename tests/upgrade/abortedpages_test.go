package upgrade

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Each abort leaves a range in every partition, and a shard moves ranges to disk once it has 16,384.
	abortedPartitions = 128
	maxAborts         = 1000
)

// Each version moves aborted ranges to disk, and the other must go on hiding their messages.
func TestAbortedRanges_OnDiskSurviveUpgradeAndRollback(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.deploy(t, standalone, release)
		d.cli(release, fmt.Sprint("topics create aborts --partitions ", abortedPartitions)).output(t)
		// The ranges of one producer would be merged if they followed each other.
		producers := []*transaction{{id: "even", v2: true}, {id: "odd", v2: true}}
		for _, x := range producers {
			x.initProducer(d)
		}
		var committed []string
		for _, next := range []*version{current, release} {
			abortUntilPaged(d, producers)
			committed = append(committed, "committed-under-"+d.launched.name)
			produceToAll(d, producers[0], committed[len(committed)-1])
			producers[0].end(d, txnCommitted)
			d.killAll()
			d.startAll(next)
			got := d.cli(release, "sub aborts --exit-empty").output(t)
			if n := strings.Count(got, "aborted"); n > 0 {
				t.Fatalf("%s delivers %d aborted messages", next.name, n)
			}
			check(t, sameLines(got, slices.Repeat(committed, abortedPartitions)))
		}
	})
}

// abortUntilPaged aborts transactions until the broker has written a page of ranges, which takes an offset.
func abortUntilPaged(d *deployment, producers []*transaction) {
	var previous int64
	for n := range maxAborts {
		x := producers[n%len(producers)]
		sum := produceToAll(d, x, "aborted")
		x.end(d, txnAborted)
		if n > 0 && sum > previous+abortedPartitions {
			return
		}
		previous = sum
	}
	d.t.Fatalf("%s has all ranges of %d aborted transactions in memory", d.launched.name, maxAborts)
}

// produceToAll sends a message to each partition, and returns the sum of their offsets.
func produceToAll(d *deployment, x *transaction, value string) (sum int64) {
	topic := kmsg.ProduceRequestTopic{Topic: "aborts"}
	for p := range int32(abortedPartitions) {
		topic.Partitions = append(topic.Partitions,
			kmsg.ProduceRequestTopicPartition{Partition: p, Records: x.batch(value)})
	}
	r := callKafka(d, &kmsg.ProduceRequest{
		Version: 12, TransactionID: &x.id, Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{topic},
	}, func(r *kmsg.ProduceResponse) (code int16) {
		for _, p := range r.Topics[0].Partitions {
			code = cmp.Or(code, p.ErrorCode)
		}
		return code
	})
	for _, p := range r.Topics[0].Partitions {
		sum += p.BaseOffset
	}
	return sum
}
