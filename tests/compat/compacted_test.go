package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/internal/await"
)

// A compactedTopic has been through a pass in every partition, so its messages exist only in parcels.
type compactedTopic struct {
	shell
	// survivors has sequence:key=value for the messages that each partition keeps.
	survivors []string
	settled   bool
}

const readCompacted = `sub @-compacted --exit-empty --format %p/%s:%k=%v\n`

func writeCompacted(d *deployment, prefix string) state {
	s := &compactedTopic{shell: shell{prefix}, survivors: []string{"2:pear=1", "4:apple=2", "5:plum="}}
	s.run(d, "topics create @-compacted --partitions 4 --compact --compact-max-lag 1s")
	s.publish(d, `{"key":"apple","value":"1"} {"key":"pear","value":"1"} {"key":"plum","value":"1"}
		{"key":"apple","value":"2"} {"key":"plum","value":null}`)
	return s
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
			lines = append(lines, fmt.Sprint(p, "/", m))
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
			if check(d.t, json.Unmarshal([]byte(topic), &counts)); counts.Messages != len(s.lines()) {
				return errors.New(topic)
			}
			return sameLines(s.run(d, readCompacted), s.lines())
		})
		s.settled = true
	}
	s.wantLines(d, readCompacted, s.lines()...)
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
