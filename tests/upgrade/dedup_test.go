package upgrade

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// heldIDs is a topic whose messages were published once, so the broker holds their ids.
type heldIDs struct {
	shell
	records []client.Record
	// positions has the result of each record's first publish.
	positions []client.OnceResult
}

func writeHeldIDs(d *deployment, prefix string) state {
	s := &heldIDs{shell: shell{prefix}}
	d.wantAPI(fmt.Sprintf(`PUT /topics/%s-once {"partitions":%d}`, prefix, partitions))
	// The release's command line chooses the partitions, and this version's client must agree when it repeats the ids.
	var input string
	for n := range 2 * partitions {
		id := fmt.Sprint("job-", n)
		s.records = append(s.records, client.Record{Value: []byte("repeat"), Properties: client.Properties{ID: id}})
		input += fmt.Sprintf(`{"id":%[1]q,"value":%[1]q}`+"\n", id)
	}
	s.run(d, "pub @-once --dedup 1d --format json < "+input)
	s.positions = s.publish(d, s.records)
	return s
}

func (s *heldIDs) publish(d *deployment, records []client.Record) []client.OnceResult {
	c := d.dial()
	defer c.Close()
	results, err := c.PublishOnceBatch(bounded(d.t), s.prefix+"-once", records, client.OnceOptions{Window: time.Hour})
	check(d.t, err)
	return results
}

func (s *heldIDs) verify(d *deployment) {
	for i, got := range s.publish(d, s.records) {
		if want := s.positions[i]; !got.Duplicate || got != want {
			d.t.Fatalf("a repeat of id %s in %s-once got %+v, want a duplicate of message %d/%d",
				s.records[i].Properties.ID, s.prefix, got, want.Partition, want.Sequence)
		}
	}
}

// finish adds an id. A consumer group then gets each message once, at the position that its repeats were told.
func (s *heldIDs) finish(d *deployment) {
	added := []client.Record{{Value: []byte("added"), Properties: client.Properties{ID: "added"}}}
	position := s.publish(d, added)[0]
	position.Duplicate = true
	s.records, s.positions = append(s.records, added...), append(s.positions, position)
	var want []string
	for i, at := range s.positions {
		want = append(want, fmt.Sprintf("%d/%d:%s", at.Partition, at.Sequence, s.records[i].Properties.ID))
	}
	s.wantLines(d, `sub @-once --group @-once --exit-empty --format %p/%s:%v\n`, want...)
}
