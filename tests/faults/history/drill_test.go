package history

import (
	"fmt"
	"os"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/bucket"
)

func TestHistory_AStandbyTakesOverALostSite(t *testing.T) {
	t.Parallel()
	// The first has delays, run files and paged tables. The second has a compacted topic, and the brokers' own limits.
	for _, seed := range []uint64{11, 12} {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			t.Attr("report", "true")
			plan := NewDrill(seed)
			events := append([]event{httpSends, httpJobs, kafkaAborted}, plan.lossEvents()...)
			if os.Getenv(bucket.Variable) != "" {
				events = append(events, bucketTakeovers)
			}
			runPlan(t, plan, events...)
		})
	}
}
