package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// A compactedTopic has been through a pass in every partition, so its messages exist only in parcels. From
// feature level 4, two partitions are then purged up to a sequence among those messages.
type compactedTopic struct {
	shell
	// survivors has sequence:key=value for the messages that each partition keeps.
	survivors []string
	// starts has the sequence to which each partition was purged, or 0.
	starts  [partitions]int
	settled bool
}

const readCompacted = `sub @-compacted --exit-empty --format %p/%s:%k=%v\n`

func writeCompacted(d *deployment, prefix string) state {
	s := &compactedTopic{shell: shell{prefix}, survivors: []string{"2:pear=1", "4:apple=2", "5:plum="}}
	s.run(d, "topics create @-compacted --partitions 4 --compact --compact-max-lag 1s")
	s.publish(d, `{"key":"apple","value":"1"} {"key":"pear","value":"1"} {"key":"plum","value":"1"}
		{"key":"apple","value":"2"} {"key":"plum","value":null}`)
	if d.release.level >= logStartLevel {
		s.verify(d)
		s.purge(d, 1, 3) // a bound that is no survivor
		s.purge(d, 2, 5)
	}
	return s
}

// purge removes the survivors below a sequence, which their parcel may go on holding.
func (s *compactedTopic) purge(d *deployment, partition, before int) {
	s.run(d, fmt.Sprintf("topics purge @-compacted --partition %d --before %d --yes", partition, before))
	s.starts[partition] = before
}

// verifyStarts checks Kafka's earliest offsets, which purges move and compaction does not.
func (s *compactedTopic) verifyStarts(d *deployment) {
	const earliest = -2
	for p, start := range s.starts {
		got := callKafka(d, &kmsg.ListOffsetsRequest{
			Version: 2, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{
				Topic:      s.prefix + "-compacted",
				Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Partition: int32(p), Timestamp: earliest}},
			}},
		}, func(r *kmsg.ListOffsetsResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		if offset, want := got.Topics[0].Partitions[0].Offset, int64(max(start-1, 0)); offset != want {
			d.t.Errorf("partition %d of %s-compacted has the earliest offset %d, want %d", p, s.prefix, offset, want)
		}
	}
}

func (s *compactedTopic) publish(d *deployment, messages string) {
	for p := range partitions {
		s.run(d, fmt.Sprintf("pub @-compacted --partition %d --format json < %s", p, messages))
	}
	s.settled = false
}

func (s *compactedTopic) lines() (lines []string) {
	for p := range partitions {
		for _, m := range s.survivors {
			if sequence := int(m[0] - '0'); sequence >= s.starts[p] {
				lines = append(lines, fmt.Sprint(p, "/", m))
			}
		}
	}
	return lines
}

// verify waits only for the pass that follows a publish. After a restart, the result must be there at once.
func (s *compactedTopic) verify(d *deployment) {
	if !s.settled {
		await.Until(d.t, "every partition is compacted", func() error {
			// The count is cheaper to poll than the messages.
			_, topic := d.callAPI("GET /topics/" + s.prefix + "-compacted")
			var counts struct{ Messages int }
			check(d.t, json.Unmarshal([]byte(topic), &counts))
			if counts.Messages != len(s.lines()) {
				return errors.New(topic)
			}
			return sameLines(s.run(d, readCompacted), s.lines())
		})
		s.settled = true
	}
	s.wantLines(d, readCompacted, s.lines()...)
	if d.release.level >= logStartLevel {
		s.verifyStarts(d)
	}
	_, trace := d.callAPI("GET /topics/" + s.prefix + "-compacted/partitions/3/messages/1/trace")
	if !strings.Contains(trace, `"compacted":true`) {
		d.t.Fatalf("a replaced message has the trace %s", trace)
	}
	s.wantParts(d, "--json find @-compacted --key plum", `"null_value":true`)
}

// finish has a group read the parcels, and then makes the next pass rewrite them.
func (s *compactedTopic) finish(d *deployment) {
	s.wantLines(d, readCompacted+" --group @-table", s.lines()...)
	s.run(d, "groups delete @-table --topic @-compacted") // it would hold back the pass
	s.publish(d, `{"key":"pear","value":"2"} {"key":"quince","value":"1"}`)
	s.survivors = []string{"4:apple=2", "5:plum=", "6:pear=2", "7:quince=1"}
}
