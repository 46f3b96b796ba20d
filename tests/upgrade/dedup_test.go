package upgrade

import (
	"fmt"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// heldIDs is a topic whose messages were published once, so the broker holds their ids. Each has its id as its value.
type heldIDs struct {
	shell
	ids []string
	// messages has partition/sequence:value for each message.
	messages []string
}

const readHeld = `sub @-once --exit-empty --format %p/%s:%v\n`

func writeHeldIDs(d *deployment, prefix string) state {
	s := &heldIDs{shell: shell{prefix}}
	d.wantAPI(fmt.Sprintf(`PUT /topics/%s-once {"partitions":%d}`, prefix, partitions))
	for n := range 2 * partitions {
		s.ids = append(s.ids, fmt.Sprint("job-", n))
	}
	s.publish(d)
	s.messages = strings.Fields(s.run(d, readHeld))
	if len(s.messages) != len(s.ids) {
		d.t.Fatalf("%s-once has the messages %q, want %q", prefix, s.messages, s.ids)
	}
	return s
}

func (s *heldIDs) publish(d *deployment) {
	var input strings.Builder
	for _, id := range s.ids {
		fmt.Fprintf(&input, `{"id":%[1]q,"value":%[1]q}`+"\n", id)
	}
	s.run(d, "pub @-once --dedup 1d --format json < "+input.String())
}

func (s *heldIDs) verify(d *deployment) {
	s.publish(d)
	s.wantLines(d, readHeld, s.messages...)
}

// finish repeats the ids and adds one. The release's command line chose the partitions, and this version's client must
// agree. A consumer group then gets each message once, at the position that was reported for its repeat.
func (s *heldIDs) finish(d *deployment) {
	const added = "added"
	s.ids = append(s.ids, added)
	var records []client.Record
	for _, id := range s.ids {
		records = append(records, client.Record{Value: []byte(id), Properties: client.Properties{ID: id}})
	}
	c := d.dial()
	defer c.Close()
	results, err := c.PublishOnceBatch(bounded(d.t), s.prefix+"-once", records, client.OnceOptions{Window: time.Hour})
	check(d.t, err)
	s.messages = nil
	for i, r := range results {
		if r.Duplicate == (s.ids[i] == added) {
			d.t.Fatalf("publishing id %s in %s-once got %+v", s.ids[i], s.prefix, r)
		}
		s.messages = append(s.messages, fmt.Sprintf("%d/%d:%s", r.Partition, r.Sequence, s.ids[i]))
	}
	s.wantLines(d, readHeld+" --group @-once", s.messages...)
}
