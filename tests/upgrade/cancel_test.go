package upgrade

import (
	"fmt"
	"slices"
	"strings"
)

// cancellableJobs is more than the 1,024 sequences that one row of cancellations covers.
const cancellableJobs = 1040

// cancellations is a topic whose jobs have their sequences as values. The first was cancelled by its id, and two others
// by their positions. Its consumer group has not started.
type cancellations struct {
	shell
	cancelled []int
}

func writeCancellations(d *deployment, prefix string) state {
	s := &cancellations{shell{prefix}, []int{1, 11, 1030}}
	topic := "/topics/" + prefix + "-cancelled"
	d.wantAPI("PUT " + topic + ` {"partitions":1}`)
	s.publishFirstID(d, 1)
	var jobs strings.Builder
	for sequence := 2; sequence <= cancellableJobs; sequence++ {
		fmt.Fprintln(&jobs, sequence)
	}
	s.run(d, "pub @-cancelled < "+jobs.String())
	d.wantAPI("POST " + topic + `/cancel {"id":"first"}`)
	for _, sequence := range s.cancelled[1:] {
		d.wantAPI(fmt.Sprintf(`POST %s/cancel {"partition":0,"sequence":%d}`, topic, sequence))
	}
	// The group comes last, because after a restart a cancel waits for the members of existing groups.
	d.wantAPI("PUT " + topic + "/groups/" + prefix + "-spared {}")
	return s
}

// publishFirstID publishes a job with the id of the first one, which must be stored at this sequence.
func (s *cancellations) publishFirstID(d *deployment, sequence int) {
	call := "POST /topics/" + s.prefix + "-cancelled/messages?dedup_ms=86400000"
	d.wantAPI(fmt.Sprintf(`%s {"messages":[{"id":"first","value":"%d"}]}`, call, sequence),
		fmt.Sprintf(`"sequence":%d`, sequence))
}

func (s *cancellations) verify(d *deployment) {
	for _, sequence := range s.cancelled {
		d.wantAPI(fmt.Sprintf("GET /topics/%s-cancelled/partitions/0/messages/%d/trace", s.prefix, sequence),
			`"state":"cancelled"`)
	}
}

// finish uses the id that the cancel has freed. The group then gets every job but the cancelled ones.
func (s *cancellations) finish(d *deployment) {
	const last = cancellableJobs + 1
	s.publishFirstID(d, last)
	got := strings.Fields(s.run(d, "sub @-cancelled --group @-spared --exit-empty"))
	var skipped []int
	for sequence := 1; sequence <= last; sequence++ {
		if !slices.Contains(got, fmt.Sprint(sequence)) {
			skipped = append(skipped, sequence)
		}
	}
	if !slices.Equal(skipped, s.cancelled) {
		d.t.Errorf("group %s-spared has skipped the jobs %v, want %v", s.prefix, skipped, s.cancelled)
	}
}
